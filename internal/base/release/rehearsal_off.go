//go:build !btrlog_rehearsal

package release

const rehearsal = 0
