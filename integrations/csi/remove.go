package csi

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// stopPatience covers a daemon's wait for its last record, if it has no changes left to commit.
	stopPatience = 30 * time.Second
	// flushPatience is how long one call waits for such changes.
	flushPatience = 10 * time.Second

	flushingMessage = "the volume's last changes wait for a quorum of nodes, so it is not unmounted yet"
)

// remove ends a publication. It is safe to repeat, and its caller has claimed the volume.
func (n *node) remove(ctx context.Context, p *publication) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*stopPatience)
	defer cancel()

	// The stop file comes first. With it, the watcher finishes a removal that a crash has cut
	// short, and does not take the daemon's end for a failure that needs a new pod.
	if err := p.write(stopFile, nil); err != nil {
		return err
	}
	if p.Target != "" {
		if err := detach(p.Target); err != nil {
			return err
		}
	}

	// Removing the daemon kills it, so it first gets the time to commit its last changes.
	if err := n.awaitStop(ctx, p); err != nil {
		return err
	}
	if err := n.Daemons.remove(ctx, p); err != nil {
		return fmt.Errorf("removing the volume's daemon: %w", err)
	}
	if !p.awaitEnd(ctx, stopPatience) {
		return errors.New("the volume's daemon has not ended yet")
	}

	// No daemon can mount any more. The mount must be gone before RemoveAll, which would descend
	// into it.
	if err := detach(p.path(mountDir)); err != nil {
		return err
	}

	// Without its order, whatever remains is known to be garbage, and no late daemon starts.
	if err := os.Remove(p.path(orderFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	err := os.RemoveAll(p.dir)
	if errors.Is(err, syscall.ENOTEMPTY) { // a daemon that had just read the order has made its lock
		err = os.RemoveAll(p.dir)
	}
	return err
}

// awaitStop gives the daemon time to end in order, which lets the next one begin without a wait.
// Like the unmount of a disk, it fails while changes are not stored yet.
func (n *node) awaitStop(ctx context.Context, p *publication) error {
	for waited := time.Duration(0); waited < stopPatience; waited += flushPatience {
		hasEnded := p.awaitEnd(ctx, flushPatience)
		_, r, err := p.daemon()
		switch {
		case hasEnded && r.LostChanges:
			n.warn(ctx, p, lostChangesReason, r.Error)
			return nil
		case hasEnded && r.Unfinished && p.has(publishedFile):
			n.warn(ctx, p, lostChangesReason, "its daemon was killed, so changes after the last fsync may be lost")
			return nil
		case hasEnded:
			return nil
		case err == nil && r.isFlushing():
			n.warn(ctx, p, waitsReason, flushingMessage)
			return status.Error(codes.Unavailable, flushingMessage)
		}
	}

	n.warn(ctx, p, lostChangesReason,
		"its daemon does not stop and is killed, so changes after the last fsync may be lost")
	p.abortRequests()
	return nil
}

// awaitEnd reports whether no daemon runs. One that starts later sees the stopFile.
func (p *publication) awaitEnd(ctx context.Context, patience time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		if lives, err := p.isLocked(); err == nil && !lives { // after an error, the wait goes on
			return true
		}
		if retry.Sleep(ctx, pollEvery) != nil {
			return false
		}
	}
}
