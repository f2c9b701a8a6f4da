// Package collect removes what the archive need not keep (A5): retention moves a log's trim point in its record, then objects below
// the trim point, and all objects of deleted logs, are deleted. In that order: reversed, a reader between the two would call
// trimmed records lost.
//
// Any process may collect any log at any time, and two at once do no harm: a trim point only rises, and to delete what is gone is
// no error. So nobody is elected; the nodes of a log take turns by the clock, and one that is down only makes its turns fall
// out. A stalled flusher may create an object again after its deletion (A4); it holds nothing that any reader would be shown,
// and a later round deletes it.
//
// Nodes drive it by the wall clock, the simulator by its own.
package collect

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	defaultThorough = 61
	defaultOrphans  = 128
)

// all is a trim point above every record: that of a deleted log.
const all = protocol.MaxLSN + 1

// Config of a Collector. The functions are required.
type Config struct {
	Incarnation protocol.Incarnation // whose turns these are
	Catalog     *meta.Catalog
	Archive     *archive.Archive
	// Elapsed is the monotonic clock of this process. Retention by age depends on it alone; see
	// ages.
	Elapsed func() time.Duration
	// Settled is how long the store must have had an object before another one is deleted because of it. No listing may lag by as
	// much.
	Settled time.Duration
	// Notes stores the ages that this node knows.
	Notes *meta.Notes
	// Bound bounds the work on one log in one round; the next round goes on.
	Bound func(context.Context) (context.Context, context.CancelFunc)
	// Forget drops the state of a log that does not exist, or that is deleted and collected.
	Forget func(Known)
	// Deleted drops what a shard holds of a log that is deleted. It may not have heard of that, and would archive what it holds, and hold
	// it, for ever.
	Deleted func(Known)
	// FlushAge tells a shard the flush age that the log's record has, if the shard knows another.
	FlushAge func(k Known, ms uint32)
	// Failed is told what could not be finished, and will be tried again.
	Failed func(protocol.LogID, error)
	// Thorough is how many rounds apart a log is listed although its trim point has not moved: for what stalled
	// flushers left, and for records that were archived twice. It should
	// be a prime, so that it is the turn of each of the log's nodes; zero is 61.
	Thorough uint64
	// Orphans is how many rounds apart a node lists all logs of the archive, for those of deleted logs that no node knows any
	// more; zero is 128.
	Orphans uint64
	// Rules are broken by the simulator alone.
	Rules Rules
}

// Rules are switches that break a rule each; the zero value is the product (see protocol.Rules).
type Rules struct {
	// DeleteFirst breaks A4: objects go before the trim point that retention asks for is on record.
	DeleteFirst bool
	// TrustWallClocks breaks A5: retention by age trusts the store's clock.
	TrustWallClocks bool
	// NeverAgain breaks A4: what a stalled creator brings back after its deletion is never looked for.
	NeverAgain bool
}

// Known is a log as one shard of the node knows it.
type Known struct {
	Shard    int
	ID       protocol.LogID
	Name     string
	Peers    []protocol.Incarnation
	Promised protocol.Epoch
	// Archived is the LSN up to which the shard knows the log to be archived.
	Archived protocol.LSN
	// FlushAgeMS is the log's flush age, as the shard knows it.
	FlushAgeMS uint32
	Deleted    bool
	// Blank: promised, and nothing else. It has nothing in the archive, or there is no log at all.
	Blank bool
}

// Collector does the rounds of one process. Round is for one goroutine; Counts may be called at any time.
type Collector struct {
	cfg  Config
	done map[protocol.LogID]protocol.LSN // trim point up to which a log was collected
	// listed is how far a log was archived when all of it was listed last.
	listed map[protocol.LogID]protocol.LSN
	// blank are the logs that the last round saw promised and without anything, with their promise.
	blank map[protocol.LogID]protocol.Epoch
	clock time.Time // of the object store, as of this round; zero: not asked yet
	ages  ages      // nil: not read yet
	round uint64
	trims map[protocol.LogID]trimPoint // that merging believes
	scrub string                       // where the next look for dead packs begins

	rounds, deleted, expired, failed, forgotten atomic.Uint64
}

// Counts are since the start of the process.
type Counts struct {
	Rounds    uint64
	Deleted   uint64 // objects
	Expired   uint64 // trim points that retention moved
	Failed    uint64 // logs that a round could not finish
	Forgotten uint64 // logs that do not exist, or are deleted and collected
}

// New returns a Collector that has done nothing yet.
func New(cfg Config) *Collector {
	if cfg.Thorough == 0 {
		cfg.Thorough = defaultThorough
	}
	if cfg.Orphans == 0 {
		cfg.Orphans = defaultOrphans
	}
	return &Collector{cfg: cfg, done: make(map[protocol.LogID]protocol.LSN), listed: make(map[protocol.LogID]protocol.LSN), trims: make(map[protocol.LogID]trimPoint)}
}

// Counts returns what was done so far.
func (c *Collector) Counts() Counts {
	return Counts{c.rounds.Load(), c.deleted.Load(), c.expired.Load(), c.failed.Load(), c.forgotten.Load()}
}

