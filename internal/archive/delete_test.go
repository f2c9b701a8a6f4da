package archive

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// actor is somebody who works on the archive and stands still before each request to the store
// until a test lets him go on.
type actor struct {
	next func() (string, bool)
	stop func()
	died bool
}

// errDead is what a request returns to an actor that was killed.
var errDead = errors.New("killed")

// newActor starts work, which gets an archive of its own over the store that all share.
func newActor(t *testing.T, shared objstore.Store, rules Rules, work func(a *Archive) error) *actor {
	t.Helper()
	x := &actor{}
	x.next, x.stop = iter.Pull(func(yield func(string) bool) {
		gate := func(_ context.Context, op faulty.Op, key string) error {
			if x.died || !yield(fmt.Sprint(op, " ", key)) {
				x.died = true
				return errDead
			}
			return nil
		}
		o := Options{Attempts: 1, PackBytes: 3000, Rules: rules}
		err := work(newArchive(t, faulty.New(shared, faulty.Config{Delay: gate}), o))
		if err != nil && !x.died && !errors.Is(err, ErrUnavailable) {
			t.Error(err)
		}
	})
	return x
}

// collects does what 'archive gc --yes' does.
func collects(a *Archive) error {
	return a.GarbagePacks(context.Background(), inFuture, keepAll, func(g Garbage) error {
		return a.Remove(context.Background(), g)
	})
}

// merges does the rounds of a node that collects.
func merges(a *Archive) error {
	for range 3 {
		if _, err := a.MergePacks(context.Background(), inFuture, keepAll); err != nil {
			return err
		}
	}
	_, _, err := a.ScrubPack(context.Background(), "", inFuture, keepAll)
	return err
}

// TestDeletersInAnyOrder has operators and collectors work at once, each stopped before any request
// for any time, or for ever, while some of the copies are damaged. What could be read before can be
// read after, whatever the order.
func TestDeletersInAnyOrder(t *testing.T) {
	root := seed(t)
	for round := range uint64(150) {
		if err := deleteInAnyOrder(t, root+round, Rules{}); err != nil {
			t.Fatalf("BTRLOG_SEED=%d: %v", root+round, err)
		}
	}
}

// deleteInAnyOrder does one round and returns what is lost.
func deleteInAnyOrder(t *testing.T, seed uint64, rules Rules) error {
	t.Helper()
	rng := newRand(seed)
	store := memory.New(memory.Options{})
	logs := disorder(t, store, rng)
	var actors []*actor
	for range 2 + rng.IntN(3) {
		actors = append(actors, newActor(t, store, rules, []func(*Archive) error{collects, merges}[rng.IntN(2)]))
	}
	for len(actors) > 0 {
		i := rng.IntN(len(actors))
		for range 1 + rng.IntN(1<<rng.IntN(8)) { // the others stand still
			if _, more := actors[i].next(); !more || rng.IntN(300) == 0 {
				actors[i].stop()
				actors = slices.Delete(actors, i, i+1)
				break
			}
		}
	}
	if err := merges(newArchive(t, store, Options{Rules: rules})); err != nil {
		return err
	}
	a := newArchive(t, store, Options{})
	for _, log := range slices.Sorted(maps.Keys(logs)) {
		next := protocol.LSN(1)
		for _, err := range a.Reader(log).Scan(t.Context(), 1, logs[log], Watermark{}) {
			if err != nil {
				return fmt.Errorf("log %v, LSN %d of %d: %w", log, next, logs[log], err)
			}
			next++
		}
	}
	return nil
}

// disorder fills a store with packs that hold much twice, damages some copies of what others hold
// whole, and returns the last LSN of each log.
func disorder(t *testing.T, store objstore.Store, rng *rand.Rand) map[protocol.LogID]protocol.LSN {
	t.Helper()
	a := newArchive(t, store, Options{})
	logs := make(map[protocol.LogID]protocol.LSN)
	for i := range mergeFan + rng.IntN(mergeFan) {
		plans := []PackPlan{packPlan(9, 1, protocol.LSN(i+1), protocol.LSN(i+1))}
		logs[9]++
		for log := protocol.LogID(1); log <= 6; log++ {
			if n := protocol.LSN(rng.IntN(20)); n > 0 {
				plans = append(plans, packPlan(log, 1, logs[log]+1, logs[log]+n))
				logs[log] += n
			}
		}
		flushPack(t, a, plans...)
		if rng.IntN(3) > 0 {
			continue
		}
		// Another node has packed the same, with a log more or less. One of the two copies may be
		// damaged.
		first := packNames(t, a)
		if more := protocol.LogID(100 + i); rng.IntN(2) == 0 {
			logs[more] = 2
			plans = append(plans, packPlan(more, 1, 1, 2))
		} else {
			plans = plans[:1]
		}
		flushPack(t, a, plans...)
		for _, name := range packNames(t, a) {
			if !slices.Contains(first, name) && rng.IntN(2) == 0 {
				damageMembers(t, a, name, 9)
			}
		}
	}
	return logs
}

