package read

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/client/cache"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Nobody tells a reader that its credentials were revoked. A record in its cache is therefore good
// for only a short time after its fetch, or after a renewal has confirmed the right to read.

const (
	leaseTime = protocol.Time(time.Second)
	// renewAfter lets a reader that is in use renew its lease before any read has to wait.
	renewAfter = leaseTime / 2
)

// errNoNode means that no node has confirmed the right to read.
var errNoNode = errors.New("no node of the log answers")

// lease is the state of a reader's renewals.
type lease struct {
	mu      sync.Mutex
	until   protocol.Time // leaseTime after the beginning of the last successful renewal
	began   protocol.Time // when the last renewal began, or else when the reader was opened
	running chan struct{} // closed when the renewal ends; nil if none is under way
	err     error         // of the last renewal that has ended
}

// validity says which records a cache may serve at one moment.
type validity struct {
	leased  bool          // all of them
	expired protocol.Time // otherwise, those that were fetched after this
}

func (v validity) covers(hit cache.Hit) bool { return v.leased || hit.Fetched > v.expired }

// keepLease starts a renewal if one is due.
func (r *Reader) keepLease(now protocol.Time) validity {
	l := &r.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running == nil && now-l.began >= renewAfter {
		l.began, l.running = now, make(chan struct{})
		metadata := r.startRefresh()
		if !r.client.Transport.Go(func() { r.renewLease(metadata) }) {
			l.running = nil
		}
	}
	return validity{leased: now < l.until, expired: now - leaseTime}
}

func (r *Reader) renewLease(metadata *refresh) {
	<-metadata.done
	err := metadata.err
	if err == nil {
		ctx, done := r.client.CallContext(context.Background())
		defer done()
		err = r.confirmRight(ctx)
	}

	l := &r.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.until = l.began + leaseTime
	}
	l.err = err
	close(l.running)
	l.running = nil
}

// confirmRight asks a node, because a client that reaches the store directly can still read the
// metadata after a revocation.
func (r *Reader) confirmRight(ctx context.Context) error {
	if r.client.Credentials == nil || r.archiveOnly {
		return nil
	}
	members := r.View().Ensemble
	q := r.inquire(ctx, members, protocol.Read{Log: r.id}, conn.AskTimeout)
	defer q.close()
	if len(members) == 0 || !q.hedge(1, func(*protocol.ReadReply) bool { return true }, func() bool { return true }) {
		return errNoNode
	}
	return nil
}

// awaitLease waits for the renewal that is under way. It does not wait long, nor in an outage,
// because the nodes serve records without the object store.
func (r *Reader) awaitLease(ctx context.Context) {
	l := &r.lease
	l.mu.Lock()
	running, patience, outage := l.running, l.began+renewAfter-r.client.Now(), l.err != nil
	l.mu.Unlock()
	if running != nil && !outage {
		awaitBriefly(ctx, running, time.Duration(patience))
	}
}

func isDeleted(err error) bool {
	if err == nil {
		return false
	}
	kind, _, _ := failure.KindOf(err)
	return errors.Is(kind, failure.ErrNotFound)
}

// awaitBriefly waits for something that the caller can do without. It leaves the caller half of its
// time for that.
func awaitBriefly(ctx context.Context, done <-chan struct{}, patience time.Duration) {
	if deadline, has := ctx.Deadline(); has {
		patience = min(patience, time.Until(deadline)/2)
	}
	if patience <= 0 || ctx.Err() != nil {
		return
	}
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	case <-ctx.Done():
	}
}
