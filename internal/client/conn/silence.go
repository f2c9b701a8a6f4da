package btrlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// neverHeard is the silence of a log that was never opened. Adding to it does not overflow.
	neverHeard = time.Duration(math.MaxInt64 / 2)
	// silenceSlack is how much the nodes' reports may differ and still count as agreeing. A
	// heartbeat that is in flight or lost must not make a query wait for the slowest node.
	silenceSlack = 250 * time.Millisecond
	// tieTimeout is how long a query waits for the remaining nodes if the others disagree.
	tieTimeout = 500 * time.Millisecond
)

// Heartbeat tells the log's nodes that the application is still working. This keeps standbys that
// use [WriterOptions.IfSilentFor] from taking over the log while it is idle. Call Heartbeat about
// every 100 ms from the loop that does the application's work. A Writer never sends heartbeats by
// itself.
//
// Heartbeat does not block, appends no record and causes no disk write. If a node does not answer
// over UDP, Heartbeat also uses HTTP, which is the only case in which Heartbeat allocates memory.
// If the writer was fenced, it learns this from the nodes' replies and ends, which closes
// [Writer.Done]. After the writer has ended, Heartbeat does nothing.
//
// While a record is waiting to be committed, Heartbeat skips the nodes that have not replied for
// two seconds. A writer that can send but not receive therefore appears silent to standbys.
func (w *Writer) Heartbeat() {
	var out transport.Outbox
	w.mu.Lock()
	if w.err == nil {
		now, epoch := w.client.now(), w.machine.Epoch()
		if w.reopening && now < w.mending.tokenUntil && !w.machine.Displaced() {
			epoch = w.owner.Epoch // the nodes count only the epoch that they have promised
		}
		for i, p := range w.peers {
			if w.machine.StuckOn(now, i) {
				continue
			}
			// An empty watermark changes nothing at a node, so the node has nothing to write.
			w.push = protocol.Watermark{Log: w.id, Epoch: epoch, Incarnation: p.Incarnation}
			_ = p.Send(now, &out, &w.push) // a watermark can always be encoded
		}
	}
	w.mu.Unlock()
	w.client.transport.Send(&out)
}

// WriterSilence returns how long the log's writer has gone without reaching enough nodes to commit
// a record. Appends, [Writer.Heartbeat] and the steps of an open all count as activity. Each node
// measures the silence on its own monotonic clock. Time before the node started, and time during
// which the node was stalled, do not count as silence. For a log that was never opened, the result
// is more than a century.
//
// A call sends one small request to each node, and returns as soon as a quorum agrees. It reads the
// log's metadata only if the log may have been opened, moved or deleted since the metadata was last
// read. Calls are therefore cheap enough for a standby to poll WriterSilence, and then open the log
// with [WriterOptions.IfSilentFor].
//
// WriterSilence does not retry. It returns [ErrUnavailable] if fewer nodes reply than a takeover
// would need. It can also fail with [ErrNotFound] or [ErrClosed].
func (r *Reader) WriterSilence(ctx context.Context) (time.Duration, error) {
	const op = "query writer silence"
	if r.client.closed() {
		return 0, closedError(op, r.name)
	}
	ctx, done := r.client.callContext(ctx)
	defer done()
	for {
		rec, nodes := r.writerView()
		s, err := r.client.askSilence(ctx, rec, nodes)
		if err != nil || s.outdates(rec) {
			if failed := r.reload(ctx); failed != nil {
				if err == nil || !isUnavailable(failed) {
					err = failed
				}
			} else if now, _ := r.writerView(); now.Epoch != rec.Epoch || now.Ensemble != rec.Ensemble {
				continue
			}
		}
		if err != nil {
			return 0, r.client.finish(op, r.name, err)
		}
		return s.duration, nil
	}
}

// writerView returns the cached metadata and its ensemble.
func (r *Reader) writerView() (*meta.LogRecord, protocol.Ensemble) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.metadata, r.merge.View().Ensemble
}

// silence is the combined report of a log's nodes.
type silence struct {
	duration time.Duration
	promised protocol.Epoch // the highest of any node
	deleted  bool
}

// outdates reports whether the log's metadata may have changed since rec was read. A move and a
// deletion both begin with a new promise.
func (s silence) outdates(rec *meta.LogRecord) bool {
	installed := rec.History.Last().Epoch
	forgotten := s.promised < installed
	// The old nodes are not told when an open completes on other nodes. They just stop receiving
	// messages from it.
	mayHaveLeft := installed < rec.Epoch && s.duration > silenceSlack
	return rec.Ensemble == "" || s.promised > rec.Epoch || s.deleted || forgotten || mayHaveLeft
}

// silenceReply is the result of asking one node.
type silenceReply struct {
	wire.Silence
	node protocol.NodeID
	err  error
}

