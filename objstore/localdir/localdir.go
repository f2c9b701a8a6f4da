// Package localdir implements an object store in a local directory. It is BtrLog's built-in default
// and has the same semantics as the cloud stores.
//
// Any number of processes on one host can share a store. The store survives process crashes and
// power failures because of these invariants:
//
//  1. Each object is one file, which is never modified in place. The file contains a header, the
//     key, metadata, block checksums and the body (see file.go).
//  2. Put and Delete hold a flock(2) lock from the condition check to the end of the write. This
//     makes conditions atomic across processes. The key's hash selects one of 256 lock files. The
//     kernel releases the lock if the process dies.
//  3. Put writes and syncs a temporary file, renames it into place, and syncs the directory. A
//     crash at any step leaves either the old object or the new one.
//  4. A reader syncs an object's directory before it first returns that object to a caller. This is
//     necessary because the writer may have died before its own sync, and a power failure could
//     then undo the write. A read that is marked with objstore.Replacing skips this sync, because
//     the Put that follows the read syncs the same directory.
//  5. A writer locks its temporary file. Open removes temporary files that are not locked.
//
// The file system must be case-sensitive and used by only one host. It must support flock, fsync
// and atomic rename, as ext4, xfs, btrfs, zfs and tmpfs do. Empty directories are not removed.
//
// You can back up the store with ordinary tools while no process is using it. The backup can skip
// names that start with a dot, except for the marker file .btrlog-objstore.
//
// The objects are private to the user who writes them. If the store's directory has the setgid bit,
// its group may read them too.
//
// Importing the package registers the scheme "file": file:///absolute/path.
package localdir

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/btrfs"
	"github.com/btrlog/btrlog/objstore"
)

const (
	markerName = ".btrlog-objstore"
	markerText = "btrlog object store, local directory, format 1\n"
	tempDir    = ".tmp"
	lockDir    = ".locks"

	dirMode  = 0o700
	fileMode = 0o600
)

// Store implements objstore.Store on a directory.
type Store struct {
	dir         string
	self        os.FileInfo // the directory that was opened
	lockTimeout time.Duration
	locks       lockTable

	stallTimeout time.Duration
	abandoned    atomic.Int64 // requests that are still stuck after their callers have left
	writing      writes

	replaced sync.WaitGroup // files of replaced objects that are being closed

	// failed holds the error of the first failed directory sync. The kernel may drop the unwritten
	// data and let the next sync succeed, so no later sync can be trusted.
	failed atomic.Pointer[error]

	mu      sync.Mutex
	durable map[string]uint64 // object file → write id whose name is known to be on disk
	madeDir map[string]bool   // directories whose own name is known to be on disk

	// step is called after each step of a Put, so that tests can crash the process there.
	step func(string)
}

// Options configures a Store. The zero value is ready to use.
type Options struct {
	// LockTimeout limits the wait for another process's lock. The default is 30 s. A lock is
	// normally held for milliseconds, so a timeout indicates a stopped process or a stuck disk.
	LockTimeout time.Duration
	// StallTimeout limits the wait for the disk in one request, or in one read of a body. A write
	// also gets LockTimeout, and a second for each MiB. The default is one minute.
	StallTimeout time.Duration
}

func init() {
	objstore.Register("file", func(_ context.Context, u *url.URL) (objstore.Store, error) {
		if (u.Host != "" && u.Host != "localhost") || !filepath.IsAbs(u.Path) || u.RawQuery != "" {
			return nil, fmt.Errorf("objstore: a local directory's URL is file:///absolute/path, without host or query")
		}
		return Open(u.Path, Options{})
	})
}

// Exists reports whether dir contains a store. Call it before Open to avoid creating a store at a
// mistyped path or an empty mount point.
func Exists(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, markerName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Open opens the store in dir. It creates the store if dir is missing or empty, and fails if dir
// contains unrelated files.
func Open(dir string, o Options) (*Store, error) {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("objstore: directory %s: %w", dir, err)
	}
	if o.LockTimeout == 0 {
		o.LockTimeout = 30 * time.Second
	}
	s := &Store{dir: abs, lockTimeout: o.LockTimeout, stallTimeout: cmp.Or(o.StallTimeout, defaultStallTimeout),
		durable: make(map[string]uint64), madeDir: make(map[string]bool), step: func(string) {}}
	s.locks.init(filepath.Join(abs, lockDir))
	if err := s.prepare(); err != nil {
		return nil, fmt.Errorf("objstore: open directory %s: %w", abs, err)
	}
	s.removeLeftovers()
	return s, nil
}

