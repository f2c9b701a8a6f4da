// Package export delivers a log's records to a [Sink], in order, from the LSN that the sink
// reports. A sink that stores that LSN atomically with its output gets each record once, across
// crashes and takeovers. The exporter itself stores nothing.
package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// Sink takes the records of one log. An exporter makes one call at a time. After an error that is
// an outage of BtrLog or of an object store, or wraps [ErrRetry], it begins again with Resume. Any
// other error ends it.
type Sink interface {
	// Resume returns the first LSN that the sink lacks. An empty sink returns log.TrimBefore. It
	// should refuse a log whose ID is not that of its earlier records.
	Resume(ctx context.Context, log btrlog.LogInfo) (btrlog.LSN, error)
	// Write makes a batch durable, so that Resume would return at least b.Last + 1. If several
	// exporters may run, it must fail with ErrRetry unless the sink ends just before b.First. It
	// must not keep the records.
	Write(ctx context.Context, b Batch) error
}

// Releaser is a [Sink] that keeps buffers from one Write to the next. A sink that wraps another
// should pass the call on.
type Releaser interface {
	// Release frees the buffers, because the log is idle or its turn in a [Budget] is over. Write
	// may follow without a Resume. Release never runs during another call of the sink.
	Release()
}

// release frees a sink's buffers, if it has any.
func release(sink Sink) {
	if r, ok := sink.(Releaser); ok {
		r.Release()
	}
}

// Batch covers the LSNs from First to Last. Behind a filter, it may lack some or all of their
// records.
type Batch struct {
	First, Last btrlog.LSN
	Records     []btrlog.Record
	// Lost means that an operator has given these LSNs up, so the batch has no records. A sink gets
	// such a batch only with [Options.CrossGaps].
	Lost bool
}

// ErrRetry asks the exporter to resume, for example because another one has written to the sink.
var ErrRetry = errors.New("the sink must resume")

// Options configures [Run].
type Options struct {
	// Follow waits for more at the end of the log, and outlasts outages.
	Follow bool
	// Stored delivers the records of an encrypted log as they are stored, without any key.
	Stored bool
	// A batch is written when it has BatchBytes, or when its first record has waited for BatchAge.
	// The defaults are 16 MiB and 10 seconds. Two batches are in memory.
	BatchBytes int
	BatchAge   time.Duration
	// Budget, if not nil, limits the memory of all exports that share it. A batch may then be late,
	// by its wait for a turn. Without one, each export has its own batches and read-ahead.
	Budget *Budget
	// Hold, if it has a name, is kept at the first record that the sink lacks. It stays when Run
	// returns, unless the export cannot even begin. Without one, a trim that overtakes the exporter
	// ends it with [btrlog.ErrTrimmed]. Only progress, the end of the log, a wait for its turn or a
	// change of its times renews it; a restart does not.
	Hold btrlog.Hold
	// CrossGaps goes on behind a range that an operator has given up, and warns of it. The sink
	// gets the range as a batch that is Lost. Otherwise the export ends with [btrlog.ErrDataLoss].
	CrossGaps bool
	// Written, if not nil, is called after each batch.
	Written func(Batch)
	// Logger receives outages. Nil means slog.Default().
	Logger *slog.Logger
}

// sinkPatience limits each call of a sink.
const sinkPatience = 10 * time.Minute

// maxResumes is how often an export without Follow begins again without progress, before it fails.
const maxResumes = 4

// Durable returns [btrlog.ErrInvalid] for a log that must not be exported. After a power failure, a
// log in memory may have other records at LSNs that a sink has taken.
func Durable(log btrlog.LogInfo) error {
	if log.Options.Durability == btrlog.Disk {
		return nil
	}
	return fmt.Errorf("%w: log %s is kept in memory, so a power failure could change records that were "+
		"exported or signed; use a log with disk durability", btrlog.ErrInvalid, log.Name)
}

