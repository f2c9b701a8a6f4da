package btrlog

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// direction selects whether options are copied to or from the metadata record.
type direction bool

const (
	toRecord   direction = true
	fromRecord direction = false
)

// exchange copies each option between LogOptions and the log's metadata record. It is the only
// mapping between the two. Zero fields of o do not overwrite the metadata.
func (o *LogOptions) exchange(d direction, r *meta.Options) {
	copyOption(d, &o.Replicas, &r.N)
	copyOption(d, &o.WriteQuorum, &r.Qw)
	copyOption(d, &o.Zones, &r.Zones)
	copyOption(d, &o.SegmentBytes, &r.SegmentBytes)
	copyOption(d, &o.Window, &r.Window)
	copyOption(d, (*meta.Durability)(&o.Durability), &r.Durability)
	copyOption(d, &o.FlushAge, &r.FlushAge)
	copyOption(d, &o.RetainAge, &r.Retention.Age)
	copyOption(d, &o.RetainBytes, &r.Retention.Bytes)
	copyOption(d, &o.Positions, &r.Positions)
}

func copyOption[T comparable](d direction, public, recorded *T) {
	var zero T
	switch {
	case d == fromRecord:
		*public = *recorded
	case *public != zero:
		*recorded = *public
	}
}

// options converts o to its metadata form and fills in the defaults.
func (o LogOptions) options() meta.Options {
	out := meta.DefaultOptions()
	if o.Replicas == 0 {
		o.Replicas = len(o.Nodes)
	}
	if o.Replicas != 0 {
		out.Qw = o.Replicas/2 + 1
	}
	o.exchange(toRecord, &out)
	out.FlushAge = max(out.FlushAge, 0) // negative: never
	return out
}

func logOptions(r meta.Options) LogOptions {
	var o LogOptions
	o.exchange(fromRecord, &r)
	o.Survive = Profile(r.Survive.String())
	o.fillDeprecated()
	if o.FlushAge == 0 {
		o.FlushAge = -1
	}
	return o
}

// LogUpdate lists the changes for [Client.UpdateLog]. A nil field leaves the option unchanged.
// Values have the same meaning as in [LogOptions], so a pointer to zero restores the default.
type LogUpdate struct {
	FlushAge    *time.Duration
	RetainAge   *time.Duration
	RetainBytes *int64
	Resize      *Resize
}

// Resize is the new shape of a log. Set either Survive or Replicas. The fields have the same
// meaning as in [LogOptions].
type Resize struct {
	Survive                      Profile
	Replicas, WriteQuorum, Zones int
}

// goal validates r. A field that agrees with the profile is allowed, so that the options of one log
// can be used to create another.
func (r Resize) goal() (placement.Goal, error) {
	p, err := protocol.ParseProfile(string(r.Survive))
	if err != nil {
		return placement.Goal{}, err
	}
	g := placement.GoalOf(p)
	g.N, g.Zones = cmp.Or(r.Replicas, g.N), cmp.Or(r.Zones, g.Zones)
	g.Qw = cmp.Or(r.WriteQuorum, g.Qw, g.N/2+1)
	return g, g.Validate()
}

// resize records a log's new goal, if the cluster can meet it, and tells the healer.
func (c *Client) resize(ctx context.Context, name string, r Resize) error {
	g, err := r.goal()
	if err != nil {
		return invalid("", name, "%v", err)
	}
	if err := c.checkPossible(ctx, g); err != nil {
		return err
	}
	if _, err := c.catalog.SetGoal(ctx, name, 0, g); err != nil {
		return err
	}
	c.callHealer(ctx, name)
	return nil
}

func (u *LogUpdate) apply(o *LogOptions) {
	if u.FlushAge != nil {
		o.FlushAge = *u.FlushAge
	}
	if u.RetainAge != nil {
		o.RetainAge = *u.RetainAge
	}
	if u.RetainBytes != nil {
		o.RetainBytes = *u.RetainBytes
	}
}

// UpdateLog changes a log's options and returns the updated metadata. It does not interrupt the
// writer.
//
// The change takes effect gradually, without a restart. The log's nodes take turns rereading the
// options, one node every ten minutes. With three replicas, all nodes therefore have the new
// options within half an hour. The writer rereads FlushAge whenever it closes a segment that has
// reached that age, but at most once every ten minutes.
//
// A resize also happens in the background, usually within a second. [LogInfo.Resizing] is nil once
// it is complete. If the cluster lacks the nodes for it, UpdateLog changes nothing and says what is
// missing. To choose the nodes yourself, use [WriterOptions.Nodes] or [Writer.Reopen]. No other
// option can change after the log is created.
//
// UpdateLog can fail with [ErrNotFound], [ErrInvalid], [ErrUnavailable] or [ErrClosed].
func (c *Client) UpdateLog(ctx context.Context, name string, u LogUpdate) (LogInfo, error) {
	const op = "update"
	if c.closed() {
		return LogInfo{}, closedError(op, name)
	}
	ctx, done := c.callContext(ctx)
	defer done()
	if u.Resize != nil {
		if err := c.resize(ctx, name, *u.Resize); err != nil {
			return LogInfo{}, c.finish(op, name, err)
		}
	}
	log, err := c.catalog.SetOptions(ctx, name, 0, func(r *meta.Options) {
		o, added := logOptions(*r), r.AddedOptions
		u.apply(&o)
		*r = o.options()
		r.AddedOptions = added // options does not convert all of them
	})
	if err != nil {
		return LogInfo{}, c.finish(op, name, err)
	}
	info, err := c.logInfo(ctx, &log.Record)
	return info, c.finish(op, name, err)
}

// refreshOptions rereads the log's options if the cached copy has expired. It runs after the writer
// has closed a segment because of its age. Logs that are idle or that fill their segments never
// close one by age, so they cause no such requests. Callers hold mu.
func (w *Writer) refreshOptions(now protocol.Time) {
	if w.machine.CutByAge() && now-w.optionsAt >= protocol.Time(w.client.optionsTTL) {
		w.optionsAt = now
		w.client.transport.Go(w.readOptions)
	}
}

func (w *Writer) readOptions() {
	ctx, cancel := context.WithTimeout(w.ctx, w.client.config.Timeout)
	defer cancel()
	log, err := w.client.catalog.Load(ctx, w.name)
	if err != nil {
		if w.ctx.Err() == nil {
			w.client.log.Repeat(slog.LevelWarn, w.name,
				"btrlog: cannot refresh the log's options; keeping the old ones",
				"log", w.name, "error", err)
		}
		return
	}
	w.mu.Lock()
	if w.err == nil && log.Record.ID == w.id {
		w.machine.SetFlushAge(log.Record.Settings().FlushAgeMS)
	}
	w.advanceAndUnlock()
}
