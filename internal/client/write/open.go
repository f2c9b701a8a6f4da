package write

import (
	"context"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/open"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/stagetrace"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// Open implements btrlog.Client.OpenWriter.
func Open(ctx context.Context, c *open.Client, name string, o open.Options) (*Writer, error) {
	const op = open.WriteOp
	if c.Closed() {
		return nil, failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	if err := c.Admit(ctx, name, &o); err != nil {
		return nil, c.Finish(op, name, err)
	}
	res, err := c.Takeover.Write(ctx, op, name, &o.Write)
	if o.AcceptLoss != nil {
		c.Records.Void(name)
	}
	if err != nil {
		return nil, c.Finish(op, name, err)
	}
	w, err := newWriter(ctx, c, name, res, &o)
	if err != nil {
		return nil, c.Finish(op, name, err)
	}
	c.Takeover.EndReplace(w.id, o.Replace)
	c.NoteOpening(res.Metadata)
	attachProbe(ctx, w)
	return w, nil
}

// MoveLog implements btrlog.Client.MoveLog. It uses the nodes, the quorum and the silence of "to".
func MoveLog(ctx context.Context, c *open.Client, name string, to takeover.Write) error {
	const op = "move"
	if c.Closed() {
		return failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	if to.IfSilentFor == 0 {
		return failure.Invalid(op, name, "IfSilentFor is zero; an active writer would take its log back at once")
	}
	if err := to.Check(op, name); err != nil {
		return err
	}
	res, err := c.Takeover.Move(ctx, op, name, to.Target, to.IfSilentFor)
	if err != nil {
		return c.Finish(op, name, err)
	}
	// Closing tells the nodes that the repaired tail is committed, so that they archive it. The log
	// has moved even if that fails, and the next open recovers the tail.
	if w, err := newWriter(ctx, c, name, res, &open.Options{Write: takeover.Write{NoAppends: true}}); err == nil {
		ctx, cancel := context.WithTimeout(ctx, conn.AskTimeout)
		defer cancel()
		_ = w.Close(ctx)
	}
	return nil
}

func newWriter(ctx context.Context, c *open.Client, name string, t *takeover.Result, o *open.Options) (*Writer, error) {
	opened := read.Before(c.Conn, name)
	cfg := t.Opened.Config
	cfg.WindowBytes, cfg.Retain, cfg.RetainBytes = o.WindowBytes, o.RetainRecords, o.RetainBytes
	_, limit := open.Paths(t)
	cfg.BlockBytes = wire.BlockLimit(limit)
	maintenance := t.Metadata.Purpose().IsMaintenance()
	if !maintenance {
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
		maintenance: maintenance,
		decrypter:   c.Decrypter(cfg.Log),
		client:      c.Conn,
		opens:       c.Takeover,
		name:        name,
		id:          cfg.Log,
		machine:     m,
		metadata:    t.Metadata,
		owner:       t.Metadata.Owner(),
		result:      t.Opened,
		times:       t.Times,
		firstEpoch:  t.FirstEpoch,
		armed:       takeover.Never,
		nextExpiry:  takeover.Never,
		reopen:      make(chan struct{}, 1),
		done:        make(chan struct{}),
		drained:     make(chan struct{}),
	}
	w.reader.opened = opened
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
func (w *Writer) connect(ctx context.Context, opened *takeover.Result) []*transport.Peer {
	peers := w.endpoint.Connect(ctx, w.ctx, opened.Opened.Config.Ensemble)
	seen, _ := open.Paths(opened)
	for _, p := range peers {
		p.Succeed(seen[p.Node.ID])
	}
	return peers
}
