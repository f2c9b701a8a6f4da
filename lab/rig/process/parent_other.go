//go:build unix && !linux

package process

import "syscall"

// dieWithParent does nothing, because only Linux offers that to every program.
func dieWithParent(*syscall.SysProcAttr) {}
