package databases

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/btrlog/btrlog/lab/bench/bookkeeper"
	"github.com/btrlog/btrlog/lab/bench/jvm"
	"github.com/btrlog/btrlog/lab/bench/load"
)

// walHook wraps each WAL file that Pebble writes.
type walHook struct {
	vfs.FS
	wrap func(vfs.File) vfs.File
}

func (h walHook) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := h.FS.Create(path, category)
	if err != nil || filepath.Ext(path) != ".log" {
		return f, err
	}
	return h.wrap(f), nil
}

func (h walHook) ReuseForWrite(old, path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := h.FS.ReuseForWrite(old, path, category)
	if err != nil {
		return nil, err
	}
	return h.wrap(f), nil
}

// slowFile is a WAL file with a delay in each sync.
type slowFile struct {
	vfs.File
	delay time.Duration
}

func (f slowFile) SyncData() error {
	sleep(f.delay)
	return f.File.SyncData()
}

// ledgerFS starts a tuned BookKeeper in dir, and returns a file system that sends Pebble's WAL to
// one ledger. It has only the write path, so a database cannot recover from it.
func (t *testbed) ledgerFS(ctx context.Context, installation jvm.Installation, dir string) (vfs.FS, error) {
	c, err := bookkeeper.Start(ctx, installation, dir, "tuned")
	if err != nil {
		return nil, err
	}
	t.atEnd(func() error { c.Stop(); return nil })
	target, err := jvm.Connect(ctx, c.Client)
	if err != nil {
		return nil, err
	}
	t.atEnd(target.Close)
	ctx, cancel := context.WithTimeoutCause(ctx, 10*time.Minute, errors.New("BookKeeper did not warm up in time"))
	defer cancel()
	if err := target.Open(ctx, 1); err != nil {
		return nil, err
	}
	// The JVMs compile the path of an append only after it has run often.
	if _, err := target.Closed(ctx, 10_000, make([]byte, recordBytes)); err != nil {
		return nil, err
	}
	return walHook{vfs.Default, func(f vfs.File) vfs.File {
		return &ledgerFile{File: f, target: target, done: make(chan error, 1<<13)}
	}}, nil
}

// ledgerFile is a WAL file whose writes go to BookKeeper. The local file stays empty.
type ledgerFile struct {
	vfs.File
	target  load.Service
	pending int
	done    chan error // has room for all appends that the client accepts
}

func (f *ledgerFile) Write(p []byte) (int, error) {
	if err := f.target.Append(0, p, f); err != nil {
		return 0, err
	}
	f.pending++
	return len(p), nil
}

func (f *ledgerFile) Done(err error) { f.done <- err }

func (f *ledgerFile) SyncData() error {
	timeout := time.NewTimer(time.Minute)
	defer timeout.Stop()
	for ; f.pending > 0; f.pending-- {
		select {
		case err := <-f.done:
			if err != nil {
				return err
			}
		case <-timeout.C:
			return errors.New("BookKeeper did not acknowledge an append within a minute")
		}
	}
	return nil
}

// Fd keeps Pebble from preallocating the local file.
func (f *ledgerFile) Fd() uintptr { return vfs.InvalidFd }