// prepare creates or checks the marker and the private directories.
func (s *Store) prepare() error {
	if err := os.MkdirAll(s.dir, dirMode); err != nil {
		return err
	}
	var err error
	if s.self, err = os.Stat(s.dir); err != nil {
		return err
	}
	marker := filepath.Join(s.dir, markerName)
	text, err := readSmall(marker, 256)
	switch {
	case err == nil && string(text) == markerText:
	case err == nil:
		return fmt.Errorf("%s says %q, this program knows %q: use the program that wrote it", marker, text, markerText)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	default:
		if err := s.initialise(marker); err != nil {
			return err
		}
	}
	for _, d := range []string{tempDir, lockDir} {
		if err := os.MkdirAll(filepath.Join(s.dir, d), s.shared(dirMode)); err != nil {
			return err
		}
	}
	return nil
}

// shared adds the group's right to read to a mode, if the store's directory asks for that.
func (s *Store) shared(mode fs.FileMode) fs.FileMode {
	if s.self.Mode()&fs.ModeSetgid == 0 {
		return mode
	}
	return mode | mode>>3&0o050
}

// checkSameDir verifies that the path still refers to the directory that was opened. After an
// unmount, the path refers to a different directory, which may even contain another store. Reads
// there would wrongly report objects as missing, and writes would vanish on remount.
func (s *Store) checkSameDir() error {
	at, err := os.Stat(s.dir)
	if err == nil && !os.SameFile(at, s.self) {
		return fmt.Errorf("another directory is in the place of %s: mount or move the store back; "+
			"a running process cannot use a copy of it", s.dir)
	}
	if err == nil {
		_, err = os.Stat(filepath.Join(s.dir, markerName))
	}
	return err
}

func (s *Store) initialise(marker string) error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		// Dot files may belong to another process that is initialising the store concurrently.
		if !strings.HasPrefix(e.Name(), ".") && e.Name() != "lost+found" {
			return fmt.Errorf("it holds %q but no %s: not an object store, choose an empty directory",
				e.Name(), markerName)
		}
	}
	temp := marker + "." + randomName()
	if err := writeSynced(temp, []byte(markerText), s.shared(fileMode)); err != nil {
		os.Remove(temp)
		return err
	}
	// Several processes may do this at once; they all rename the same text into place.
	if err := os.Rename(temp, marker); err != nil {
		return err
	}
	if err := syncDir(s.dir); err != nil {
		return err
	}
	return syncDir(filepath.Dir(s.dir))
}

// removeLeftovers deletes the temporary files of dead writers, which are the unlocked ones. It may
// also delete a file that a live writer has not locked yet. That writer's rename then fails
// harmlessly, and Put retries.
func (s *Store) removeLeftovers() {
	dir := filepath.Join(s.dir, tempDir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return // a leftover only costs space
	}
	for _, e := range entries {
		name := filepath.Join(dir, e.Name())
		f, err := os.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			continue
		}
		if ok, err := tryLock(f); err == nil && ok {
			os.Remove(name)
		}
		f.Close()
	}
	// A crash during initialisation can also leave a temporary marker file.
	stale, _ := filepath.Glob(filepath.Join(s.dir, markerName+".*"))
	for _, name := range stale {
		if fi, err := os.Stat(name); err == nil && time.Since(fi.ModTime()) > time.Hour {
			os.Remove(name)
		}
	}
}

func (s *Store) String() string { return "file://" + s.dir }

// Dir returns the directory that holds the objects.
func (s *Store) Dir() string { return s.dir }

// ListsPromptly implements objstore.PromptLister. Listings read the directory, so they never lag.
func (*Store) ListsPromptly() {}

// Close waits until each write in progress has ended or was given up. It then closes the lock
// files, unless a request that is stuck on the disk may hold one.
func (s *Store) Close() error {
	s.writing.await()
	if s.abandoned.Load() > 0 {
		return nil
	}
	s.replaced.Wait()
	return s.locks.close()
}

func (s *Store) err(op, key string, kind, cause error) error {
	return &objstore.Error{Store: s.String(), Op: op, Key: key, Kind: kind, Err: cause}
}

// start performs the checks that precede every operation.
func (s *Store) start(ctx context.Context, op, key string) error {
	if err := s.failed.Load(); err != nil {
		return s.err(op, key, objstore.ErrUnavailable,
			fmt.Errorf("the store stopped after a failed sync, restart the process: %w", *err))
	}
	if err := objstore.CheckContext(ctx, s.String(), op, key); err != nil {
		return err
	}
	if err := s.checkSameDir(); err != nil {
		return s.err(op, key, objstore.ErrUnavailable, err)
	}
	return nil
}

