package datadir

import "syscall"

// deviceErrors are the errors by which a device or its file system reports that it has failed.
var deviceErrors = []error{syscall.EIO, syscall.EROFS, syscall.ENODEV, syscall.ENXIO, syscall.ENOMEDIUM,
	syscall.ENODATA, syscall.EREMOTEIO, syscall.ETIMEDOUT, syscall.ENOLINK, syscall.EILSEQ, syscall.EUCLEAN,
	syscall.EBADMSG, syscall.ESHUTDOWN, syscall.ESTALE, syscall.ENOTCONN}

// sameDevice reports whether two paths are known to be in one file system.
func sameDevice(a, b string) bool {
	var x, y syscall.Stat_t
	return syscall.Stat(a, &x) == nil && syscall.Stat(b, &y) == nil && x.Dev == y.Dev
}
