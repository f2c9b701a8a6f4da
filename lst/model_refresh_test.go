package lst

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// viewState is all that a view shows.
type viewState struct {
	stats   map[StreamID]Stat
	extents map[StreamID][]Extent
	kvs     map[string]string
	records map[StreamID][]viewRecord
}

type viewRecord struct {
	seq   uint64
	at    Location
	value string
}

// stateOf reads a view. If a range fails, it returns the records before that, and the error.
func stateOf(v View) (s viewState, err error) {
	s = viewState{map[StreamID]Stat{}, map[StreamID][]Extent{}, map[string]string{}, map[StreamID][]viewRecord{}}
	v.KVs(nil, func(key, value []byte) bool {
		s.kvs[string(key)] = string(value)
		return true
	})
	v.Streams(nil, func(id StreamID) bool {
		stat, _ := v.Stat(id)
		s.stats[id], s.extents[id] = stat, v.Extents(id, nil)
		it := v.Range(id, 0, math.MaxUint64)
		for it.Next() {
			at, _ := v.Locate(id, it.Seq())
			s.records[id] = append(s.records[id], viewRecord{it.Seq(), at, string(it.Value())})
		}
		err = errors.Join(err, it.Err())
		if _, got := v.Get(id, stat.EOF, nil); !errors.Is(got, ErrNotFound) || v.Has(id, stat.EOF) {
			err = errors.Join(err, fmt.Errorf("stream %v has a record at its EOF", id))
		}
		return true
	})
	return s, err
}

// refreshLikeOpen refreshes a Reader, and returns its state if that is what a new Reader shows.
func refreshLikeOpen(r *Reader) (viewState, error) {
	err := r.Refresh()
	fresh, freshErr := OpenReadOnly(r.dir, r.options)
	if freshErr != nil || err != nil {
		return viewState{}, fmt.Errorf("refresh: %w; open: %w", err, freshErr)
	}
	defer func() { _ = fresh.Close() }()

	got, err := stateOf(r.View())
	want, freshErr := stateOf(fresh.View())
	if err != nil || freshErr != nil || !reflect.DeepEqual(got, want) {
		return got, errors.Join(err, freshErr,
			fmt.Errorf("after Refresh, the state differs from that after an open: %v, not %v", got.stats, want.stats))
	}
	lasting := func(rep RecoveryReport) string {
		return fmt.Sprint(rep.Segments, rep.Snapshot, rep.CutFile, rep.CutOffset, rep.CutBytes, rep.CutReason)
	}
	if a, b := lasting(r.Report()), lasting(fresh.Report()); a != b {
		return got, fmt.Errorf("the report after Refresh is %q, and after an open %q", a, b)
	}
	return got, checkCounters(r.View().index)
}

// oldView is a view from before a Refresh, and what it showed then.
type oldView struct {
	view View
	was  viewState
}

// changed returns an error if the view shows anything else now. Its ranges may end early, because
// the writer drops files.
func (o oldView) changed() error {
	now, err := stateOf(o.view)
	if err != nil && !errors.Is(err, ErrTrimmed) {
		return err
	}
	want := o.was
	if err != nil {
		want.records = map[StreamID][]viewRecord{}
		for id, records := range now.records {
			want.records[id] = o.was.records[id][:min(len(records), len(o.was.records[id]))]
		}
	}
	if !reflect.DeepEqual(now, want) {
		return fmt.Errorf("an old view has changed: %v, not %v", now.stats, want.stats)
	}
	return nil
}

// switchedFS is a file system that a test can replace.
type switchedFS struct{ vfs.FS }

// tickingClock returns a clock that advances by a second whenever it is read.
func tickingClock() func() time.Time {
	now := time.Unix(1_700_000_000, 0)
	return func() time.Time {
		now = now.Add(time.Second)
		return now
	}
}

// modelFollower is a Reader beside the model's writer.
type modelFollower struct {
	random *rand.Rand
	fs     switchedFS // a copy of the model's disk, so that reading triggers none of its faults
	disk   *vfs.Mem   // the original
	writer *Store     // at the last Refresh
	reader *Reader
	old    []oldView
	sum    *followerTotals
}

// followerTotals counts the calls of Refresh, and what those without a load have passed.
type followerTotals struct{ loads, follows, rolls, drops, snapshots, tears, restarts int }

func (f *modelFollower) step(m *modelRun) {
	if f.random.IntN(3) == 0 {
		return // the next Refresh finds more
	}
	f.fs.FS = m.disk.Clone()
	if f.disk != m.disk { // no reader survives a power failure
		reader, err := OpenReadOnly("/db/store", Options{FS: &f.fs, Now: tickingClock()})
		if err != nil {
			m.fatal("read-only open: %v", err)
		}
		f.disk, f.reader, f.old = m.disk, reader, nil
	}

	trail, before := f.reader.trail, f.reader.Report()
	files := *f.reader.View().index.files.list.Load()
	state, err := refreshLikeOpen(f.reader)
	if err != nil {
		m.fatal("%v", err)
	}
	if trail != nil && f.reader.trail == trail {
		count := func(n *int, happened bool) {
			if happened {
				*n++
			}
		}
		f.sum.follows++
		count(&f.sum.rolls, trail.head.number > files[len(files)-1].number)
		count(&f.sum.drops, f.reader.View().index.files.first() > files[0].number)
		count(&f.sum.snapshots, f.reader.Report().Snapshot > before.Snapshot)
		count(&f.sum.tears, f.reader.Report().CutFile != before.CutFile)
		count(&f.sum.restarts, m.s != f.writer)
	} else if trail != nil {
		f.sum.loads++
	}
	f.writer = m.s

	if len(f.old) > 0 {
		if err := f.old[f.random.IntN(len(f.old))].changed(); err != nil {
			m.fatal("%v", err)
		}
	}
	f.old = append(f.old[max(0, len(f.old)-12):], oldView{f.reader.View(), state})
}

// After each Refresh, a Reader shows what a new one would, and its older views stay as they were.
func TestModelOfRefresh(t *testing.T) {
	var sum followerTotals
	seeds := uint64(max(1, *modelSeeds/4))
	if underRace {
		seeds = 2
	}
	for seed := range seeds {
		seed = seed/3*4 + seed%3 + 1000 // not those with large segments, which take long to compare
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			f := &modelFollower{random: rand.New(rand.NewPCG(seed, 79)), sum: &sum}
			runModelWith(t, seed, *modelSteps, &modelTotals{}, f.step)
		})
	}
	t.Logf("%+v", sum)
	if seeds >= 10 && *modelSteps >= 300 &&
		(sum.loads*20 > sum.follows || min(sum.rolls, sum.drops, sum.snapshots, sum.restarts) < 20 || sum.tears == 0) {
		t.Fatalf("the Reader has followed too little: %+v", sum)
	}
}
