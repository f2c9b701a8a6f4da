//go:build !btrlog_portable

package ring

import "syscall"

const sysSendmmsg = syscall.SYS_SENDMMSG
