//go:build !btrlog_portable

package ring

// sysSendmmsg is missing from package syscall's frozen table for this architecture.
const sysSendmmsg = 307
