package read

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// storePatience is how long a read waits for metadata that it may be able to do without.
const storePatience = 100 * time.Millisecond

// refresh is a reload in the background. It keeps the object store out of the path of records that
// the nodes have.
type refresh struct {
	began    protocol.Time
	inOutage bool // the one before it has just failed

	done  chan struct{}
	err   error     // valid once done is closed
	ended time.Time // guarded by the reader's mu; zero while it runs
	// news ends if the reload has found other nodes, or an error that is not an outage.
	news context.Context
}

// startRefresh returns the refresh that is under way, or starts one.
func (r *Reader) startRefresh() *refresh {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refreshing != nil {
		return r.refreshing
	}
	news, announce := context.WithCancel(context.Background())
	f := &refresh{began: r.client.Now(), done: make(chan struct{}), news: news}
	if last := r.refreshed; last != nil && last.err != nil && !isDeleted(last.err) {
		f.inOutage = time.Since(last.ended) < time.Duration(leaseTime)
	}
	before := r.merge.View().Ensemble
	run := func() {
		ctx, done := r.client.CallContext(context.Background())
		defer done()
		f.err = r.reload(ctx)
		r.mu.Lock()
		r.refreshing, r.refreshed = nil, f
		f.ended = time.Now()
		moved := !r.merge.View().Ensemble.Equal(before)
		r.mu.Unlock()
		close(f.done)
		if moved || f.err != nil && !followerOutlasts(f.err) {
			announce()
		}
	}
	r.refreshing = f
	if !r.client.Transport.Go(run) {
		go run() // the client is closed, so it ends at once
	}
	return f
}

// refreshIfDue is like startRefresh, but returns nil if the metadata, or the last attempt to read
// it, is recent.
func (r *Reader) refreshIfDue(now protocol.Time) *refresh {
	r.mu.Lock()
	running, last := r.refreshing, r.refreshed
	r.mu.Unlock()
	if running != nil || now-r.knownAt() < renewAfter || last != nil && now-last.began < renewAfter {
		return running
	}
	return r.startRefresh()
}

// unseenAt returns the refresh that an earlier tryReload has not waited for, unless it is outdated.
func (r *Reader) unseenAt(now time.Time) *refresh {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f := r.unseen; f != nil && (f.ended.IsZero() || now.Sub(f.ended) < reloadInterval) {
		return f
	}
	return nil
}

// tryReload is like reload, but leaves the old metadata in place if the object store is slow or
// unavailable.
func (r *Reader) tryReload(ctx context.Context) error {
	f := r.unseenAt(time.Now())
	if f == nil {
		f = r.startRefresh()
	}
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	var err error
	select {
	case <-f.done:
		if f.err != nil && !followerOutlasts(f.err) {
			err = f.err
		}
		f = nil
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unseen = f
	return err
}

// watchMetadata starts a refresh if one is due, and never waits for it. It returns the error of an
// earlier refresh, unless that was an outage.
func (p *follower) watchMetadata() error {
	r := p.reader
	if p.refresh != nil {
		select {
		case <-p.refresh.done:
		default:
			return nil
		}
		err := p.refresh.err
		p.refresh = nil
		if err != nil && !followerOutlasts(err) {
			return err
		}
		if err != nil && p.failedAt.IsZero() {
			r.client.Log.Warn("btrlog: follower cannot read the log's metadata; it stays with the known nodes",
				"log", r.name, "error", err)
		}
		p.failedAt = time.Time{}
		if err != nil {
			p.failedAt = time.Now()
		}
	}
	r.mu.Lock()
	due := time.Since(r.loadedAt) > reloadInterval || r.merge.NeedsRecord() || r.isVoid()
	r.mu.Unlock()
	if due && time.Since(p.failedAt) > maxPoll {
		p.refresh = r.startRefresh()
	}
	return nil
}
