// Package collect garbage-collects the archive (A5). First, retention raises the trim point in a
// log's metadata. Then the collector deletes the objects below that point. If the objects were
// deleted first, a reader could report trimmed records as lost. The collector also removes all
// objects of deleted logs.
//
// Any process may collect any log at any time. Concurrent collection is harmless, because trim
// points only rise and deletion is idempotent. So there is no leader. The nodes of a log take turns
// on a fixed schedule, and a node that is down simply misses its turns.
//
// A stalled flusher may recreate a deleted object (A4). Readers never see the records in it, and a
// later round deletes the object again.
//
// Nodes schedule rounds by the wall clock, and the simulator uses its simulated clock.
package collect

import (
	"context"
	"errors"
	"maps"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	defaultThorough = 61
	defaultOrphans  = 128
	// maxUnavailable logs in a row must fail before a round takes the store for unreachable. One
	// object that always stalls, or that a policy locks, must not keep the later logs uncollected.
	maxUnavailable = 3
)

// all is the value used as the trim point of a deleted log. It is above every record.
const all = protocol.MaxLSN + 1

// Config configures a Collector. All function fields are required.
type Config struct {
	Incarnation protocol.Incarnation // determines which rounds are this node's turn
	Catalog     *meta.Catalog
	Archive     *archive.Archive
	// Elapsed is the monotonic clock of this process. Retention by age depends only on this clock;
	// see the ages type.
	Elapsed func() time.Duration
	// Settled is how old an object must be before the objects that it replaces are deleted. This
	// period must exceed the lag of the store's listings.
	Settled time.Duration
	// Notes persists what this node knows about the age of archived records.
	Notes *meta.Notes
	// Bound limits the time spent on one log in one round. The next round continues the work.
	Bound func(context.Context) (context.Context, context.CancelFunc)
	// Forget tells a shard to drop its state for a log. Either the log does not exist, or it has
	// been deleted and its objects have been collected.
	Forget func(Known)
	// Deleted tells a shard to drop a deleted log. A shard that missed the deletion would otherwise
	// keep archiving and storing the log's records forever.
	Deleted func(Known)
	// Leave tells a shard that the log's installed ensemble does not include this node.
	Leave func(k Known, installed *protocol.Activate)
	// FlushAge is called when the flush age in a log's metadata differs from the shard's value.
	FlushAge func(k Known, ms uint32)
	// Failed is called for each error. A later round retries the work.
	Failed func(protocol.LogID, error)
	// Thorough is the interval, in rounds, at which a log's objects are listed even if its trim
	// point has not moved. These listings find duplicates, as well as objects left by stalled
	// flushers. Use a prime, so that the work rotates among the log's nodes. Default 61.
	Thorough uint64
	// Orphans is the number of rounds between listings of all archived logs. These listings find
	// deleted logs that every node has forgotten. Default 128.
	Orphans uint64
	// Rules enables deliberate bugs. Only the simulator sets it.
	Rules Rules
}

// Rules holds switches for deliberate bugs. Each switch breaks one rule. Production uses the zero
// value; see protocol.Rules.
type Rules struct {
	// DeleteFirst breaks A4: objects are deleted before the new trim point is recorded.
	DeleteFirst bool
	// TrustWallClocks breaks A5: retention by age trusts the store's clock.
	TrustWallClocks bool
	// NeverAgain breaks A4: objects recreated by a stalled flusher are never collected.
	NeverAgain bool
}

// Known is one shard's view of a log.
type Known struct {
	Shard    int
	ID       protocol.LogID
	Name     string
	Peers    []protocol.Incarnation
	Promised protocol.Epoch
	// Activated is the epoch whose ensemble is Peers.
	Activated protocol.Epoch
	// Unarchived is the size in bytes of the shard's unarchived records.
	Unarchived uint64
	// Archived is the LSN up to which the shard knows the log to be archived.
	Archived protocol.LSN
	// FlushAgeMS is the log's flush age, as the shard knows it.
	FlushAgeMS uint32
	Deleted    bool
	// Blank means that the shard has only a promise for the log. Either the log has no archived
	// records, or it does not exist.
	Blank bool
	// Left means that the log has moved to other nodes, and the shard has dropped its copies.
	Left bool
}