// Put implements objstore.Store. The ETag is random, so it never repeats and needs no extra pass
// over the body.
func (s *Store) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if err := objstore.CheckPut(s.String(), key, body, meta); err != nil {
		return objstore.Info{}, err
	}
	// Abandoned work must not touch what the caller owns. A large body is only passed to the
	// kernel.
	if len(body) <= smallBytes {
		body = bytes.Clone(body)
	}
	h := newHeader(key, body, maps.Clone(meta), time.Now())
	return watch(ctx, s, request{op: "put", key: key, bytes: len(body)},
		func(ctx context.Context) (objstore.Info, error) { return s.write(ctx, key, h, body, cond) }, nil)
}

func (s *Store) write(
	ctx context.Context, key string, h *header, body []byte, cond objstore.Condition,
) (objstore.Info, error) {
	if err := s.start(ctx, "put", key); err != nil {
		return objstore.Info{}, err
	}
	path := s.path(key)
	if len(body) > smallBytes {
		// Check the condition early to avoid writing a large file for nothing. It is checked again
		// under the lock.
		replaced, err := s.checkCondition(key, path, cond)
		if err != nil {
			return objstore.Info{}, err
		}
		s.closeAsync(replaced)
	}
	for try := 1; ; try++ {
		err := s.put(ctx, key, path, h, body, cond)
		// The rename failed with ENOENT, so nothing was applied. Either another process's Open
		// deleted the temporary file, or a directory was removed manually.
		if errors.Is(err, errTempGone) && try < 10 {
			continue
		}
		if err != nil {
			return objstore.Info{}, err
		}
		return h.info(), nil
	}
}

var errTempGone = errors.New("temporary file or directory vanished before the rename")

// smallBytes is the largest body that is written while the key's lock is held. Such a write checks
// its condition only once, and creates no file if the check fails. Larger bodies are written before
// the lock is acquired.
const smallBytes = 128 << 10

func (s *Store) put(ctx context.Context, key, path string, h *header, body []byte, cond objstore.Condition) error {
	small := len(body) <= smallBytes
	var unlock func()
	var replaced *os.File
	check := func() (err error) {
		if unlock, err = s.locks.lock(ctx, key, s.lockTimeout); err != nil {
			return s.err("put", key, objstore.ErrUnavailable, err)
		}
		s.step("locked")
		replaced, err = s.checkCondition(key, path, cond)
		return err
	}
	defer func() {
		if unlock != nil {
			unlock()
		}
		s.closeAsync(replaced)
	}()
	if small {
		if err := check(); err != nil {
			return err
		}
	}
	temp := filepath.Join(s.dir, tempDir, randomName())
	f, err := s.writeTemp(ctx, temp, h, body, small)
	if err != nil {
		return s.err("put", key, objstore.ErrUnavailable, err)
	}
	defer f.Close()
	renamed := false
	defer func() {
		if !renamed {
			os.Remove(temp)
		}
	}()
	if !small {
		if err := check(); err != nil {
			return err
		}
	}
	// If the write was abandoned, the store may be closed by now.
	if err := objstore.CheckContext(ctx, s.String(), "put", key); err != nil {
		return err
	}
	dir := filepath.Dir(path)
	if err := s.makeDir(dir); err != nil {
		return s.err("put", key, objstore.ErrUnavailable, err)
	}
	s.step("dirs-made")
	// If the write was abandoned, its caller may have reused the body while the file was written.
	if err := objstore.CheckContext(ctx, s.String(), "put", key); err != nil {
		return err
	}
	// The file was synced before this rename. Otherwise a power failure could replace the old
	// object with an empty file.
	if err := os.Rename(temp, path); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			s.forgetDirs()
			err = errTempGone
		}
		return s.err("put", key, objstore.ErrUnavailable, err)
	}
	renamed = true
	s.step("renamed")
	// Sync the directory before reporting success. Otherwise a power failure could undo a write
	// that the caller relies on.
	if err := s.sync(dir); err != nil {
		return s.err("put", key, objstore.ErrUnknown, err)
	}
	s.step("dir-synced")
	s.noteDurable(path, h.writeID)
	return nil
}

// writeTemp writes and syncs a temporary file. It returns the file open and locked, so that
// removeLeftovers skips it.
func (s *Store) writeTemp(ctx context.Context, temp string, h *header, body []byte, small bool) (*os.File, error) {
	f, err := os.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_EXCL, s.shared(fileMode))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w; was the store's directory removed?", err)
	}
	if err != nil {
		return nil, err
	}
	fail := func(err error) (*os.File, error) {
		f.Close()
		os.Remove(temp)
		return nil, err
	}
	if _, err := tryLock(f); err != nil {
		return fail(err)
	}
	if err := btrfs.EnableChecksums(f); err != nil {
		return fail(err)
	}
	s.step("temp-created")
	head := h.encode()
	if small {
		head, body = append(head, body...), nil // one write
	}
	if _, err := f.Write(head); err != nil {
		return fail(err)
	}
	s.step("temp-header")
	if len(body) > 0 {
		if err := writeBody(ctx, f, int64(len(head)), body); err != nil {
			return fail(err)
		}
	}
	s.step("temp-written")
	if err := f.Sync(); err != nil {
		return fail(err)
	}
	s.step("temp-synced")
	return f, nil
}

