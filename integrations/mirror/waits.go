package mirror

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// trimsPerDelay bounds the trims that wait for one log, and how often they are stored.
	trimsPerDelay = 16
	// maxStoredObjects bounds the stored waits. Further objects wait anew after a restart.
	maxStoredObjects = 20_000
)

// delay is how long destruction waits before it reaches a copy. It counts only the time for which a
// mirror has worked, on a monotonic clock that each leader takes over from the last one's report.
// The zero value lets nothing wait.
type delay struct {
	length time.Duration
	mirror string    // the id of the mirror's own log
	origin time.Time // when the clock would have begun if no mirror had ever paused
}

func (d *delay) stamp(t time.Time) int64 { return t.Sub(d.origin).Milliseconds() }

// timeOf never returns a time in the future, which a lost report could cause.
func (d *delay) timeOf(stamp int64) time.Time {
	return d.origin.Add(time.Duration(min(stamp, d.stamp(time.Now()))) * time.Millisecond)
}

// forObjects is longer, because joining two trims postpones the first, and records must go before
// the objects that they name.
func (d *delay) forObjects() time.Duration { return d.length + d.length/trimsPerDelay }

// recall returns what an earlier leader has stored about a copy, if that still counts.
func (d *delay) recall(ctx context.Context, in *side, replica *meta.LogRecord) (meta.CopyWaits, error) {
	stored, err := limited(ctx, func(ctx context.Context) (meta.CopyWaits, error) {
		return in.catalog.LoadCopyWaits(ctx, replica.ID)
	})
	if stored.Mirror != d.mirror || stored.Term != replica.Role.Term {
		stored = meta.CopyWaits{}
	}
	return stored, err
}

func (d *delay) store(ctx context.Context, in *side, replica *meta.LogRecord, stored meta.CopyWaits) error {
	stored.Mirror = d.mirror
	stored.Term = replica.Role.Term
	return limitedStep(ctx, func(ctx context.Context) error {
		return in.catalog.StoreCopyWaits(ctx, replica.ID, stored)
	})
}

// deletionDue returns when a copy follows the deletion of its original. With first, that deletion
// was found just now.
func (d *delay) deletionDue(ctx context.Context, in *side, replica *meta.LogRecord, first bool) (time.Time, error) {
	stored, err := d.recall(ctx, in, replica)
	if err != nil {
		return time.Time{}, err
	}
	if stored.Deleted == nil || first {
		now := d.stamp(time.Now())
		stored = meta.CopyWaits{Deleted: &now}
		if err := d.store(ctx, in, replica, stored); err != nil {
			return time.Time{}, err
		}
	}
	return d.timeOf(*stored.Deleted).Add(d.length), nil
}

// waits has the trims and the removals of objects that one copy has not followed yet.
type waits struct {
	delay *delay

	trims     []waitingTrim
	doomed    map[string]time.Time // since when the original lacks an object of the copy
	notBefore time.Time            // see postpone

	recalled bool
	changed  bool // since it was stored
	storedAt time.Time
}

type waitingTrim struct {
	last  protocol.Mark
	since time.Time
}

// update starts the delay of what the original has trimmed and deleted since the last call. The
// keys are those of the objects that only the copy has.
func (w *waits) update(ctx context.Context, in *side, original, replica *meta.LogRecord, keys []string) error {
	// The stored waits are adopted first, or the next store would replace them and begin every
	// delay anew.
	if !w.recalled && w.delay.length > 0 && (len(keys) > 0 || original.TrimBefore > replica.TrimBefore) {
		stored, err := w.delay.recall(ctx, in, replica)
		if err != nil {
			return err
		}
		w.adopt(&stored, replica)
	}

	trims, doomed := slices.Clone(w.trims), w.doomed
	w.noteTrim(lastTrimmed(original), replica)
	w.noteObjects(keys)
	w.changed = w.changed || !slices.Equal(trims, w.trims) || !maps.Equal(doomed, w.doomed)
	return w.store(ctx, in, replica)
}

