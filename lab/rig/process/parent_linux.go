package process

import (
	"cmp"
	"syscall"
)

// dieWithParent keeps a signal that the caller has chosen.
func dieWithParent(attr *syscall.SysProcAttr) {
	attr.Pdeathsig = cmp.Or(attr.Pdeathsig, syscall.SIGKILL)
}
