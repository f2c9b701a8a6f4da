package csi

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// deviceAt returns the number of the topmost mount's device at a path, or "" if that is no mount
// point. It asks the kernel's table, and never a daemon that may hang.
func deviceAt(path string) (device string, _ error) {
	parent, err := filepath.EvalSymlinks(filepath.Dir(path))
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}

	path = filepath.Join(parent, filepath.Base(path))
	mounts, err := mountinfo.GetMounts(nil)
	for _, m := range mounts {
		if m.Mountpoint == path {
			device = fmt.Sprintf("%d:%d", m.Major, m.Minor)
		}
	}
	return device, err
}

// binding is what a publication's target shows.
type binding int

const (
	unbound binding = iota
	boundToOwn
	boundToOther // or to a daemon whose own mount is gone
)

func (p *publication) binding() (binding, error) {
	shown, err := deviceAt(p.Target)
	if err != nil || shown == "" {
		return unbound, err
	}
	own, err := deviceAt(p.path(mountDir))
	if own == shown {
		return boundToOwn, err
	}
	return boundToOther, err
}

// bind shows the daemon's mount at the publication's target, in place of any other. It is safe to
// repeat.
func (p *publication) bind() error {
	b, err := p.binding()
	if err != nil || b == boundToOwn {
		return err
	}

	if err := detach(p.Target); err != nil {
		return err
	}

	flags := uintptr(unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOATIME)
	if p.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	if p.NoExec {
		flags |= unix.MS_NOEXEC
	}
	return bindVolume(p.path(mountDir), p.Target, flags)
}

// bindVolume binds the very directory that it has checked. By its name, it could get the empty one
// underneath, if the daemon has just unmounted.
func bindVolume(source, target string, flags uintptr) error {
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

	// A new mount spreads to the machine with the flags of its source, but a later change does not.
	opened := fmt.Sprint("/proc/self/fd/", fd)
	if err := unix.Mount("", opened, "", unix.MS_REMOUNT|unix.MS_BIND|flags, ""); err != nil {
		return &os.PathError{Op: "set the flags of", Path: source, Err: err}
	}
	if err := os.Mkdir(target, 0); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return os.NewSyscallError("mount", unix.Mount(opened, target, "", unix.MS_BIND, ""))
}

// abortRequests fails all requests to the daemon, even those that it has read. Only then can the
// processes that wait for them be killed.
func (p *publication) abortRequests() {
	// The requests end even if the mount is too busy to go.
	_ = unix.Unmount(p.path(mountDir), unix.MNT_FORCE|unix.UMOUNT_NOFOLLOW)
}

// detach removes the mounts on a directory, and then the directory. It never removes a file, so it
// cannot empty a volume.
func detach(dir string) error {
	for {
		device, err := deviceAt(dir)
		if err != nil {
			return err
		}
		if device == "" {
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
