package mount

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

const (
	fsType = "fuse.btrlog"
	// fusermount is the set-user-ID program that mounts for ordinary users.
	fusermount = "fusermount3"
	// busyTimeout is how long an unmount waits for programs to close their files.
	busyTimeout = 3 * time.Second
)

// resolve returns the absolute path of dir without symbolic links. It does not touch dir itself,
// which may be a mount whose daemon is gone.
func resolve(dir string) (string, error) {
	for range 40 {
		abs, err := filepath.Abs(dir)
		if err != nil {
			return "", err
		}
		parent, missing, err := splitExisting(filepath.Dir(abs))
		if err != nil || missing != "" {
			return filepath.Join(parent, missing, filepath.Base(abs)), err
		}
		abs = filepath.Join(parent, filepath.Base(abs))
		if isMounted(abs) {
			return abs, nil
		}
		if dir, err = os.Readlink(abs); err != nil {
			return abs, nil
		}
		if !filepath.IsAbs(dir) {
			dir = filepath.Join(parent, dir)
		}
	}
	return "", &os.PathError{Op: "resolve", Path: dir, Err: syscall.ELOOP}
}

// splitExisting splits an absolute path into the part that exists, without symbolic links, and the
// rest.
func splitExisting(path string) (existing, missing string, err error) {
	for ; ; path = filepath.Dir(path) {
		if existing, err = filepath.EvalSymlinks(path); !errors.Is(err, fs.ErrNotExist) || path == "/" {
			return existing, missing, err
		}
		missing = filepath.Join(filepath.Base(path), missing)
	}
}

// isMounted reports whether the topmost mount at dir is a log.
func isMounted(dir string) (mounted bool) {
	mounts, _ := mountinfo.GetMounts(nil) // Without /proc, the mount fails later.
	for _, m := range mounts {
		if m.Mountpoint == dir {
			mounted = m.FSType == fsType
		}
	}
	return mounted
}

// probe sends a request to the daemon of a mount. Its silence gives os.ErrDeadlineExceeded.
func probe(dir string) error {
	result := make(chan error, 1)
	go func() { result <- syscall.Statfs(dir, new(syscall.Statfs_t)) }()
	select {
	case err := <-result:
		return err
	case <-time.After(busyTimeout):
		return os.ErrDeadlineExceeded
	}
}

// isDead reports whether the daemon of a mount has ended. A daemon that hangs does not count as
// ended.
func isDead(dir string) bool { return isDisconnected(probe(dir)) }

// checkDead fails unless the daemon of a mount has ended. One that was killed is silent until the
// kernel has closed its files, which may wait for a busy disk.
func checkDead(dir string) error {
	switch err := probe(dir); {
	case isDisconnected(err):
		return nil
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("a log is already mounted at %s, and its daemon does not answer; stop that daemon first, "+
			"or if you have, try again when it has ended", dir)
	}
	return fmt.Errorf("a log is already mounted at %s; stop its daemon first, "+
		"whose process ID is in 'btrlog mount --status %[1]s'", dir)
}

func isDisconnected(err error) bool {
	return errors.Is(err, syscall.ENOTCONN) || errors.Is(err, syscall.ECONNABORTED)
}

// checkMountpoint makes sure that dir can be mounted, before anybody is fenced. It returns the
// attributes for the top directory of a new log.
func checkMountpoint(dir string) (attrs, error) {
	if _, err := os.Stat("/dev/fuse"); err != nil {
		return attrs{}, fmt.Errorf("%w; load the module fuse, or give the container the device /dev/fuse", err)
	}
	if !mayMount() {
		if _, err := exec.LookPath(fusermount); err != nil || os.Geteuid() == 0 {
			return attrs{}, errors.New("mounting needs the capability CAP_SYS_ADMIN, or an ordinary user and " +
				fusermount + " (package fuse3)")
		}
		device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
		if err != nil {
			return attrs{}, err
		}
		_ = device.Close() // Nothing was written.
	}
	// A process that is already in the directory would keep using the directory below the mount.
	if wd, _ := syscall.Getwd(); wd == dir {
		return attrs{}, fmt.Errorf("%s is the working directory, so programs that start there would write to "+
			"the local disk below the mount; change to another directory first", dir)
	}
	now := time.Now().UnixNano()
	root := attrs{Mode: syscall.S_IFDIR | 0o755, UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()),
		Atime: now, Mtime: now}
	if isMounted(dir) {
		return root, checkDead(dir)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return attrs{}, err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return attrs{}, err
	}
	if len(entries) > 0 {
		return attrs{}, fmt.Errorf("%s is not empty, and a mount would hide its files; "+
			"stop any program that uses them, and move them to another directory; "+
			"copy them into the mount only if the log is new, because the log's own files may be the only good copy",
			dir)
	}
	var stat syscall.Stat_t
	if err := syscall.Stat(dir, &stat); err != nil {
		return attrs{}, &os.PathError{Op: "stat", Path: dir, Err: err}
	}
	root.Mode, root.UID, root.GID = stat.Mode, stat.Uid, stat.Gid
	return root, nil
}