// Collector runs the garbage collection rounds of one process. Only its Counts and Review methods
// are safe for concurrent use.
type Collector struct {
	cfg  Config
	done map[protocol.LogID]protocol.LSN // trim point up to which a log was collected
	// listed holds the LSN through which each log was archived at its last full listing.
	listed map[protocol.LogID]protocol.LSN
	// due holds the logs that need a thorough pass at this node's next turn. A log stays due until
	// a pass succeeds and leaves no duplicate for later. Deleting a duplicate takes two passes by
	// the same process (AD2), and one node's scheduled passes can be more than a day apart.
	due map[protocol.LogID]bool
	// blank holds the promised epoch of each log that was Blank in the last round.
	blank map[protocol.LogID]protocol.Epoch
	clock time.Time // the object store's time in this round; zero until read
	ages  ages      // nil: not read yet
	// holds has the time at which this process first saw each stamp of a hold.
	holds map[protocol.LogID]map[string]time.Duration
	round uint64
	trims map[protocol.LogID]trimPoint // cached for merging
	scrub string                       // where the next search for dead packs begins
	// unavailable counts the logs that have just failed for lack of the store, in a row.
	unavailable int

	rounds, deleted, expired, failed, forgotten atomic.Uint64
}

// Counts holds a Collector's totals since the process started.
type Counts struct {
	Rounds    uint64
	Deleted   uint64 // objects
	Expired   uint64 // trim points that retention moved
	Failed    uint64 // logs that a round could not finish
	Forgotten uint64 // logs that do not exist, or are deleted and collected
}

// New returns a Collector with the given configuration.
func New(cfg Config) *Collector {
	if cfg.Thorough == 0 {
		cfg.Thorough = defaultThorough
	}
	if cfg.Orphans == 0 {
		cfg.Orphans = defaultOrphans
	}
	return &Collector{
		cfg:    cfg,
		done:   make(map[protocol.LogID]protocol.LSN),
		listed: make(map[protocol.LogID]protocol.LSN),
		due:    make(map[protocol.LogID]bool),
		holds:  make(map[protocol.LogID]map[string]time.Duration),
		trims:  make(map[protocol.LogID]trimPoint),
	}
}

// Counts returns the current totals.
func (c *Collector) Counts() Counts {
	return Counts{c.rounds.Load(), c.deleted.Load(), c.expired.Load(), c.failed.Load(), c.forgotten.Load()}
}

// Round runs one round of garbage collection over the given logs. It collects a log only when it is
// this node's turn. It also forgets logs that do not exist. Occasionally it scans the archive for
// deleted logs that every node has forgotten (see Config.Orphans).
//
// Round ends early with an error if ctx ends or the store is unreachable. It reports other errors
// to Config.Failed, and the next round tries again.
func (c *Collector) Round(ctx context.Context, round uint64, logs []Known) error {
	c.schedule(round, logs)
	c.clock, c.round = time.Time{}, round
	for log, k := range c.trims {
		if round-k.round >= trimMemory {
			delete(c.trims, log)
		}
	}
	seen := make(map[protocol.LogID]bool)
	before := c.blank
	c.blank = make(map[protocol.LogID]protocol.Epoch)
	for _, l := range logs {
		if l.Left {
			// The log's nodes collect it. This node only needs to learn of a deletion some day.
			if (round+uint64(l.ID))%c.cfg.Orphans == 0 {
				if err := c.Note(ctx, l.ID, c.log(ctx, l, false)); err != nil {
					return err
				}
			}
			continue
		}
		// Do not mark a blank log as seen. The shard's promise may be the last trace of a deleted
		// log, whose objects must be collected as orphans.
		if l.Blank {
			c.blank[l.ID] = l.Promised
			if before[l.ID] == l.Promised {
				if err := c.Note(ctx, l.ID, c.forget(ctx, l)); err != nil {
					return err
				}
			}
			continue
		}
		seen[l.ID] = true
		if !c.turn(l, round) {
			continue
		}
		if err := c.Note(ctx, l.ID, c.log(ctx, l, c.due[l.ID])); err != nil {
			return err
		}
		if l.Deleted && c.done[l.ID] == all {
			// Objects that a stalled flusher recreates later are collected as orphans.
			delete(seen, l.ID)
			c.drop(l)
		}
	}
	for id := range c.done {
		if !seen[id] {
			delete(c.done, id)
		}
	}
	for id := range c.listed {
		if !seen[id] {
			delete(c.listed, id)
		}
	}
	for id := range c.due {
		if !seen[id] {
			delete(c.due, id)
		}
	}
	maps.DeleteFunc(c.holds, func(id protocol.LogID, _ map[string]time.Duration) bool { return !seen[id] })
	for id := range c.ages {
		if !seen[id] {
			delete(c.ages, id)
		}
	}
	if round%c.cfg.Orphans == uint64(c.cfg.Incarnation)%c.cfg.Orphans {
		for id, err := range c.cfg.Archive.LogIDs(ctx, 1) {
			if err == nil && !seen[id] {
				err = c.log(ctx, Known{ID: id, Deleted: true}, true)
			}
			if err := c.Note(ctx, id, err); err != nil {
				return err
			}
		}
	}
	c.rounds.Add(1)
	return nil
}

