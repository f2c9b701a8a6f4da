package node

import "syscall"

// openFiles returns how many descriptors the process may have.
func openFiles() (limit uint64, known bool) {
	var r syscall.Rlimit
	err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r)
	return r.Cur, err == nil
}

// freeBytes returns the space that an unprivileged process can still use in dir's file system.
func freeBytes(dir string) (free int64, known bool) {
	var fs syscall.Statfs_t
	err := syscall.Statfs(dir, &fs)
	return int64(fs.Bavail) * int64(fs.Bsize), err == nil
}
