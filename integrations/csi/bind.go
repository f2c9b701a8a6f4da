package csi

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// isMountPoint asks the kernel's table, and never a daemon that may hang.
func isMountPoint(path string) (bool, error) {
	parent, err := filepath.EvalSymlinks(filepath.Dir(path))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	table, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return false, err
	}
	escape := strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`)
	wanted := escape.Replace(filepath.Join(parent, filepath.Base(path)))
	for line := range strings.Lines(string(table)) {
		if fields := strings.Split(line, " "); len(fields) > 1 && fields[1] == wanted {
			return true, nil
		}
	}
	return false, nil
}

// bind shows the daemon's mount at the publication's target. It is safe to repeat.
func (p *publication) bind() error {
	bound, err := isMountPoint(p.Target)
	if err == nil && !bound {
		err = bindVolume(p.path(mountDir), p.Target)
	}
	if err != nil {
		return err
	}
	flags := uintptr(unix.MS_REMOUNT | unix.MS_BIND | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOATIME)
	if p.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	if p.NoExec {
		flags |= unix.MS_NOEXEC
	}
	return os.NewSyscallError("mount", unix.Mount("", p.Target, "", flags, ""))
}

// bindVolume binds the very directory that it has checked. By its name, it could get the empty one
// underneath, if the daemon has just unmounted.
func bindVolume(source, target string) error {
	fd, err := unix.Open(source, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &os.PathError{Op: "open", Path: source, Err: err}
	}
	defer func() { _ = unix.Close(fd) }() // nothing was written
	var stat unix.Statfs_t
	if err := unix.Fstatfs(fd, &stat); err != nil {
		return &os.PathError{Op: "statfs", Path: source, Err: err}
	}
	if stat.Type != unix.FUSE_SUPER_MAGIC {
		return fmt.Errorf("the daemon's mount does not show at %s; the machine must share the mounts of that "+
			"directory with its containers", source)
	}
	if err := os.Mkdir(target, 0); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return os.NewSyscallError("mount", unix.Mount(fmt.Sprint("/proc/self/fd/", fd), target, "", unix.MS_BIND, ""))
}

// detach removes the mounts on a directory, and then the directory. It never removes a file, so it
// cannot empty a volume.
func detach(dir string) error {
	for {
		mounted, err := isMountPoint(dir)
		if err != nil {
			return err
		}
		if !mounted {
			break
		}
		// EINVAL means that the daemon has just unmounted it.
		if err := unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) {
			return &os.PathError{Op: "unmount", Path: dir, Err: err}
		} else if err != nil {
			break
		}
	}
	if err := unix.Rmdir(dir); err != nil && !errors.Is(err, unix.ENOENT) {
		return &os.PathError{Op: "remove", Path: dir, Err: err}
	}
	return nil
}
