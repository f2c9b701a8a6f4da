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

// Nobody tells a reader that another client has trimmed, discarded or deleted records, or that its
// credentials were revoked. A record in its cache is therefore good for only a short time after its
// fetch, or after a renewal has found none of that.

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

	// The metadata was last read at checked, when the cache had been voided so often.
	checked protocol.Time
	voided  uint32
}

// validity says which records a cache may serve at one moment.
type validity struct {
	leased  bool          // all of them
	expired protocol.Time // otherwise, those that were fetched after this
}

func (v validity) covers(hit cache.Hit) bool { return v.leased || hit.Fetched > v.expired }

// keepLease starts a renewal if one is due, and reports whether the last one found no log.
func (r *Reader) keepLease() (v validity, deleted bool) {
	now := r.client.Now()
	l := &r.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running == nil && now-l.began >= renewAfter {
		l.began, l.running = now, make(chan struct{})
		if !r.client.Transport.Go(r.renewLease) {
			l.running = nil
		}
	}
	return validity{leased: now < l.until, expired: now - leaseTime}, isDeleted(l.err)
}

func (r *Reader) renewLease() {
	ctx, done := r.client.CallContext(context.Background())
	defer done()
	voided := r.cache.Voided()
	err := r.reload(ctx)
	reloaded := err == nil
	if reloaded {
		err = r.confirmRight(ctx)
	}
	if isDeleted(err) {
		r.cache.Empty()
	}

	l := &r.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.until = l.began + leaseTime
	}
	if reloaded {
		l.checked, l.voided = l.began, voided
	}
	l.err = err
	close(l.running)
	l.running = nil
}

// mayUseWriter reports whether a record in the memory of this client's writer is as good as one
// from the nodes. A writer hears of no trim, and an idle one of no discard or deletion. So the
// metadata must be recent, unless it cannot be read, as the nodes do not wait for it either.
func (r *Reader) mayUseWriter(ctx context.Context) (bool, error) {
	if _, deleted := r.keepLease(); !deleted && r.knowsMetadata() {
		return true, nil
	}
	if err := r.awaitLease(ctx); err != nil {
		return false, err
	}
	return r.knowsMetadata(), nil
}

func (r *Reader) knowsMetadata() bool {
	l := &r.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.voided == r.cache.Voided() && (r.client.Now() < l.checked+leaseTime || l.err != nil)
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

// awaitLease waits for the renewal that is under way. It returns an error only if the log was
// deleted. It does not wait long, nor in an outage, because the nodes serve records without the
// object store.
func (r *Reader) awaitLease(ctx context.Context) error {
	l := &r.lease
	l.mu.Lock()
	running, patience := l.running, l.began+renewAfter-r.client.Now()
	outage := l.err != nil && !isDeleted(l.err)
	l.mu.Unlock()
	if running != nil && !outage {
		awaitBriefly(ctx, running, time.Duration(patience))
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if isDeleted(l.err) {
		return l.err
	}
	return nil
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
