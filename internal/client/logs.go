package btrlog

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Create creates an empty log. The name may contain letters, digits, '.', '_' and '-'. Its length
// is limited to [MaxNameBytes]. Unless o.Nodes is set, Create assigns no nodes and only checks that
// enough are registered. The first [Client.OpenWriter] then chooses the nodes and spreads them
// across zones. If [Config.Keys] is set, the log is encrypted.
//
// Create can fail with [ErrExists], [ErrInvalid], [ErrUnavailable] or [ErrClosed]. One cause of
// ErrUnavailable is that too few nodes are registered. A failed call may still have created the log
// if its error has Error.Unknown set, or if you set o.Nodes. Use [Client.Info] to find out.
func (c *Client) Create(ctx context.Context, name string, o LogOptions) (LogInfo, error) {
	const op = "create"
	if c.closed() {
		return LogInfo{}, closedError(op, name)
	}
	ctx, done := c.callContext(ctx)
	defer done()
	o.takeDeprecated()
	opts := o.options()
	opts.KeyRing = c.config.Keys.id()
	if err := c.checkNewLog(ctx, &o, &opts); err != nil {
		return LogInfo{}, c.finish(op, name, err)
	}
	log, err := c.catalog.Create(ctx, name, opts)
	if err != nil {
		return LogInfo{}, c.finish(op, name, err)
	}
	if len(o.Nodes) > 0 {
		// Only an open can record an ensemble (P7), so open the log once to save the chosen nodes.
		first := &WriterOptions{Nodes: o.Nodes, WriteQuorum: opts.Qw, onlyPlaces: true}
		if _, err := c.takeover(ctx, op, name, first, nil); err != nil {
			return LogInfo{}, c.finish(op, name, err)
		}
		return c.Info(ctx, name)
	}
	info, err := c.logInfo(ctx, &log.Record)
	return info, c.finish(op, name, err)
}

// checkNewLog applies the profile of o to opts, and checks that the log could be placed.
func (c *Client) checkNewLog(ctx context.Context, o *LogOptions, opts *meta.Options) error {
	g := placement.Goal{N: opts.N, Qw: opts.Qw, Zones: opts.Zones}
	if o.Survive != "" {
		var err error
		if g, err = (Resize{o.Survive, o.Replicas, o.WriteQuorum, o.Zones}).goal(); err != nil {
			return invalid("", "", "%v", err)
		}
		opts.N, opts.Qw, opts.Zones, opts.Survive = g.N, g.Qw, g.Zones, g.Survive
	}
	if err := opts.Check(); err != nil {
		return invalid("", "", "%v", err)
	}
	if len(o.Nodes) == 0 {
		return c.checkPossible(ctx, g)
	}
	if len(o.Nodes) != g.N {
		return invalid("", "", "%d nodes are named, but the log needs %d", len(o.Nodes), g.N)
	}
	e, err := c.ensembleOf(ctx, o.Nodes)
	if err != nil {
		return err
	}
	var nodes []placement.Node
	if g.Survive != protocol.NoProfile { // only profiles care about hosts
		if nodes, err = c.candidates(ctx); err != nil {
			return err
		}
	}
	if err := placement.Check(g, e, g.Qw, nodes); err != nil {
		return invalid("", "", "%v", err)
	}
	return nil
}

func (c *Client) logInfo(ctx context.Context, r *meta.LogRecord) (LogInfo, error) {
	out := LogInfo{
		Name:       r.Name,
		ID:         LogID(r.ID),
		Epoch:      Epoch(r.Epoch),
		UserEpoch:  Epoch(r.UserEpoch()),
		Opener:     r.LastUser().Opener,
		Options:    logOptions(r.Options),
		TrimBefore: LSN(r.TrimBefore),
		Lost:       lostRanges(r.Lost),
		Created:    r.Created,
		Updated:    r.Updated,
	}
	if g := r.Wanted; g != (placement.Goal{}) {
		out.Resizing = &Resize{Profile(g.Survive.String()), g.N, g.Qw, g.Zones}
	}
	if r.Options.KeyRing != 0 {
		out.KeyRing = r.Options.KeyRing.String()
	}
	for _, h := range r.History {
		out.History = append(out.History, EpochStart{Epoch(h.Epoch), LSN(h.Start)})
	}
	if r.Ensemble != "" {
		e, err := c.catalog.LoadEnsemble(ctx, r.Ensemble)
		if err != nil {
			return out, err
		}
		out.Nodes = memberInfo(e)
	}
	return out, nil
}