// schedule marks the logs on which this node must make a thorough pass in this round. It includes
// passes that were due in rounds that the node has just skipped. A node skips rounds when a round
// takes longer than the interval.
func (c *Collector) schedule(round uint64, logs []Known) {
	skipped := uint64(0)
	if c.round != 0 && round > c.round {
		skipped = round - c.round - 1
	}
	for _, l := range logs {
		if ago := (round + uint64(l.ID)) % c.cfg.Thorough; ago <= skipped && c.turn(l, round-ago) {
			c.due[l.ID] = true
		}
	}
}

// forget makes a shard drop the state of a log that does not exist. Otherwise a bogus open or a
// failed log creation would occupy space forever. The promise is at least one round old at this
// point.
func (c *Collector) forget(ctx context.Context, l Known) error {
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	log, err := c.cfg.Catalog.LoadByID(ctx, l.ID)
	switch {
	case err == nil:
		return c.leave(ctx, l, &log.Record)
	case errors.Is(err, meta.ErrDeleted):
		return nil // the log did exist
	case !errors.Is(err, meta.ErrNotFound):
		return err
	}
	c.drop(l)
	return nil
}

func (c *Collector) drop(l Known) {
	c.forgotten.Add(1)
	c.cfg.Forget(l)
}

// turn reports whether this node collects the log in this round. A node outside the log's ensemble
// collects it in every round.
func (c *Collector) turn(l Known, round uint64) bool {
	for i, p := range l.Peers {
		if p == c.cfg.Incarnation {
			return (round+uint64(l.ID))%uint64(len(l.Peers)) == uint64(i)
		}
	}
	return true
}

// log collects one log. It loads the metadata, raises the trim point if retention allows, and
// deletes the objects below that point. A thorough pass also finds duplicates and recreated
// objects. l.Name and l.Deleted are only hints, so nothing is deleted unless the metadata confirms
// it.
func (c *Collector) log(ctx context.Context, l Known, thorough bool) error {
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	thorough = thorough && !protocol.Mutated(c.cfg.Rules.NeverAgain)
	id := l.ID
	if c.done[id] == all && l.Deleted && !thorough { // a deleted log never comes back
		return nil
	}
	log, err := c.load(ctx, l)
	switch {
	case errors.Is(err, meta.ErrDeleted):
		if !l.Deleted {
			c.cfg.Deleted(l)
		}
		c.learned(id, all)
		_, err := c.below(ctx, id, all, time.Time{})
		return err
	case errors.Is(err, meta.ErrNotFound):
		return nil // its creation may be in progress
	case err != nil:
		return err
	}
	rec := log.Record
	if err := c.leave(ctx, l, &rec); err != nil || l.Left {
		return err
	}
	if age := rec.Settings().FlushAgeMS; age != l.FlushAgeMS && !l.Deleted {
		c.cfg.FlushAge(l, age)
	}
	if err := c.expireHolds(ctx, &rec); err != nil {
		return err
	}
	if rec.Options.Retention != (meta.Retention{}) {
		want, err := c.retention(ctx, &rec)
		if err != nil {
			return err
		}
		point, err := c.cfg.Archive.Expired(ctx, id, rec.TrimBefore, want)
		if err != nil {
			return err
		}
		if point = min(point, rec.HeldFrom()); point > rec.TrimBefore {
			if protocol.Mutated(c.cfg.Rules.DeleteFirst) {
				if _, err := c.below(ctx, id, point, time.Time{}); err != nil {
					return err
				}
			}
			// Record the trim point before deleting. Otherwise a reader could report trimmed
			// records as lost.
			moved, err := c.trim(ctx, &rec, point)
			if err != nil {
				return err
			}
			c.expired.Add(1)
			rec = moved.Record
		}
	}
	c.learned(id, rec.TrimBefore)
	switch {
	case thorough && (rec.TrimBefore > 1 || c.listed[id] != l.Archived):
	case c.done[id] >= rec.TrimBefore || rec.TrimBefore <= 1:
		delete(c.due, id)
		return nil
	}
	old := time.Time{}
	if thorough {
		now, err := c.storeTime(ctx)
		if err != nil {
			return err
		}
		old = now.Add(-c.cfg.Settled)
	}
	later, err := c.below(ctx, id, rec.TrimBefore, old)
	switch {
	case later:
		c.due[id] = true
	case err == nil && thorough:
		c.listed[id] = l.Archived
		delete(c.due, id)
	}
	return err
}

