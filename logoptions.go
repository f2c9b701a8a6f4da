package btrlog

import (
	"context"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// direction says which way options are copied.
type direction bool

const (
	toRecord   direction = true
	fromRecord direction = false
)

// exchange copies each option between LogOptions and the options of the log's record. This is the
// one place that knows both. On the way to the record, zero fields leave what is there.
func (o *LogOptions) exchange(d direction, r *meta.Options) {
	either(d, &o.Replicas, &r.N)
	either(d, &o.WriteQuorum, &r.Qw)
	either(d, &o.Zones, &r.Zones)
	either(d, &o.SegmentBytes, &r.SegmentBytes)
	either(d, &o.Window, &r.Window)
	either(d, (*meta.Durability)(&o.Durability), &r.Durability)
	either(d, &o.FlushAge, &r.FlushAge)
	either(d, &o.RetainAge, &r.Retention.Age)
	either(d, &o.RetainBytes, &r.Retention.Bytes)
}

func either[T comparable](d direction, public, recorded *T) {
	var zero T
	switch {
	case d == fromRecord:
		*public = *recorded
	case *public != zero:
		*recorded = *public
	}
}

// options converts to the record's form; zero fields take the default.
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
	if o.FlushAge == 0 {
		o.FlushAge = -1
	}
	return o
}

// LogUpdate says what UpdateLog changes. A field that is nil stays as it is. The values mean what
// they mean in LogOptions, so zero is the default.
type LogUpdate struct {
	FlushAge    *time.Duration
	RetainAge   *time.Duration
	RetainBytes *int64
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

// UpdateLog changes options of a log, and returns the log with its new options. Its writer goes on.
//
// The change takes effect without a restart. Every ten minutes one node of the log reads the new
// options, each in its turn: after half an hour all nodes of a log with three replicas have them. A
// writer that still cuts segments at the old flush age reads the new one with its first such cut
// after ten minutes.
//
// To change the nodes or the write quorum, open the log with WriterOptions.Nodes, or use
// Writer.Reopen. The other options are fixed when a log is created.
//
// Errors: ErrNotFound; ErrInvalid; ErrUnavailable; ErrClosed.
func (c *Client) UpdateLog(ctx context.Context, name string, u LogUpdate) (LogInfo, error) {
	const op = "update log"
	if c.closed() {
		return LogInfo{}, closedError(op, name)
	}
	ctx, done := c.call(ctx)
	defer done()
	log, err := c.cat.SetOptions(ctx, name, 0, func(r *meta.Options) {
		o := logOptions(*r)
		u.apply(&o)
		*r = o.options()
	})
	if err != nil {
		return LogInfo{}, c.finish(op, name, err)
	}
	info, err := c.logInfo(ctx, &log.Record)
	return info, c.finish(op, name, err)
}

// refreshOptions reads the log's options again when the writer has cut a segment by age and they may
// be old. A log that is idle, or that fills its segments, costs no request: its writer does not use
// the flush age. Callers hold mu.
func (w *Writer) refreshOptions(now protocol.Time) {
	if w.m.CutByAge() && now-w.optionsAt >= protocol.Time(w.c.optionsFor) {
		w.optionsAt = now
		w.c.transport.Go(w.readOptions)
	}
}

func (w *Writer) readOptions() {
	ctx, cancel := context.WithTimeout(w.ctx, w.c.cfg.Timeout)
	defer cancel()
	log, err := w.c.cat.Load(ctx, w.name)
	if err != nil {
		if w.ctx.Err() == nil {
			w.c.log.Repeat(slog.LevelWarn, w.name, "btrlog: cannot read the log's options again; the writer keeps those that it has",
				"log", w.name, "error", err)
		}
		return
	}
	w.mu.Lock()
	if w.err == nil && log.Record.ID == w.id {
		w.m.SetFlushAge(log.Record.Settings().FlushAgeMS)
	}
	w.advanceAndUnlock()
}