// Round does one round over the logs that the node's shards know. It returns an error if it ended early: the node stops, or the store
// does not answer anyway. What else fails is told to Failed, and the next round tries again.
func (c *Collector) Round(ctx context.Context, round uint64, logs []Known) error {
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
		if l.Blank { // and not seen: of a deleted log it may be all that anybody knows, and what the archive has of that goes as an orphan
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
		if err := c.Note(ctx, l.ID, c.log(ctx, l, (round+uint64(l.ID))%c.cfg.Thorough == 0)); err != nil {
			return err
		}
		if l.Deleted && c.done[l.ID] == all {
			// What a stalled flusher still brings back goes as an orphan.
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
	for id := range c.ages {
		if !seen[id] {
			delete(c.ages, id)
		}
	}
	if round%c.cfg.Orphans == uint64(c.cfg.Incarnation)%c.cfg.Orphans {
		for id, err := range c.cfg.Archive.LogIDs(ctx) {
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

// forget has a shard drop the state of a log that does not exist. An open that somebody makes up, and any that was made for
// a log whose creation failed, would take its room for ever otherwise. The promise is older than this look by a round.
func (c *Collector) forget(ctx context.Context, l Known) error {
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	_, err := c.cfg.Catalog.LoadByID(ctx, l.ID)
	switch {
	case errors.Is(err, meta.ErrDeleted):
		return nil // it was a log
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

// turn says whether this node collects the log in this round. A node of which the log's settings do not speak does so in any.
func (c *Collector) turn(l Known, round uint64) bool {
	for i, p := range l.Peers {
		if p == c.cfg.Incarnation {
			return (round+uint64(l.ID))%uint64(len(l.Peers)) == uint64(i)
		}
	}
	return true
}

// log collects one log. Its name is the one that this node knows; Deleted says that it was told of the log's deletion, which
// the metadata must confirm: nothing is deleted on hearsay.
func (c *Collector) log(ctx context.Context, l Known, thorough bool) error {
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	thorough = thorough && !protocol.Mutated(c.cfg.Rules.NeverAgain)
	id := l.ID
	if c.done[id] == all && l.Deleted && !thorough { // a deleted log never comes back
		return nil
	}
	log, err := meta.Log{}, error(meta.ErrNotFound)
	if l.Name != "" && !l.Deleted {
		log, err = c.cfg.Catalog.Load(ctx, l.Name) // one request in place of two
	}
	if errors.Is(err, meta.ErrNotFound) || err == nil && log.Record.ID != id {
		log, err = c.cfg.Catalog.LoadByID(ctx, id)
	}
	switch {
	case errors.Is(err, meta.ErrDeleted):
		if !l.Deleted {
			c.cfg.Deleted(l)
		}
		c.learned(id, all)
		_, err := c.below(ctx, id, all, time.Time{})
		return err
	case errors.Is(err, meta.ErrNotFound):
		return nil // its creator may be on his way
	case err != nil:
		return err
	}
	rec := log.Record
	if age := rec.Settings().FlushAgeMS; age != l.FlushAgeMS && !l.Deleted {
		c.cfg.FlushAge(l, age)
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
		if point > rec.TrimBefore {
			if protocol.Mutated(c.cfg.Rules.DeleteFirst) {
				if _, err := c.below(ctx, id, point, time.Time{}); err != nil {
					return err
				}
			}
			// The trim point comes before the deletion. Reversed, a reader between the two would call trimmed records lost.
			moved, err := c.cfg.Catalog.Trim(ctx, rec.Name, id, point)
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
	if err == nil && thorough && !later {
		c.listed[id] = l.Archived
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

// below deletes what a log does not need in the archive; see archive.Trim.
func (c *Collector) below(ctx context.Context, id protocol.LogID, below protocol.LSN, old time.Time) (later bool, err error) {
	deleted, later, err := c.cfg.Archive.Trim(ctx, id, below, old)
	c.deleted.Add(uint64(deleted))
	if err == nil {
		c.done[id] = below
	}
	return later, err
}

// Note counts and tells an error of a log, or with log 0 of what the caller does in a round beside this; what it returns ends the round.
func (c *Collector) Note(ctx context.Context, id protocol.LogID, err error) error {
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	c.failed.Add(1)
	c.cfg.Failed(id, err)
	if errors.Is(err, archive.ErrUnavailable) || errors.Is(err, meta.ErrUnavailable) {
		return err
	}
	return nil
}

// Look finds what the store has of a log above an LSN. What is trimmed needs no object (P3: every *untrimmed* LSN), nor does what the
// log's record calls lost (P5): each counts as one, under the epoch of the record that says so, which raises no watermark of a node that
// missed that epoch. Nodes learn of lost ranges with their activation; but where all that were activated have been replaced since, nobody
// would ever come past a lost range, and no open that loses nothing more could end.
func Look(ctx context.Context, a *archive.Archive, c *meta.Catalog, log protocol.LogID, after protocol.LSN) ([]protocol.ArchivedObject, error) {
	objects, err := a.Look(ctx, log, after)
	if err != nil {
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
			objects = append(objects, protocol.ArchivedObject{Label: l.Record.Epoch, First: first, Last: last, CLSN: last})
		}
	}
	none(1, l.Record.TrimBefore-1)
	for _, r := range l.Record.Lost {
		none(r.From, r.To)
	}
	return objects, nil
}