func mayMount() bool {
	var data [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &data[0])
	return err == nil && data[0].Effective&(1<<unix.CAP_SYS_ADMIN) != 0
}

// attachMount mounts dir and returns the FUSE device. It replaces a dead mount.
func attachMount(dir, log string, readOnly bool) (device int, err error) {
	if isMounted(dir) && isDead(dir) {
		if err := unmount(dir, unix.MNT_DETACH); err != nil {
			return -1, err
		}
	}
	flags, access := uintptr(unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOATIME), "rw"
	if readOnly {
		flags, access = flags|unix.MS_RDONLY, "ro"
	}
	if !mayMount() {
		return mountAsUser(dir, log, access)
	}
	if device, err = syscall.Open("/dev/fuse", syscall.O_RDWR|syscall.O_CLOEXEC, 0); err != nil {
		return -1, &os.PathError{Op: "open", Path: "/dev/fuse", Err: err}
	}
	options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=%d,group_id=%d,default_permissions,allow_other",
		device, syscall.S_IFDIR, os.Geteuid(), os.Getegid())
	if err := syscall.Mount(log, dir, fsType, flags, options); err != nil {
		_ = syscall.Close(device)
		return -1, &os.PathError{Op: "mount", Path: dir, Err: err}
	}
	return device, nil
}

// mountAsUser lets fusermount mount dir and pass the device over a socket. Only this user can then
// use the directory.
func mountAsUser(dir, log, access string) (int, error) {
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, os.NewSyscallError("socketpair", err)
	}
	defer syscall.Close(pair[0])
	theirs := os.NewFile(uintptr(pair[1]), "socket")
	defer theirs.Close()
	cmd := exec.Command(fusermount, "-o", access+",default_permissions,noatime,subtype=btrlog,fsname="+log, "--", dir)
	cmd.Env, cmd.ExtraFiles = []string{"_FUSE_COMMFD=3"}, []*os.File{theirs}
	if out, err := cmd.CombinedOutput(); err != nil {
		return -1, fmt.Errorf("mounting %s: %w: %s", dir, err, out)
	}
	control := make([]byte, syscall.CmsgSpace(4))
	_, n, _, _, err := syscall.Recvmsg(pair[0], make([]byte, 1), control, syscall.MSG_CMSG_CLOEXEC|syscall.MSG_DONTWAIT)
	if messages, _ := syscall.ParseSocketControlMessage(control[:max(n, 0)]); err == nil && len(messages) == 1 {
		if fds, _ := syscall.ParseUnixRights(&messages[0]); len(fds) == 1 {
			return fds[0], nil
		}
	}
	return -1, errors.Join(fmt.Errorf("%s did not pass the FUSE device", fusermount), err)
}

func unmount(dir string, flags int) error {
	if mayMount() {
		if err := syscall.Unmount(dir, flags); err != nil {
			return &os.PathError{Op: "unmount", Path: dir, Err: err}
		}
		return nil
	}
	option := "-u"
	if flags == unix.MNT_DETACH {
		option = "-uz"
	}
	if out, err := exec.Command(fusermount, option, "--", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, strings.TrimSpace(string(out)))
	}
	return nil
}

// unmountIfIdle never detaches a mount that is in use. A database would go on to write its log into
// the directory below, and wrongly assume that the log is durable.
//
// The kernel's refusal is not enough, because it ignores the files that are open through a bind
// mount or in a container. So openFiles must count them.
func unmountIfIdle(dir string, openFiles func() int) error {
	// The kernel reports a close only after the call has returned, so the first wait is short.
	pause := time.Millisecond
	for end := time.Now().Add(busyTimeout); ; pause = min(2*pause, beatInterval) {
		var err error
		if n := openFiles(); n > 0 {
			err = fmt.Errorf("%s is busy: programs have %d files open, perhaps in a container", dir, n)
		} else if !isMounted(dir) {
			return nil
		} else if err = unmount(dir, 0); err == nil && openFiles() == 0 {
			return nil
		}
		if err != nil && time.Now().After(end) {
			if !isMounted(dir) {
				return fmt.Errorf("%w; it is detached, so their unsynced writes may be lost", err)
			}
			return fmt.Errorf("%w; the directory stays blocked until you mount the log again or unmount it", err)
		}
		time.Sleep(pause)
	}
}

// openFiles counts the files and directories that programs have open or mapped.
func (v *volume) openFiles() (n int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, f := range v.tree.Inodes {
		n += min(f.Opens, 1)
	}
	return n
}
