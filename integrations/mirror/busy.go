package mirror

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
)

// busyLog is a log that is not at rest. Through it, the log's two goroutines share its progress
// with the table, whose mutex guards that.
type busyLog struct {
	table    *table
	entry    *entry
	progress progress

	wake       chan struct{} // ends the worker's wait for work
	hurry      chan struct{} // ends its pause even if the interval is not over
	wakeUpkeep chan struct{} // ends the pause of the upkeep
}

func newBusyLog(t *table, e *entry) *busyLog {
	return &busyLog{
		table:      t,
		entry:      e,
		wake:       make(chan struct{}, 1),
		hurry:      make(chan struct{}, 1),
		wakeUpkeep: make(chan struct{}, 1),
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func drain(c chan struct{}) {
	select {
	case <-c:
	default:
	}
}

func (b *busyLog) snapshot() progress {
	b.table.mu.Lock()
	defer b.table.mu.Unlock()
	return b.progress
}

// update makes a transition for which nobody waits.
func (b *busyLog) update(transition func(*progress)) {
	b.table.mu.Lock()
	defer b.table.mu.Unlock()
	transition(&b.progress)
}

// publish makes a transition that may end the waits of other goroutines.
func (b *busyLog) publish(transition func(*progress)) {
	b.table.mu.Lock()
	defer b.table.mu.Unlock()
	transition(&b.progress)
	b.table.announce()
}

// beginRound returns the time for which the round will vouch, and the result of roundBegan. The
// tail is one that was read for this round, or nil.
func (b *busyLog) beginRound(tail *tailReading) (began time.Time, copyChanged bool) {
	b.table.mu.Lock()
	defer b.table.mu.Unlock()
	drain(b.wake)
	drain(b.hurry)
	if tail == nil {
		began = time.Now()
		return began, b.progress.roundBegan(began)
	}

	// Another round must follow, for all that has happened since that tail was read.
	copyChanged = b.progress.roundBegan(tail.began)
	b.progress.roundWanted()
	signal(b.wake)
	return tail.began, copyChanged
}

// wantRound gives the log another round after the usual interval.
func (b *busyLog) wantRound() {
	b.table.mu.Lock()
	defer b.table.mu.Unlock()
	b.progress.roundWanted()
	signal(b.wake)
}

// awaitRound waits for a round that begins after the call, and completes the copy. The log's
// problem, if it has one, is reported by its worker.
func (b *busyLog) awaitRound(ctx context.Context) error {
	b.table.mu.Lock()
	at := time.Now()
	before := b.progress.round.number // a coarse clock may not tell two rounds apart
	b.progress.roundWanted()
	signal(b.wake)
	if b.progress.round.err == nil {
		signal(b.hurry)
	}
	b.table.mu.Unlock()

	return b.table.until(ctx, func(*table) bool {
		last := b.progress.completed
		return last.number > before && !last.began.Before(at)
	})
}

// noteBroken shows at once that the copy is broken, and has its upkeep mend it soon.
func (b *busyLog) noteBroken(why meta.Breakage) {
	b.table.mu.Lock()
	defer b.table.mu.Unlock()
	b.progress.foundBroken(why)
	if why == meta.LostPlace {
		signal(b.wakeUpkeep)
	}
}

// noteReplica remembers the version of the copy's record, so that no scan takes it for news.
func (b *busyLog) noteReplica(replica meta.Log) {
	b.table.mu.Lock()
	defer b.table.mu.Unlock()
	b.entry.replica = meta.VersionOf(replica.ETag)
}

// setFollowed notes whether the log should have a copy.
func (b *busyLog) setFollowed(followed bool) {
	b.table.mu.Lock()
	defer b.table.mu.Unlock()
	b.table.follow(b.entry, followed)
}

// rest takes the log off the busy ones. It returns false if the log needs another round.
func (b *busyLog) rest() bool {
	b.table.mu.Lock()
	defer b.table.mu.Unlock()
	if b.progress.demand != noDemand {
		return false
	}
	delete(b.table.busy, b.entry)
	b.table.announce()
	return true
}