// Run exports a log up to its present end or, with Follow, until ctx ends. It never skips a record
// that the log has.
func Run(ctx context.Context, client *btrlog.Client, log string, sink Sink, o Options) error {
	ctx = retry.HideCause(ctx)
	o.BatchBytes = cmp.Or(o.BatchBytes, 16<<20)
	o.BatchAge = cmp.Or(o.BatchAge, 10*time.Second)
	if o.BatchBytes < 0 || o.BatchAge < 0 || o.Hold.Expiry != 0 && o.Hold.Expiry < 4*o.BatchAge {
		return fmt.Errorf("%w: a batch needs positive limits, and a hold must outlast four batch ages",
			btrlog.ErrInvalid)
	}
	if o.Follow { // it waits for what a copy lacks
		client = client.AcceptingLag()
	}
	reader, err := client.OpenReader(ctx, log)
	if err != nil {
		return err
	}
	// A missing key must show before the sink and the hold are prepared for records that never
	// come.
	if _, err := reader.EncryptObject("the export", nil); err != nil && !o.Stored {
		return err
	}
	o.Logger = cmp.Or(o.Logger, slog.Default())
	e := &exporter{Options: o, client: client, reader: reader, sink: sink}
	pauses := retry.Backoff{First: 100 * time.Millisecond, Longest: 12800 * time.Millisecond}
	for failures := 0; ; failures++ {
		before := e.next
		err = e.run(ctx)
		if e.next > before {
			failures = 0
			pauses.Reset()
		}
		// An export that has begun has the right destination, so it outlasts a policy or a quota.
		refused := e.next != 0 && objstore.MayBeLifted(err)
		switch {
		case err == nil || ctx.Err() != nil:
			return err
		case !passes(err) && !refused:
			return errors.Join(err, e.undoHold(ctx))
		case !o.Follow && failures == maxResumes:
			return err
		}
		o.Logger.Warn("the export will resume", "log", log, "error", err)
		_ = retry.Sleep(ctx, pauses.Next()) // if ctx has ended, the next attempt fails at once
	}
}

// passes reports whether an error of the log or of the sink may be gone at the next attempt.
func passes(err error) bool {
	if _, ofLog := errors.AsType[*btrlog.Error](err); ofLog {
		return own.Passes(err)
	}
	return errors.Is(err, ErrRetry) || errors.Is(err, objstore.ErrUnknown) || objstore.Retryable(err)
}

// exporter is the state of one call of Run, and only that call's goroutine uses it.
type exporter struct {
	Options
	client  *btrlog.Client
	reader  *btrlog.Reader
	sink    Sink
	next    btrlog.LSN // the first that the sink lacks, or 0 until the sink has said
	renewed time.Time  // when this exporter last set the hold
	began   bool       // the hold was there once; if it expires, only progress sets it again
	resumed bool       // the sink has accepted the log, which still had its next record
	// replaced is the hold that this exporter has replaced before it asked the sink. It has no name
	// if the log had none, and is nil if the exporter has changed nothing.
	replaced *btrlog.Hold
}

// info returns the log's metadata. It fails if the name now belongs to another log.
func (e *exporter) info(ctx context.Context) (btrlog.LogInfo, error) {
	info, err := e.client.Info(ctx, e.reader.Name())
	if err == nil && info.ID != e.reader.ID() {
		err = fmt.Errorf("%w: log %s was deleted", btrlog.ErrNotFound, info.Name)
	}
	return info, cmp.Or(err, Durable(info))
}

// heldFrom returns where the log has the wanted hold, or 0.
func (e *exporter) heldFrom(info btrlog.LogInfo) btrlog.LSN {
	i := slices.IndexFunc(info.Holds, func(h btrlog.Hold) bool {
		return h.Name == e.Hold.Name && // its times are stored in milliseconds
			max((h.Expiry-e.Hold.Expiry).Abs(), (h.StuckAfter-e.Hold.StuckAfter).Abs()) < time.Millisecond
	})
	if i < 0 {
		return 0
	}
	return info.Holds[i].From
}

// resume sets e.next, and returns the end of the log.
func (e *exporter) resume(ctx context.Context) (btrlog.LSN, error) {
	info, err := e.info(ctx)
	// The hold first. Otherwise a new sink could choose a beginning that a trim is about to pass.
	if err == nil && !e.began && e.Hold.Name != "" && e.heldFrom(info) == 0 {
		if e.replaced == nil {
			e.replaced = new(btrlog.Hold)
			if i := slices.IndexFunc(info.Holds, func(h btrlog.Hold) bool { return h.Name == e.Hold.Name }); i >= 0 {
				*e.replaced = info.Holds[i]
			}
		}
		if err = e.hold(ctx); err == nil {
			info, err = e.info(ctx)
		}
	}
	if err != nil {
		return 0, err
	}
	e.began = true
	next, err := e.resumeSink(ctx, info)
	if err != nil {
		return 0, err
	}
	tail, err := e.reader.Tail(ctx)
	switch {
	case err != nil:
		return 0, err
	case next == 0 || next > tail+1:
		return 0, fmt.Errorf("the sink continues at LSN %d, but log %s ends at %d", next, info.Name, tail)
	case next == e.next || next == e.heldFrom(info) && next <= tail:
		e.next = next
		return tail, nil // a sink that keeps failing must leave its hold stuck
	}
	e.next = next
	return tail, e.hold(ctx)
}

