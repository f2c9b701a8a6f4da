package mount

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// Unattached is a mount without the kernel, for tests that need no FUSE. It takes the log over,
// keeps its lease, takes checkpoints and trims as [Run] does, and offers the files of the top
// directory. Its methods wait during an outage, and may be called concurrently.
type Unattached struct{ fs fileSystem }

// OpenUnattached opens cfg.Log, and ignores all fields of cfg that concern the mount point or the
// process. The mount ends as in a crash when ctx does.
func OpenUnattached(ctx context.Context, client *btrlog.Client, cfg Config) (*Unattached, error) {
	ctx = retry.HideCause(ctx)
	cfg.setDefaults()
	if err := cfg.checkRanges(); err != nil {
		return nil, err
	}
	v, err := openVolume(ctx, client, &cfg, attrs{Mode: syscall.S_IFDIR})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { v.fail(context.Cause(ctx)) })
	v.startChores(client, cfg.Log, func(time.Duration) {})
	return &Unattached{fileSystem{volume: v}}, nil
}

// ID returns that of the log.
func (u *Unattached) ID() btrlog.LogID { return u.fs.reader.ID() }

// Err returns why the mount has ended, or nil.
func (u *Unattached) Err() error { return context.Cause(u.fs.ctx) }

// serve runs a request once the mount has its lease.
func (u *Unattached) serve(name string, request func(top *fuse.InHeader) syscall.Errno) error {
	errno := u.fs.admit(noCaller)
	if errno == 0 {
		errno = request(&fuse.InHeader{NodeId: rootIno})
	}
	if errno != 0 {
		return errors.Join(fmt.Errorf("%s: %w", name, errno), u.Err())
	}
	return nil
}

// Create writes a new file, and returns when that is durable.
func (u *Unattached) Create(name string, content []byte) error {
	return u.serve(name, func(top *fuse.InHeader) syscall.Errno {
		var file fuse.EntryOut
		errno := syscall.Errno(u.fs.create(top, name, syscall.S_IFREG, "", &file))
		for offset := 0; errno == 0 && offset < len(content); offset += maxPiece {
			piece := content[offset:min(offset+maxPiece, len(content))]
			_, errno = u.fs.write(noCaller, file.NodeId, uint64(offset), piece, routeOther)
		}
		if errno != 0 {
			return errno
		}
		return u.fs.fsync(noCaller, rootIno)
	})
}

// Read returns the content of a file.
func (u *Unattached) Read(name string) (content []byte, _ error) {
	err := u.serve(name, func(top *fuse.InHeader) syscall.Errno {
		var file fuse.EntryOut
		errno := syscall.Errno(u.fs.Lookup(nil, top, name, &file))
		content = make([]byte, file.Size)
		for offset := 0; errno == 0 && offset < len(content); offset += maxPiece {
			piece := content[offset:min(offset+maxPiece, len(content))]
			_, errno = u.fs.read(noCaller, file.NodeId, uint64(offset), piece)
		}
		return errno
	})
	return content, err
}

// Remove removes a file, and does not wait for the commit.
func (u *Unattached) Remove(name string) error {
	return u.serve(name, func(top *fuse.InHeader) syscall.Errno { return syscall.Errno(u.fs.Unlink(nil, top, name)) })
}

// Checkpoint takes a checkpoint, and waits for it.
func (u *Unattached) Checkpoint() error { return u.fs.checkpointNow(noCaller) }

// Close unmounts in order, so that the next mount need not wait.
func (u *Unattached) Close() error { return u.fs.close(closeTimeout) }