func (w *waits) adopt(stored *meta.CopyWaits, replica *meta.LogRecord) {
	w.recalled = true
	for _, trim := range stored.Trims {
		if trim.Last.LSN >= replica.TrimBefore {
			w.trims = append(w.trims, waitingTrim{last: trim.Last, since: w.delay.timeOf(trim.SinceMS)})
		}
	}
	w.doomed = map[string]time.Time{}
	for key, since := range stored.Objects {
		w.doomed[key] = w.delay.timeOf(since)
	}
}

func (w *waits) store(ctx context.Context, in *side, replica *meta.LogRecord) error {
	if !w.changed || w.delay.length == 0 || time.Since(w.storedAt) < w.delay.length/trimsPerDelay {
		return nil
	}
	stored := meta.CopyWaits{Objects: map[string]int64{}}
	for _, trim := range w.trims {
		stored.Trims = append(stored.Trims, meta.WaitingTrim{Last: trim.last, SinceMS: w.delay.stamp(trim.since)})
	}
	oldestFirst := func(a, b string) int { return w.doomed[a].Compare(w.doomed[b]) }
	keys := slices.SortedFunc(maps.Keys(w.doomed), oldestFirst)
	for _, key := range keys[:min(len(keys), maxStoredObjects)] {
		stored.Objects[key] = w.delay.stamp(w.doomed[key])
	}
	if err := w.delay.store(ctx, in, replica, stored); err != nil {
		return err
	}
	w.changed = false
	w.storedAt = time.Now()
	return nil
}

func (w *waits) noteTrim(last protocol.Mark, replica *meta.LogRecord) {
	now := time.Now()
	trim := waitingTrim{last: last, since: now}
	// A restore may have moved the original's trim point back.
	w.trims = slices.DeleteFunc(w.trims, func(t waitingTrim) bool { return t.last.LSN > last.LSN })
	switch n := len(w.trims); {
	case last.LSN < replica.TrimBefore, n > 0 && w.trims[n-1].last.LSN == last.LSN:
	case n > 1 && now.Sub(w.trims[n-2].since) < w.delay.length/trimsPerDelay:
		w.trims[n-1] = trim
	default:
		w.trims = append(w.trims, trim)
	}
}

func (w *waits) noteObjects(keys []string) {
	now := time.Now()
	doomed := make(map[string]time.Time, len(keys))
	for _, key := range keys {
		since, found := w.doomed[key]
		if !found {
			since = now
		}
		doomed[key] = since
	}
	w.doomed = doomed
}

// dueTrim returns the last record that the copy may trim now, or false.
func (w *waits) dueTrim() (last protocol.Mark, found bool) {
	for _, trim := range w.trims {
		if time.Since(trim.since) < w.delay.length {
			break
		}
		last = trim.last
		found = true
	}
	return last, found
}

func (w *waits) trimmed(last protocol.Mark) {
	w.trims = slices.DeleteFunc(w.trims, func(t waitingTrim) bool { return t.last.LSN <= last.LSN })
}

func (w *waits) dueObjects() (keys []string) {
	for key, since := range w.doomed {
		if time.Since(since) >= w.delay.forObjects() {
			keys = append(keys, key)
		}
	}
	return keys
}

// removed also has the waits stored again, so that a later object of the same name waits anew.
func (w *waits) removed(keys []string) {
	for _, key := range keys {
		delete(w.doomed, key)
	}
	w.changed = true
	w.storedAt = time.Time{}
}

// postpone keeps nextDue from a trim that has just been refused.
func (w *waits) postpone(d time.Duration) { w.notBefore = time.Now().Add(d) }

// nextDue returns when the next trim or removal is due. It returns false if none waits.
func (w *waits) nextDue() (time.Time, bool) {
	var times []time.Time
	if len(w.trims) > 0 {
		times = append(times, w.trims[0].since.Add(w.delay.length))
	}
	for _, since := range w.doomed {
		times = append(times, since.Add(w.delay.forObjects()))
	}
	if len(times) == 0 {
		return time.Time{}, false
	}
	due := slices.MinFunc(times, time.Time.Compare)
	if due.Before(w.notBefore) {
		due = w.notBefore
	}
	return due, true
}
