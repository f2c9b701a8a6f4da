//go:build !linux

package nodecmd

func useHugePages(any) {}