// Info returns a log's metadata. It also reads the metadata of the log's nodes to set
// [NodeInfo.Replaced]. It can fail with [ErrNotFound], [ErrUnavailable] or [ErrClosed].
func (c *Client) Info(ctx context.Context, name string) (LogInfo, error) {
	const op = "info"
	if c.closed() {
		return LogInfo{}, closedError(op, name)
	}
	ctx, done := c.callContext(ctx)
	defer done()
	log, err := c.catalog.Load(ctx, name)
	if err != nil {
		return LogInfo{}, c.finish(op, name, err)
	}
	info, err := c.logInfo(ctx, &log.Record)
	if err == nil {
		err = c.markReplaced(ctx, info.Nodes)
	}
	return info, c.finish(op, name, err)
}

// markReplaced sets Replaced for each node that is now registered with a different incarnation. It
// skips nodes whose metadata is missing or damaged.
func (c *Client) markReplaced(ctx context.Context, nodes []NodeInfo) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i := range nodes {
		wg.Go(func() {
			rec, err := c.catalog.LoadNode(ctx, protocol.NodeID(nodes[i].Name))
			switch {
			case err == nil:
				nodes[i].Replaced = uint64(rec.Record.Incarnation) != nodes[i].Incarnation
			case errors.Is(err, meta.ErrUnavailable):
				errs[i] = err
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// Logs iterates over the logs whose names start with prefix, sorted by name. If a log's metadata is
// unusable, Logs yields the log's name with an error and continues. If the object store is
// unavailable, the iteration ends with [ErrUnavailable].
//
// [Config.Timeout] limits the wait for each log. Time spent in the caller's loop body does not
// count.
func (c *Client) Logs(ctx context.Context, prefix string) iter.Seq2[LogInfo, error] {
	const op = "list logs"
	return func(yield func(LogInfo, error) bool) {
		if c.closed() {
			yield(LogInfo{}, closedError(op, ""))
			return
		}
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		stop := context.AfterFunc(c.ctx, func() { cancel(ErrClosed) })
		defer stop()
		ctx, done := timelimit.WithoutProgress(ctx, c.config.Timeout, "the listing brought no log")
		defer done()
		for log, err := range c.catalog.Logs(ctx, prefix) {
			info := LogInfo{Name: log.Record.Name}
			if err == nil {
				info, err = c.logInfo(ctx, &log.Record)
			}
			resume := timelimit.Pause(ctx)
			if err != nil && ctx.Err() != nil { // report the cause of the cancellation
				err = &meta.Error{Op: "list", Object: "logs", Kind: meta.ErrUnavailable, Err: context.Cause(ctx)}
			}
			if !yield(info, c.finish(op, log.Record.Name, err)) {
				return
			}
			resume()
		}
	}
}

// Trim is like [Writer.Trim], but does not need a writer and does not fence the current one. It
// first finds the end of the log, so it can also fail like [Reader.Tail].
func (c *Client) Trim(ctx context.Context, name string, before LSN) error {
	const op = "trim"
	if c.closed() {
		return closedError(op, name)
	}
	ctx, done := c.callContext(ctx)
	defer done()
	r, err := c.openReader(ctx, name)
	if err != nil {
		return c.finish(op, name, err)
	}
	tail, err := r.tail(ctx, op)
	if err != nil {
		return c.finish(op, name, err)
	}
	if protocol.LSN(before) > tail+1 {
		return invalid(op, name, "cannot trim below LSN %d: the log is committed up to %d", before, tail)
	}
	return c.finish(op, name, r.trim(ctx, op, protocol.LSN(before), nil))
}

// Delete permanently removes a log. It fences the writer, records the deletion in the metadata, and
// asks the nodes to drop their copies. An unreachable node keeps its copy, but the writer can no
// longer commit. The nodes delete the archived objects in the background. The name can be reused
// for a new, unrelated log.
//
// Delete returns [ErrNotFound] if the log does not exist. If Delete returns [ErrUnavailable], the
// writer may already be fenced, but the log still exists. If Error.Unknown is also set, the log may
// or may not exist. It is safe to repeat the call.
func (c *Client) Delete(ctx context.Context, name string) error {
	const op = "delete"
	if c.closed() {
		return closedError(op, name)
	}
	ctx, done := c.callContext(ctx)
	defer done()
	raised, err := c.catalog.RaiseEpoch(ctx, name,
		meta.Raise{Nonce: c.catalog.Nonce(), Opener: c.config.Opener + " (delete)"})
	if err != nil {
		return c.finish(op, name, err)
	}
	rec := &raised.Record
	var members protocol.Ensemble
	if rec.Ensemble != "" {
		if members, err = c.catalog.LoadEnsemble(ctx, rec.Ensemble); err != nil {
			return c.finish(op, name, err)
		}
		// Fence before writing the tombstone. Otherwise an append could be acknowledged after
		// Delete has returned.
		if err := c.fence(ctx, op, rec, members); err != nil {
			return c.finish(op, name, err)
		}
	}
	// Delete only if this call still owns the log. This call has not fenced a writer that acquired
	// a later epoch.
	if err := c.catalog.Delete(ctx, name, rec.Owner()); errors.Is(err, meta.ErrFenced) {
		return &Error{
			Kind:      ErrUnavailable,
			Op:        op,
			Log:       name,
			Epoch:     Epoch(rec.Epoch),
			Retryable: true,
			Err:       errors.New("the log was opened meanwhile"),
		}
	} else if err != nil {
		return c.finish(op, name, err)
	}
	// Write the tombstone before sending Drop. Otherwise a crash in between would leave a log
	// without its records.
	c.askAll(ctx, members, func(i int) protocol.Request {
		return &protocol.Drop{Log: rec.ID, Epoch: rec.Epoch, Incarnation: members[i].Incarnation}
	})
	return nil
}

// fence waits until a read quorum of the recorded nodes has promised rec.Epoch.
func (c *Client) fence(ctx context.Context, op string, rec *meta.LogRecord, members protocol.Ensemble) error {
	promised := make([]bool, len(members))
	replaced := make([]bool, len(members)) // kept across rounds, because ctx may cut the last one short
	for {
		replies := c.askAll(ctx, members, func(i int) protocol.Request {
			if promised[i] {
				return nil
			}
			return &protocol.Open{Log: rec.ID, Epoch: rec.Epoch, Nonce: rec.Owner().Short(), Req: uint64(rec.Epoch),
				Name: rec.Name}
		})
		e := &Error{Kind: ErrUnavailable, Op: op, Log: rec.Name, Epoch: Epoch(rec.Epoch), Retryable: true}
		n, elsewhere, fenced := 0, 0, 0
		for i, a := range replies {
			r, ok := a.msg.(*protocol.OpenReply)
			switch {
			case ok && r.Status == protocol.StatusFenced:
				fenced++
			case ok && r.Incarnation == members[i].Incarnation &&
				(r.Status == protocol.StatusOK || r.Status == protocol.StatusDeleted):
				promised[i] = true
			case ok && r.Status == protocol.StatusNotOnRecord:
				elsewhere++
			}
			if ok {
				replaced[i] = r.Incarnation != members[i].Incarnation
			}
			if promised[i] {
				n++
			} else {
				e.Missing = append(e.Missing, string(members[i].Node))
				if replaced[i] {
					e.Replaced = append(e.Replaced, string(members[i].Node))
				}
			}
		}
		need := len(members) - rec.Options.Qw + 1
		if n >= need {
			return nil
		}
		// Do not trust one node's reply without checking the metadata (LY2). If the metadata cannot
		// be read, the next round tries again.
		if fenced > 0 {
			now, err := c.catalog.OnRecord(ctx, protocol.Lookup{Log: rec.ID, Name: rec.Name})
			if err == nil && now.Epoch > rec.Epoch || len(members)-fenced < need {
				return &Error{Kind: ErrUnavailable, Op: op, Log: rec.Name, Epoch: Epoch(max(now.Epoch, rec.Epoch)),
					Retryable: true, Err: errors.New("the log was opened meanwhile")}
			}
		}
		if len(members)-elsewhere < need {
			return &Error{Kind: ErrInvalid, Op: op, Log: rec.Name, Epoch: Epoch(rec.Epoch),
				Err: protocol.ErrNotOnRecord}
		}
		if sleep(ctx, 50*time.Millisecond) != nil {
			e.Err = fmt.Errorf("%d of %d nodes promised, %d are needed", n, len(members), need)
			return e
		}
	}
}

// nodeReply is the result of askAll for one node.
type nodeReply struct {
	msg protocol.Message
	err error
}

// askAll sends a request to every member concurrently and waits for all results. It skips members
// for which message returns nil.
func (c *Client) askAll(ctx context.Context, e protocol.Ensemble, message func(i int) protocol.Request) []nodeReply {
	out := make([]nodeReply, len(e))
	nodes := c.transport.LocateAll(ctx, e)
	var wg sync.WaitGroup
	for i := range e {
		m := message(i)
		if m == nil {
			continue
		}
		wg.Go(func() { out[i].msg, out[i].err = c.transport.Call(ctx, nodes[i], m, askTimeout) })
	}
	wg.Wait()
	return out
}

// askTimeout is how long one request waits for a silent node. Callers retry if necessary.
const askTimeout = 2 * time.Second
