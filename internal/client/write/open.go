package write

import (
	"context"
	"errors"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/open"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/stagetrace"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Open implements btrlog.Client.OpenWriter.
func Open(ctx context.Context, c *open.Client, name string, o open.Options) (*Writer, error) {
	const op = "open writer"
	if c.Closed() {
		return nil, failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	if err := o.Check(op, name); err != nil {
		return nil, err
	}
	res, err := c.ForWriter(ctx, op, name, o)
	if err != nil {
		return nil, c.Finish(op, name, err)
	}
	w, err := newWriter(ctx, c, name, res, &o)
	if err != nil {
		return nil, c.Finish(op, name, err)
	}
	c.Replacing.End(w.id, o.Replace)
	return w, nil
}

// MoveLog implements btrlog.Client.MoveLog. It uses the nodes, the quorum and the silence of "to".
func MoveLog(ctx context.Context, c *open.Client, name string, to open.Options) error {
	const op = "move"
	if c.Closed() {
		return failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	o := open.Options{Nodes: to.Nodes, WriteQuorum: to.WriteQuorum, IfSilentFor: to.IfSilentFor, NoAppends: true,
		Automatic: true, Maintenance: true}
	if to.IfSilentFor == 0 {
		return failure.Invalid(op, name, "IfSilentFor is zero; an active writer would take its log back at once")
	}
	if err := o.Check(op, name); err != nil {
		return err
	}
	res, err := c.Takeover(ctx, op, name, &o, nil)
	if kind, _, _ := failure.KindOf(err); kind == failure.ErrFenced && c.Reclaimed(ctx, name) {
		err = &failure.Error{Kind: failure.ErrWriterActive, Log: name, Retryable: true,
			Err: errors.New("the writer took the log back during the move")}
	}
	if err != nil {
		return c.Finish(op, name, err)
	}
	// Closing tells the nodes that the repaired tail is committed, so that they archive it. The log
	// has moved even if that fails, and the next open recovers the tail.
	if w, err := newWriter(ctx, c, name, res, &o); err == nil {
		ctx, cancel := context.WithTimeout(ctx, conn.AskTimeout)
		defer cancel()
		_ = w.Close(ctx)
	}
	return nil
}

func newWriter(ctx context.Context, c *open.Client, name string, t *open.Result, o *open.Options) (*Writer, error) {
	cfg := t.Result.Config
	cfg.WindowBytes, cfg.Retain, cfg.RetainBytes = o.WindowBytes, o.RetainRecords, o.RetainBytes
	cfg.BlockBytes = wire.BlockLimit(t.Limit)
	if !o.Maintenance {
		var err error
		if cfg.Position, err = c.RecoverPosition(ctx, t, o.AcceptLoss != nil); err != nil {
			return nil, err
		}
		c.FollowOrders()
	}
	m, err := protocol.NewWriter(cfg, c.Now())
	if err != nil {
		return nil, err
	}
	m.SetFlushAge(t.Metadata.Settings().FlushAgeMS)
	if c.Config.Keys != nil && !meta.IsMirror(o.Kind) {
		m.SetCipher(c.Config.Keys.Encrypter(encrypt.Records(cfg.Log)))
	}
	w := &Writer{
		noAppends:   o.NoAppends,
		kind:        o.Kind,
		maintenance: o.Maintenance,
		decrypter:   c.Decrypter(cfg.Log),
		client:      c.Conn,
		opens:       c,
		name:        name,
		id:          cfg.Log,
		machine:     m,
		metadata:    t.Metadata,
		owner:       t.Metadata.Owner(),
		result:      t.Result,
		times:       t.Times,
		firstEpoch:  t.FirstEpoch,
		armed:       open.Never,
		nextExpiry:  open.Never,
		reopen:      make(chan struct{}, 1),
		done:        make(chan struct{}),
		drained:     make(chan struct{}),
	}
	w.endpoint = c.Transport.NewEndpoint(w.id, writerHandler{w})
	w.account = account{
		client:   c.Conn,
		endpoint: w.endpoint,
		claimant: writerHandler{w},
		machine:  m,
		space:    &w.space,
		stamps:   &w.stamps,
	}
	w.orders = orderTaker{client: c.Conn, name: name, mu: &w.mu, machine: m, obey: w.obey}
	w.ErrFull = w.refused("append", errNoSpace)
	w.mode = conn.ModeOf(t.Metadata.Options.Durability)
	w.optionsAt = c.Now()
	w.tracer.every = stagetrace.Interval(c.Config.TraceEvery)
	w.ctx, w.cancel = context.WithCancel(c.Ctx)
	w.position.Store(uint64(cfg.Position))
	w.committed.Store(uint64(m.Committed()))
	w.setPeers(w.connect(ctx, t), cfg.Qw)
	w.endpoint.Register()
	if c.Closed() { // a concurrent Client.Close may have missed the new endpoint
		w.clientClosed()
		return nil, failure.Closed("open writer", name)
	}
	w.mu.Lock()
	w.advanceAndUnlock()
	return w, nil
}

// connect returns the peers of the ensemble that an open has activated.
func (w *Writer) connect(ctx context.Context, opened *open.Result) []*transport.Peer {
	peers := w.endpoint.Connect(ctx, w.ctx, opened.Result.Config.Ensemble)
	for _, p := range peers {
		p.Succeed(opened.Peers[p.Node.ID])
	}
	return peers
}