// checkCondition checks cond against the current object. If an IfMatch holds, it returns the old
// file without closing it. While that file is open, the rename does not have to free that file's
// blocks, which saves a fifth of the time for a small object.
func (s *Store) checkCondition(key, path string, cond objstore.Condition) (replaced *os.File, err error) {
	if cond == objstore.Always() {
		return nil, nil
	}
	if etag, ok := cond.Match(); ok {
		// Sync the current version only if the condition fails, because only then does the caller
		// learn of that version.
		if f, h, err := s.openObject("put", key, path, true); err == nil {
			if h.etag() == etag {
				return f, nil
			}
			f.Close()
		}
	}
	h, err := s.readHeader("put", key, path)
	switch {
	case err == nil && cond.Holds(true, h.etag()), errors.Is(err, objstore.ErrNotFound) && cond.Holds(false, ""):
		return nil, nil
	case err == nil, errors.Is(err, objstore.ErrNotFound), errors.Is(err, objstore.ErrDamaged) && cond.IsIfAbsent():
		return nil, s.err("put", key, objstore.ErrPrecondition, nil)
	}
	return nil, err
}

// closeAsync closes a replaced object's file in the background, which frees its blocks. Only Close
// waits for this.
func (s *Store) closeAsync(replaced *os.File) {
	if replaced != nil {
		s.replaced.Go(func() { replaced.Close() })
	}
}

// makeDir creates dir and its parents within the store, and makes their directory entries durable.
// It also syncs existing directories, because their creator may have died before syncing. A power
// failure could otherwise lose the whole subtree.
func (s *Store) makeDir(dir string) error {
	if dir == s.dir {
		return nil
	}
	s.mu.Lock()
	known := s.madeDir[dir]
	s.mu.Unlock()
	if known {
		return nil
	}
	parent := filepath.Dir(dir)
	if err := s.makeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, s.shared(dirMode)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := s.sync(parent); err != nil {
		return err
	}
	s.mu.Lock()
	s.madeDir[dir] = true
	s.mu.Unlock()
	return nil
}

func (s *Store) forgetDirs() {
	s.mu.Lock()
	clear(s.madeDir)
	s.mu.Unlock()
}

// Delete implements objstore.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	if err := objstore.CheckKey(key); err != nil {
		return s.err("delete", key, objstore.ErrInvalid, err)
	}
	_, err := watch(ctx, s, request{op: "delete", key: key},
		func(ctx context.Context) (struct{}, error) { return struct{}{}, s.remove(ctx, key) }, nil)
	return err
}

func (s *Store) remove(ctx context.Context, key string) error {
	if err := s.start(ctx, "delete", key); err != nil {
		return err
	}
	unlock, err := s.locks.lock(ctx, key, s.lockTimeout)
	if err != nil {
		return s.err("delete", key, objstore.ErrUnavailable, err)
	}
	defer unlock()
	path := s.path(key)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return s.err("delete", key, objstore.ErrUnavailable, err)
	}
	// Sync even if the file was already gone. Another process may have removed it and died before
	// syncing.
	if err := s.sync(filepath.Dir(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return s.err("delete", key, objstore.ErrUnknown, err)
	}
	s.mu.Lock()
	delete(s.durable, path)
	s.mu.Unlock()
	return nil
}

// sync makes the entries of dir durable. A failed fsync stops the store. A failure to open dir, for
// example for lack of file descriptors, can be retried.
func (s *Store) sync(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	if err = d.Sync(); err != nil {
		s.failed.CompareAndSwap(nil, &err)
	}
	return err
}

// maxDurable limits the cache of durable names. At the limit the cache is cleared, which only
// causes extra directory syncs.
const maxDurable = 1 << 16

func (s *Store) noteDurable(path string, writeID uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.durable) >= maxDurable {
		clear(s.durable)
	}
	s.durable[path] = writeID
}

func (s *Store) isDurable(path string, writeID uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	id, ok := s.durable[path]
	return ok && id == writeID
}

func randomName() string {
	var b [12]byte
	rand.Read(b[:]) // never fails, by its contract
	return hex.EncodeToString(b[:])
}