// retention returns which records the log's settings allow to be deleted now.
func (c *Collector) retention(ctx context.Context, rec *meta.LogRecord) (archive.Retention, error) {
	r := rec.Options.Retention
	want := archive.Retention{Bytes: r.Bytes, Lost: rec.LostRanges()}
	if r.Age <= 0 {
		return want, nil
	}
	now, err := c.storeTime(ctx)
	if err != nil || now.IsZero() {
		return want, err
	}
	want.Now, want.Before = now, now.Add(-r.Age)
	want.Aged = func(archived protocol.LSN) protocol.LSN {
		if protocol.Mutated(c.cfg.Rules.TrustWallClocks) {
			return archived
		}
		return c.ages.saw(rec.ID, archived, r.Age, c.cfg.Elapsed())
	}
	return want, nil
}

// below deletes the archived objects that a log no longer needs (see archive.Trim).
func (c *Collector) below(
	ctx context.Context, id protocol.LogID, below protocol.LSN, old time.Time,
) (later bool, err error) {
	deleted, later, err := c.cfg.Archive.Trim(ctx, id, below, old)
	c.deleted.Add(uint64(deleted))
	if err == nil {
		c.done[id] = below
	}
	return later, err
}

// Note counts and reports a log's error. Use id 0 for errors that concern no single log. If Note
// returns an error, the round must end.
func (c *Collector) Note(ctx context.Context, id protocol.LogID, err error) error {
	if err == nil || ctx.Err() != nil {
		c.unavailable = 0
		return ctx.Err()
	}
	c.failed.Add(1)
	c.cfg.Failed(id, err)
	if !errors.Is(err, archive.ErrUnavailable) && !errors.Is(err, meta.ErrUnavailable) {
		return nil
	}
	c.unavailable++
	if id != 0 && c.unavailable < maxUnavailable {
		return nil
	}
	return err
}

// ListArchived lists a log's archived objects above the given LSN.
//
// Trimmed ranges (P3) and ranges declared lost (P5) need no object, so ListArchived returns a
// placeholder for each. A placeholder carries the epoch from the log's metadata. If a node has
// missed that epoch, the placeholder therefore cannot raise the node's watermark.
//
// Nodes normally learn of lost ranges during activation, but all the nodes that took part in the
// activation may have been replaced since. Without placeholders, the new nodes could never get past
// a lost range, and no open could finish without declaring another loss.
func ListArchived(
	ctx context.Context, a *archive.Archive, c *meta.Catalog, log protocol.LogID, after protocol.LSN,
) ([]protocol.ArchivedObject, error) {
	objects, err := a.ListGenuine(ctx, log, after)
	if err != nil && !errors.Is(err, archive.ErrTooNew) { // a node keeps what it cannot find
		return nil, err
	}
	l, err := c.LoadByID(ctx, log)
	switch {
	case errors.Is(err, meta.ErrDeleted) || errors.Is(err, meta.ErrNotFound):
		return objects, nil
	case err != nil:
		return nil, err
	}
	none := func(first, last protocol.LSN) {
		if last > after {
			objects = append(objects,
				protocol.ArchivedObject{Label: l.Record.Epoch, First: first, Last: last, CLSN: last})
		}
	}
	none(1, l.Record.TrimBefore-1)
	for _, r := range l.Record.Lost {
		none(r.From, r.To)
	}
	return objects, nil
}

// trim moves a log's trim point. In a log with positions, it saves the last trimmed position.
func (c *Collector) trim(ctx context.Context, rec *meta.LogRecord, point protocol.LSN) (meta.Log, error) {
	var mark protocol.Mark
	if x := rec.LostRanges().Surviving(point - 1); rec.Options.Positions && x >= rec.TrimBefore {
		last, err := c.cfg.Archive.Reader(rec.ID).Read(ctx, x, archive.Watermark{}, nil)
		switch {
		case err == nil:
			mark.LSN = point - 1
			mark.Position, _ = protocol.SplitPosition(last.Data)
		case !archive.Lost(err): // damage must not stop retention forever
			return meta.Log{}, err
		}
	}
	return c.cfg.Catalog.TrimMarked(ctx, rec.Name, rec.ID, point, mark)
}