// askSilence queries the recorded nodes of a log. If the nodes argument is empty, askSilence looks
// the nodes up.
func (c *Client) askSilence(ctx context.Context, rec *meta.LogRecord, nodes protocol.Ensemble) (_ silence, err error) {
	if rec.Epoch == 0 {
		return silence{duration: neverHeard}, nil
	}
	if len(nodes) == 0 { // during the first open, all clients arrive at the same default placement
		if nodes, _, _, err = c.target(ctx, rec, &WriterOptions{}); err != nil {
			return silence{}, err
		}
	}
	t := silenceTally{nodes: len(nodes), qw: min(rec.Options.Qw, len(nodes))}
	replies := make(chan silenceReply, len(nodes))
	awaited := make(map[protocol.NodeID]bool) // the nodes that are worth waiting for in a tie
	for _, m := range nodes {
		t.missing = append(t.missing, string(m.Node))
		if !c.transport.SeemsDown(m.Node) {
			awaited[m.Node] = true
		}
		c.transport.Go(func() { // if the client is closed, ctx ends
			s, err := c.transport.AskSilence(m, rec.ID, rec.Epoch)
			replies <- silenceReply{s, m.Node, err}
		})
	}
	var tie <-chan time.Time
	for range nodes {
		select {
		case r := <-replies:
			delete(awaited, r.node)
			t.add(r)
		case <-tie:
			return t.result(), nil
		case <-ctx.Done():
			e := waitError("", rec.Name, ctx, "waiting for the nodes to report the writer's silence")
			e.Missing, e.Incompatible = t.missing, t.tooOld
			return silence{}, e
		}
		switch {
		case len(t.reports) < t.qr():
		case t.agreed() || len(awaited) == 0:
			return t.result(), nil
		case tie == nil:
			tie = time.After(tieTimeout)
		}
	}
	return silence{}, &Error{
		Kind: ErrUnavailable, Log: rec.Name, Retryable: len(t.tooOld) < t.qw,
		Missing: t.missing, Incompatible: t.tooOld,
		Err: fmt.Errorf("%d of %d nodes reported the writer's silence, %d are needed", len(t.reports), t.nodes, t.qr()),
	}
}

// silenceTally combines the replies to one query. Once all nodes have replied, the writer's silence
// is the qw-th shortest report, which is also the qr-th longest.
type silenceTally struct {
	silence
	nodes, qw int
	reports   []time.Duration // ascending
	missing   []string
	tooOld    map[string]string
}

func (t *silenceTally) qr() int { return t.nodes - t.qw + 1 }

func (t *silenceTally) add(r silenceReply) {
	switch {
	case r.err == nil:
		t.reports = append(t.reports, max(0, r.For)) // a negative report would overflow in agreed
		slices.Sort(t.reports)
		t.promised, t.deleted = max(t.promised, r.Promised), t.deleted || r.Deleted
		t.missing = slices.DeleteFunc(t.missing, func(n string) bool { return n == string(r.node) })
	case errors.Is(r.err, transport.ErrNoSilence):
		if t.tooOld == nil {
			t.tooOld = make(map[string]string)
		}
		t.tooOld[string(r.node)] = r.err.Error()
	}
}

// atLeast returns a lower bound on the silence, by assuming that the nodes that have not replied
// still hear the writer. It needs qr reports.
func (t *silenceTally) atLeast() time.Duration { return t.reports[len(t.reports)-t.qr()] }

// agreed reports whether replies from the remaining nodes could change the result only slightly.
func (t *silenceTally) agreed() bool {
	return len(t.reports) >= t.qw && t.reports[t.qw-1]-t.atLeast() <= silenceSlack
}

func (t *silenceTally) result() silence {
	t.duration = t.atLeast()
	if !t.agreed() {
		// A node that is down hears nothing. A node of an older release is up, so assume that it
		// hears the writer.
		t.duration = t.reports[min(t.qw-len(t.tooOld), len(t.reports))-1]
	}
	return t.silence
}

// requireSilence returns ErrWriterActive unless the owner in rec has been silent for long enough.
func (c *Client) requireSilence(ctx context.Context, rec *meta.LogRecord, need time.Duration) error {
	s, err := c.askSilence(ctx, rec, nil)
	if err != nil || s.duration >= min(need, neverHeard) {
		return err
	}
	if s.promised > rec.Epoch || s.deleted { // rec names the wrong opener
		log, err := c.catalog.Load(ctx, rec.Name)
		if err != nil {
			return err
		}
		rec = &log.Record
	}
	return &Error{Kind: ErrWriterActive, Log: rec.Name, Epoch: Epoch(rec.Epoch), Retryable: true,
		Err: fmt.Errorf("opened by %s and heard %v ago; try again when it has been silent for %v",
			cmp.Or(rec.Opener, "an unnamed client"), s.duration.Round(time.Millisecond), need)}
}

// lostRace converts the error of a conditional open if another client acquired the epoch first. The
// result must not match ErrFenced, because the caller never owned the log.
func lostRace(name string, err error) error {
	var m *meta.Error
	if !errors.As(err, &m) || m.Kind != meta.ErrFenced {
		return err
	}
	return &Error{Kind: ErrWriterActive, Log: name, Epoch: Epoch(m.Epoch), Retryable: true, Err: m.Err}
}