// resumeSink counts against the budget, because a sink may read its last batch to find its end.
func (e *exporter) resumeSink(ctx context.Context, info btrlog.LogInfo) (btrlog.LSN, error) {
	if e.Budget != nil {
		c := e.Budget.ask(sinkBytes(e.BatchBytes), toResume)
		defer c.end()
		select {
		case <-c.granted:
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		}
		defer release(e.sink)
	}
	ctx, cancel := context.WithTimeout(ctx, sinkPatience)
	defer cancel()
	return e.sink.Resume(ctx, info)
}

// hold sets or renews the hold at e.next, if the options ask for one.
func (e *exporter) hold(ctx context.Context) error {
	if e.Hold.Name == "" {
		return nil
	}
	e.Hold.From = e.next
	e.Hold.Log = e.reader.ID()
	err := e.client.SetHold(ctx, e.reader.Name(), e.Hold)
	if err == nil {
		e.renewed = time.Now()
	}
	return err
}

// undoHold takes back the hold of an export that cannot begin. Nobody would ever move that hold, so
// it would keep the whole log.
func (e *exporter) undoHold(ctx context.Context) error {
	switch {
	case e.replaced == nil || e.resumed || !e.began:
		return nil
	case e.replaced.Name == "":
		return e.client.ReleaseHold(ctx, e.reader.Name(), e.Hold)
	}
	e.replaced.Log = e.reader.ID()
	return e.client.SetHold(ctx, e.reader.Name(), *e.replaced)
}

// holdIsDue spares the log's metadata, which some stores let change only once a second.
func (e *exporter) holdIsDue() bool {
	every := min(cmp.Or(e.Hold.Expiry, time.Hour), cmp.Or(e.Hold.StuckAfter, time.Hour)) / 4
	if e.Hold.From != e.next {
		every = min(every, 10*time.Second)
	}
	return time.Since(e.renewed) >= every
}

// run is one attempt: it asks the sink where to continue, and delivers batches from there.
func (e *exporter) run(ctx context.Context) error {
	tail, err := e.resume(ctx)
	if err != nil {
		return err
	}
	e.resumed = true
	err = e.deliver(ctx, tail)
	// Another exporter may have moved the sink and the hold. To ask the sink during the delivery
	// would be to wait for the budget with a claim on it.
	if errors.Is(err, btrlog.ErrTrimmed) {
		before := e.next
		if _, err := e.resume(ctx); err == nil && e.next > before {
			return ErrRetry
		}
	}
	if err != nil {
		return err
	}
	return e.hold(ctx)
}

// deliver writes the batches from e.next on. It has nothing of the budget when it returns.
func (e *exporter) deliver(ctx context.Context, tail btrlog.LSN) error {
	for b, err := range e.batches(ctx, e.next, tail) {
		if err == nil && (len(b.Records) > 0 || b.Lost) {
			err = e.write(ctx, b)
		}
		// The hold follows the sink. If it went ahead, a trim could take records that the sink
		// lacks.
		if err == nil && e.holdIsDue() {
			err = e.hold(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// write advances e.next only when the sink has made the batch durable.
func (e *exporter) write(ctx context.Context, b Batch) error {
	ctx, cancel := objstore.WithStallTimeout(ctx, sinkPatience)
	defer cancel()
	if err := e.sink.Write(ctx, b); err != nil {
		return err
	}
	e.next = b.Last + 1
	if b.Lost {
		e.Logger.Warn("going on behind records that an operator has given up", "log", e.reader.Name(),
			"from", uint64(b.First), "to", uint64(b.Last))
	}
	if e.Written != nil {
		e.Written(b)
	}
	return nil
}