// TestGarbageBesideAMergeInTwoPacks stops a collector between the two packs that one merge makes.
// The first of them looks like a duplicate of its sources then, and the sources will be deleted for
// it.
func TestGarbageBesideAMergeInTwoPacks(t *testing.T) {
	for _, again := range []bool{false, true} { // the collector goes on, or another one begins anew
		store := memory.New(memory.Options{})
		a := newArchive(t, store, Options{PackBytes: 3000})
		for i := range protocol.LogID(mergeFan) {
			flushPack(t, a, packPlan(1+i, 1, 1, 20), packPlan(100+i, 1, 1, 2))
		}
		collector := newActor(t, store, Rules{}, merges)
		written := func(level string) (n int) {
			for _, name := range packNames(t, a) {
				if strings.Contains(name, "/pack/"+level+"/") {
					n++
				}
			}
			return n
		}
		for written("01") == 0 {
			if _, more := collector.next(); !more {
				t.Fatal("the merge has ended and made nothing")
			}
		}
		if err := collects(newArchive(t, store, Options{})); err != nil {
			t.Fatal(err)
		}
		if again {
			collector.stop()
		} else {
			for more := true; more; {
				_, more = collector.next()
			}
		}
		for range 3 {
			if err := merges(newArchive(t, store, Options{PackBytes: 3000})); err != nil {
				t.Fatal(err)
			}
		}
		if written("00") > 0 || written("01") < 2 {
			t.Errorf("%d packs are not merged, into %d: the test shows nothing", written("00"), written("01"))
		}
		for i := range protocol.LogID(mergeFan) {
			checkLog(t, newArchive(t, store, Options{}), 1+i, 1, 20, 1)
			checkLog(t, newArchive(t, store, Options{}), 100+i, 1, 2, 1)
		}
	}
}

// TestDamagedMergeIsDoneAgain damages what merging has written. The sources stay until a later
// merge has written their records whole, and go then.
func TestDamagedMergeIsDoneAgain(t *testing.T) {
	store := memory.New(memory.Options{})
	a := newArchive(t, store, Options{})
	for i := range protocol.LSN(mergeFan) {
		flushPack(t, a, packPlan(1, 1, i+1, i+1), packPlan(2, 1, i+1, i+1))
	}
	if r, err := a.MergePacks(t.Context(), inFuture, keepAll); err != nil || r.Created != 1 {
		t.Fatalf("%+v, %v", r, err)
	}
	names := packNames(t, a)
	damageMembers(t, a, names[len(names)-1], 1)
	if r, err := a.MergePacks(t.Context(), inFuture, keepAll); err != nil || r.Deleted != 0 {
		t.Fatalf("sources of a damaged pack: %+v, %v", r, err)
	}
	for range 4 {
		if _, err := a.MergePacks(t.Context(), inFuture, keepAll); err != nil {
			t.Fatal(err)
		}
	}
	names = packNames(t, a)
	if len(names) != 2 || !strings.Contains(names[1], "/pack/02/") {
		t.Errorf("left are %q, want the damaged pack and one of level 2", names)
	}
	for log := protocol.LogID(1); log <= 2; log++ {
		checkLog(t, newArchive(t, store, Options{}), log, 1, mergeFan, 1)
	}
	if r, err := a.MergePacks(t.Context(), inFuture, keepAll); err != nil || r != (MergeResult{}) {
		t.Errorf("there is no end to it: %+v, %v", r, err)
	}
}

// TestRemoveWantsAGround: nobody deletes from the archive by the name of an object alone.
func TestRemoveWantsAGround(t *testing.T) {
	a := newArchive(t, newFaulty(), Options{})
	flushPack(t, a, packPlan(1, 1, 1, 9))
	if err := a.Remove(t.Context(), Garbage{Key: packNames(t, a)[0], Why: Merged}); err == nil {
		t.Error("a pack is deleted, and nobody has looked whether it is needed")
	}
	checkLog(t, a, 1, 1, 9, 1)
}

// TestPacksSettleByTheTimeThatHasPassed: a collector with a clock of its own merges and deletes
// only what it has seen for long enough, whatever times the store gives.
func TestPacksSettleByTheTimeThatHasPassed(t *testing.T) {
	var up time.Duration
	a := newArchive(t, memory.New(memory.Options{Now: func() time.Time { return time.Unix(60, 0) }}),
		Options{Elapsed: func() time.Duration { return up }, Settled: time.Minute})
	for i := range protocol.LSN(mergeFan) {
		flushPack(t, a, packPlan(1, 1, i+1, i+1))
	}
	for i, want := range []MergeResult{{}, {Merged: mergeFan, Created: 1, Members: 1}, {}, {Deleted: mergeFan}} {
		if r, err := a.MergePacks(t.Context(), inFuture, keepAll); r != want || err != nil {
			t.Errorf("after %v: %+v, %v; want %+v", up, r, err, want)
		}
		if i != 1 { // no time passes between the merge and the next look
			up += time.Minute
		}
	}
}
