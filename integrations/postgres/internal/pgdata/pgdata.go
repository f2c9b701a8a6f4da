// Package pgdata changes the WAL files of a running standby, and makes the standby read them. It
// finds the server's processes in /proc.
package pgdata

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
)

// Dir is the data directory of a running server.
type Dir struct {
	info fs.FileInfo
	wal  *os.Root
	lock []string // the lines of postmaster.pid
}

// The lines of postmaster.pid, from PostgreSQL's pidfile.h.
const (
	linePID     = 0
	lineStarted = 2
	linePort    = 3
)

func readLock(dir string) ([]string, error) {
	text, err := os.ReadFile(filepath.Join(dir, "postmaster.pid"))
	return strings.Split(string(text)+strings.Repeat("\n", linePort), "\n"), err
}

// Open fails unless the directory has a server's lock file, and belongs to the caller. Root may
// open any directory.
func Open(path string) (_ *Dir, err error) {
	d := new(Dir)
	if d.info, err = os.Stat(path); err != nil {
		return nil, err
	}
	if uid, _ := d.owner(); os.Geteuid() != 0 && os.Geteuid() != uid {
		return nil, fmt.Errorf("%s belongs to another user; run this command as the server's user", path)
	}
	if d.lock, err = readLock(path); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("no server is running in %s; check the directory, or start the standby", path)
	} else if err != nil {
		return nil, err
	}
	if d.wal, err = os.OpenRoot(filepath.Join(path, "pg_wal")); err != nil {
		return nil, err
	}
	return d, nil
}

// Close releases the directory.
func (d *Dir) Close() error { return d.wal.Close() }

// Port returns the server's port.
func (d *Dir) Port() string { return d.lock[linePort] }

func (d *Dir) owner() (uid, gid int) {
	stat := d.info.Sys().(*syscall.Stat_t)
	return int(stat.Uid), int(stat.Gid)
}

// Runs reports whether a process works in the directory, as all of a server's processes do.
func (d *Dir) Runs(pid int) bool {
	info, err := os.Stat(fmt.Sprintf("/proc/%d/cwd", pid))
	return err == nil && os.SameFile(info, d.info)
}

// receiverTitle matches the command line of a WAL receiver, after the optional cluster_name.
var receiverTitle = regexp.MustCompile(
	`^postgres: (.*: )?walreceiver *(streaming \S+|restarting at \S+|idle)?[ \x00]*$`)

// Wake makes the standby look into pg_wal. It ends the WAL receiver, which may be waiting for a
// frozen primary, and has the server reload, which cuts its next pause short. The server starts a
// new receiver by itself. A call that comes at the wrong moment has no effect, so repeat it.
func (d *Dir) Wake() {
	entries, _ := os.ReadDir("/proc") // Runs has worked before.
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || !d.Runs(pid) {
			continue
		}
		if title, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); receiverTitle.Match(title) {
			_ = syscall.Kill(pid, syscall.SIGTERM) // It may have exited.
		}
	}
	if pid, err := strconv.Atoi(d.lock[linePID]); err == nil && d.Runs(pid) {
		_ = syscall.Kill(pid, syscall.SIGHUP) // The caller notices if the server is gone.
	}
}

// ReadWAL fills p from a segment.
func (d *Dir) ReadWAL(name string, offset int64, p []byte) error {
	f, err := d.wal.Open(name)
	if err != nil {
		return err
	}
	_, err = f.ReadAt(p, offset)
	return cmp.Or(err, f.Close())
}

// WriteWAL durably writes the beginning of a segment of the given size. An existing file is changed
// in place, because the WAL receiver may have it open, and may have written more of the same WAL.
func (d *Dir) WriteWAL(name string, size int64, fill func(io.Writer) error) error {
	write := func(f *os.File) error {
		w := bufio.NewWriterSize(f, 256<<10)
		return cmp.Or(fill(w), w.Flush(), f.Truncate(size), f.Sync(), f.Close())
	}
	f, err := d.wal.OpenFile(name, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		if err = d.create(name, write); !errors.Is(err, fs.ErrExist) {
			return err
		}
		f, err = d.wal.OpenFile(name, os.O_WRONLY, 0)
	}
	if err != nil {
		return err
	}
	return write(f)
}

// create makes a file appear whole, and never replaces one. The function write closes its file.
func (d *Dir) create(name string, write func(*os.File) error) error {
	temporary := "xlogtemp.btrlog-" + rand.Text() // A server that has crashed removes such files.
	f, err := d.wal.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = d.wal.Remove(temporary) }() // It only wastes space.
	if os.Geteuid() == 0 {
		err = f.Chown(d.owner())
	}
	if err := cmp.Or(err, f.Chmod(d.info.Mode()&0o640), write(f)); err != nil {
		return err
	}
	if err := d.wal.Link(temporary, name); err != nil {
		return err
	}
	dir, err := d.wal.Open(".")
	if err != nil {
		return err
	}
	return cmp.Or(dir.Sync(), dir.Close())
}

func historyName(timeline uint32) string { return fmt.Sprintf("%08X.history", timeline) }

// HasHistory reports whether the server has a timeline's history file.
func (d *Dir) HasHistory(timeline uint32) bool {
	_, err := d.wal.Stat(historyName(timeline))
	return err == nil
}

// WriteHistory durably writes a timeline's history file, unless the server has one.
func (d *Dir) WriteHistory(timeline uint32, content []byte) error {
	err := d.create(historyName(timeline), func(f *os.File) error {
		_, err := f.Write(content)
		return cmp.Or(err, f.Sync(), f.Close())
	})
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

const reservationPrefix = "# btrlog pg promote skips this timeline for the server process "

// Reservation returns a history file that makes a promotion skip its timeline. The running standby
// ignores such a file. But if it is the latest one, a standby refuses to start; see
// DropReservations.
func (d *Dir) Reservation() []byte { return reservation(d.lock) }

func reservation(lock []string) []byte {
	return fmt.Appendf(nil, "%s%s of %s\n", reservationPrefix, lock[linePID], lock[lineStarted])
}

// DropReservations removes the reservations that an earlier process of the server has not used.
func DropReservations(dir string) error {
	lock, err := readLock(dir)
	if err != nil {
		return nil // No server is running here.
	}
	files, _ := filepath.Glob(filepath.Join(dir, "pg_wal", "????????.history"))
	for i := len(files) - 1; i >= 0; i-- {
		content, err := os.ReadFile(files[i])
		stale := bytes.HasPrefix(content, []byte(reservationPrefix)) && !bytes.Equal(content, reservation(lock))
		if err != nil || !stale {
			return err
		}
		if err := os.Remove(files[i]); err != nil {
			return err
		}
	}
	return nil
}
