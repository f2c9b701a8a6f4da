package sim

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// host is the takeover.Host of a simulated client.
type host struct{ *client }

func (h host) Now() protocol.Time { return h.world.now }

func (host) Deadline(ctx context.Context) protocol.Time {
	own, _ := ctx.(procContext)
	return own.deadline
}

func (host) Sleep(ctx context.Context, d time.Duration) error { return sleepSeam(ctx, d) }

func (h host) Beside(ctx context.Context, work func(context.Context)) takeover.Task {
	t := &task{parent: procOf(ctx)}
	t.proc = h.world.spawn(h.name+" beside its open", func(p *proc) { work(p.context(h.Deadline(ctx))) })
	t.proc.atEnd = t.parent.wake
	return t
}

type task struct{ proc, parent *proc }

func (t *task) Stop() { t.proc.kill() }

func (t *task) Wait() {
	for !t.proc.dead {
		t.parent.wait(t.parent.sched.now + second)
	}
}

func (h host) NodeRecords(ctx context.Context) (records []meta.NodeRecord, _ error) {
	for n, err := range h.catalog.Nodes(ctx) {
		if err != nil {
			return nil, err
		}
		records = append(records, n.Record)
	}
	return records, nil
}

func (h host) Candidates(ctx context.Context) (nodes []placement.Node, _ error) {
	records, err := h.NodeRecords(ctx)
	for i := range records {
		nodes = append(nodes, records[i].Placement())
	}
	return nodes, err
}

// EnsembleOf keeps to the disks that the operator has looked at.
func (h host) EnsembleOf(ctx context.Context, names []string) (protocol.Ensemble, error) {
	if named := h.intent.named; slices.Equal(names, named.Names()) {
		return named, nil
	}
	records, err := h.NodeRecords(ctx)
	if err != nil {
		return nil, err
	}
	_, e, err := meta.EnsembleID(slices.DeleteFunc(membersOf(records, nil), func(m protocol.Member) bool {
		return !slices.Contains(names, string(m.Node))
	}))
	return e, err
}

func (h host) FirstLayoutAmong(
	ctx context.Context, rec *meta.LogRecord, records []meta.NodeRecord,
) (l placement.Layout, err error) {
	if records == nil {
		if records, err = h.NodeRecords(ctx); err != nil {
			return l, err
		}
	}
	e, err := h.choose(membersOf(records, nil), nil, rec.Options.N, &openOptions{})
	if err == nil {
		_, e, err = meta.EnsembleID(e)
	}
	return placement.Layout{Ensemble: e, Qw: rec.Options.Qw}, err
}

// CheckApart has nothing to refuse, because each simulated node is a machine.
func (host) CheckApart(context.Context, placement.Layout, placement.Layout) error { return nil }

// Locate has nothing to do, because a simulated client begins with all addresses.
func (host) Locate(context.Context, protocol.Ensemble) {}

// A real client asks over a connection, so the simulated one repeats its question.
const (
	askEvery = 50 * millisecond
	askFor   = 400 * millisecond
)

func (h host) RollCall(
	ctx context.Context, log protocol.LogID, e protocol.Ensemble, enough int,
) []protocol.Incarnation {
	w, p := h.world, procOf(ctx)
	replied := make([]protocol.Incarnation, len(e))
	first := h.lastCall + 1
	for i, m := range e {
		h.lastCall++
		h.rollCalls[h.lastCall] = func(r *protocol.ReadReply) {
			if replied[i] != m.Incarnation && r.Incarnation == m.Incarnation {
				enough--
			}
			if replied[i] != m.Incarnation {
				replied[i] = r.Incarnation
			}
			p.wake()
		}
		defer delete(h.rollCalls, h.lastCall)
	}

	for end := w.now + askFor; enough > 0 && w.now < end; {
		for i, m := range e {
			if replied[i] != m.Incarnation {
				h.send(m.Node, &protocol.Read{Log: log, Req: first + uint64(i)})
			}
		}
		for again := w.now + askEvery; enough > 0 && w.now < again; {
			p.wait(again)
		}
	}
	return replied
}

// Ask serves a deletion.
func (h host) Ask(_ context.Context, e protocol.Ensemble, request func(int) protocol.Request) []protocol.Message {
	w := h.world
	var epoch protocol.Epoch
	awaited := 0
	for i, m := range e {
		switch r := request(i).(type) {
		case *protocol.Open:
			epoch = r.Epoch
			awaited++
			h.send(m.Node, r)
		case *protocol.Drop:
			h.noteDeleted(h.intent.log)
			h.send(m.Node, r)
		}
	}

	replies := make([]protocol.Message, len(e))
	for end := w.now + 2*askEvery; awaited > 0 && w.now < end; {
		h.idle(end)
		for m := h.nextReply(); m != nil; m = h.nextReply() {
			r, ok := m.(*protocol.OpenReply)
			for i, member := range e {
				if ok && r.Epoch == epoch && r.Incarnation == w.byID[member.Node].inc {
					replies[i] = r
					awaited--
				}
			}
		}
	}
	if epoch != 0 && h.rng.IntN(2) == 0 {
		h.proc.sleep(between(h.rng, millisecond, 500*millisecond)) // a client may pause at any point
	}
	return replies
}

// RequireSilence finds every writer silent, which is the worst that a false judgement can do.
func (h host) RequireSilence(_ context.Context, rec *meta.LogRecord, _ time.Duration) error {
	h.intent.tiedTo = rec.Epoch + 1
	h.proc.sleep(between(h.rng, 0, 100*millisecond))
	return nil
}

// CheckKeys has nothing to refuse, because no simulated log is encrypted.
func (host) CheckKeys(*meta.LogRecord) error { return nil }

func (h host) Archive(log protocol.LogID) (*archive.Archive, archive.Scan, error) {
	a := h.world.newArchive(false, h.rng)
	return a, scanner(a.Reader(log)), nil
}

func (h host) ListingLag() time.Duration { return time.Duration(h.world.params.listLag) }

func (h host) Archived(ctx context.Context, name string) (protocol.History, protocol.LSN, error) {
	log, err := h.catalog.Load(ctx, name)
	return log.Record.History, h.world.archivedThrough(h.intent.log), err
}

func (h host) Tail(_ context.Context, rec *meta.LogRecord) (tail protocol.LSN, known bool) {
	return h.world.check.log(rec.ID).acked, h.rng.IntN(2) == 0
}

// Vanished finds only what a scene has set, because no simulated log has positions.
func (h host) Vanished(context.Context, *meta.LogRecord, protocol.LSN, protocol.Time) (protocol.LostRanges, error) {
	return h.vanished, nil
}

func (h host) Attempting(nonce string) func(*takeover.Result, error) {
	h.world.counters.add(&h.world.counters.Opens)
	h.intent.attempt = &attempt{nonce: nonce}
	return h.attemptEnded
}

func (h host) Rescued(string) { h.world.counters.add(&h.world.counters.Rescues) }

func (h host) Warn(message string, args ...any) { h.world.tracef("%s: %s %v", h.name, message, args) }
