//go:build !linux

package remote

import "syscall"

// LimitUnsent is a Control function for a net.Dialer. It has an effect only on Linux.
func LimitUnsent(_, _ string, _ syscall.RawConn) error { return nil }
