package guest

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// ownership has the options of btrlog_open_writer that package own implements.
type ownership struct {
	takeoverAfter  time.Duration
	standBy, force bool
	healthyFor     time.Duration
}

// pulse is when the host has last said that it is healthy. The library never calls back, so the
// host cannot be asked.
type pulse struct {
	origin time.Time
	last   atomic.Int64 // since origin
}

func (p *pulse) beat()              { p.last.Store(int64(time.Since(p.origin))) }
func (p *pulse) age() time.Duration { return time.Since(p.origin) - time.Duration(p.last.Load()) }

// as returns the client for one call, whose mark may replace that of the connection.
func (c *client) as(m btrlog.Mark) *btrlog.Client {
	m.Kind = cmp.Or(m.Kind, c.kind)
	return c.As(m)
}

func (c *client) create(ctx context.Context, op *Op) error {
	var o btrlog.LogOptions
	var mark btrlog.Mark
	if err := logOptions(&o).with(markOptions(&mark)).parse(op.Options); err != nil {
		return err
	}
	_, err := c.as(mark).Create(ctx, op.Text, o)
	return err
}

func (c *client) openWriter(ctx context.Context, op *Op) (Result, error) {
	var o btrlog.WriterOptions
	var mark btrlog.Mark
	var owner ownership
	var declares declaring
	all := writerOptions(&o).with(owner.fields()).with(declares.fields()).
		with(fields{"kind": &mark.Kind, "trimmable": &mark.Trimmable})
	if err := all.parse(op.Options); err != nil {
		return Result{}, err
	}
	mark.Kind = cmp.Or(mark.Kind, c.kind)
	d := declares.declaration()
	o.Force = owner.force
	if mark.Kind == "" {
		owner.force = false // only a program with a kind can be an owner
	}

	w := &writer{name: op.Text, pulse: pulse{origin: time.Now()}}
	var home *btrlog.Client
	var err error
	if owner != (ownership{}) {
		cfg := own.Config{Log: op.Text, ID: o.Log, Mark: mark, Declares: d, Writer: o}
		w.Writer, home, err = c.acquire(ctx, cfg, owner, &w.pulse)
	} else if home, err = c.as(mark).Home(ctx, op.Text); err == nil {
		w.Writer, err = openAndDeclare(ctx, home, op.Text, o, d)
	}
	if err == nil {
		// The context has ended, so this waits for nothing. The host's close reports what is in
		// flight.
		w.stay.begin(home, op.Text, func(ended context.Context) { _ = w.Close(ended) })
	}

	result, err := c.adopt(w, err)
	if err == nil {
		w.enrol()
	}
	return result, err
}

// openAndDeclare does for a plain writer what package own does for an owner.
func openAndDeclare(
	ctx context.Context, home *btrlog.Client, name string, o btrlog.WriterOptions, d btrlog.Declaration,
) (*btrlog.Writer, error) {
	if err := home.CheckDeclare(ctx, name, d); err != nil {
		return nil, err
	}
	w, err := home.OpenWriter(ctx, name, o)
	if err != nil || o.NoAppends && d.IsZero() { // whoever only fences a log does not own it
		return w, err
	}
	if err := w.Declare(ctx, d); err != nil {
		_ = w.Close(ctx) // it has no records
		return nil, err
	}
	return w, nil
}

func (c *client) acquire(
	ctx context.Context, cfg own.Config, o ownership, p *pulse,
) (_ *btrlog.Writer, home *btrlog.Client, _ error) {
	switch {
	case cfg.Mark.Kind == "":
		return nil, nil, Refuse(btrlog.ErrInvalid, `an owner needs the option "kind", here or on its client`)
	case cfg.Writer.IfSilentFor != 0:
		return nil, nil, Refuse(btrlog.ErrInvalid, `an owner takes "takeover_after" instead of "if_silent_for"`)
	case o.healthyFor < 0:
		return nil, nil, Refuse(btrlog.ErrInvalid, `the option "healthy_for" must not be negative`)
	}
	cfg.TakeoverAfter = o.takeoverAfter
	cfg.Force = o.force
	cfg.Logger = c.logger
	if o.healthyFor > 0 {
		cfg.Healthy = func() bool { return p.age() < o.healthyFor }
	}
	take := own.Acquire
	if o.standBy {
		take = own.StandBy
		cfg.OnCopy = true
	}
	log, err := take(ctx, c.Client, cfg)
	if err != nil && ctx.Err() != nil { // the pause between two looks has no error of its own
		err = &btrlog.Error{Kind: btrlog.ErrUnavailable, Op: "takeover", Log: cfg.Log, Retryable: true, Err: ctx.Err()}
	}
	var known *btrlog.Error
	if !errors.As(err, &known) && errors.Is(err, btrlog.ErrInvalid) { // a setting was refused
		known = Details(Refuse(btrlog.ErrInvalid, "%v", err))
	}
	if err != nil {
		return nil, nil, cmp.Or(known, Details(err))
	}
	p.beat()
	return log.Writer, log.Client(), nil
}

// trimming has the options of BTRLOG_OP_TRIM that both a client and a writer take.
type trimming struct{ upToHolds bool }

func (t *trimming) fields() fields { return fields{"up_to_holds": &t.upToHolds} }

// run returns the LSN below which it has trimmed, if a hold may have stopped it.
func (t *trimming) run(ctx context.Context, log own.Trimmer, before uint64) (Result, error) {
	if t.upToHolds {
		return number(own.Trim(ctx, log, btrlog.LSN(before), nil))
	}
	return Result{}, log.Trim(ctx, btrlog.LSN(before))
}

func (c *client) trim(ctx context.Context, op *Op) (Result, error) {
	var t trimming
	var mark btrlog.Mark
	var id btrlog.LogID
	if err := t.fields().with(fields{"kind": &mark.Kind, "log_id": &id}).parse(op.Options); err != nil {
		return Result{}, err
	}
	return t.run(ctx, own.ByID(c.as(mark), op.Text, id), op.Number)
}

func (r *reader) tail(ctx context.Context, op *Op) (Result, error) {
	var beforeTakeover, acceptLag bool
	if err := (fields{"before_takeover": &beforeTakeover, "accept_lag": &acceptLag}).parse(op.Options); err != nil {
		return Result{}, err
	}
	switch {
	case beforeTakeover: // only the log's home allows the takeover
		return number(own.Tail(ctx, r.AcceptingLag()))
	case acceptLag:
		return number(r.AcceptingLag().Tail(ctx))
	}
	return number(r.Tail(ctx))
}
