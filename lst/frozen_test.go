package lst

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// freeze takes frozen views beside the writer (TestModelBesideWriter) and compares each with the
// state that it began with, for as long as up to batches batches take.
func (b *besideRun) freeze(r *rand.Rand, batches int) {
	for int(b.done.Load()) < len(b.batches) {
		lo := int(b.done.Load())
		v, err := b.s.Frozen()
		if err != nil {
			b.fail("frozen: %v", err)
			return
		}
		hi := int(b.begun.Load())
		batch := b.keyValues(v.View, lo, func() int { return hi })
		until := min(len(b.batches), int(b.done.Load())+r.IntN(batches))
		for last := false; ; {
			if d := b.stillAt(v.View, batch, r); d != "" {
				b.fail("a view frozen behind batch %d, %d are done: %s", batch, b.done.Load(), d)
				return
			}
			b.calls.Add(1)
			if last {
				break
			}
			last = int(b.done.Load()) >= until
			runtime.Gosched()
		}
		if err := v.Close(); err != nil {
			b.fail("close of a frozen view: %v", err)
		}
		if _, err := v.Get(sid(0), 0, nil); !errors.Is(err, ErrClosed) {
			b.fail("a frozen view after Close: %v", err)
		}
	}
}

// stillAt describes how a view differs from the state after a batch, using all its methods.
func (b *besideRun) stillAt(v View, batch int, r *rand.Rand) string {
	step := b.ends[batch]
	kvs, ids := map[string]string{}, map[StreamID]bool{}
	v.KVs(nil, func(key, val []byte) bool { kvs[string(key)] = string(val); return true })
	if fmt.Sprint(kvs) != fmt.Sprint(b.kvs[batch]) {
		return fmt.Sprintf("key-values %v, want %v", kvs, b.kvs[batch])
	}
	for key, want := range kvs {
		if got, err := v.GetKV([]byte(key), nil); err != nil || string(got) != want {
			return fmt.Sprintf("%s is %q %v, want %q", key, got, err, want)
		}
	}
	v.Streams(nil, func(id StreamID) bool { ids[id] = true; return true })
	for i := range besideStreams {
		want := b.stats[step][i]
		if st, ok := v.Stat(sid(i)); ok != b.there[step][i] || ok != ids[sid(i)] || ok && st != want {
			return fmt.Sprintf("stat of stream %d: %+v %v, want %+v; %v", i, st, ok, want, ids)
		}
		if ext := v.Extents(sid(i), nil); !b.same(i, ext, step) {
			return fmt.Sprintf("extents of stream %d: %v, want %+v", i, ext, want)
		}
		for _, back := range []bool{false, true} {
			if d := b.stillRange(v, i, step, back); d != "" {
				return d
			}
		}
		for range 8 {
			seq := want.EOF + 30 - min(want.EOF+30, uint64(r.IntN(300)))
			val, there := b.at(i, seq, step)
			got, err := v.Get(sid(i), seq, nil)
			if there != (err == nil) || string(got) != val || there != v.Has(sid(i), seq) {
				return fmt.Sprintf("record %d of stream %d: %q %v, want %q", seq, i, got, err, val)
			}
		}
	}
	return ""
}

func (b *besideRun) stillRange(v View, stream, step int, back bool) string {
	it, n, next := v.Range(sid(stream), 0, 1<<62), uint64(0), uint64(0)
	if back {
		it, next = v.RangeBack(sid(stream), 0, 1<<62), 1<<62
	}
	for ; it.Next(); n++ {
		want, _ := b.first(stream, next, step)
		if back {
			want, _ = b.last(stream, next-1, step)
		}
		if val, _ := b.at(stream, want, step); want != it.Seq() || val != string(it.Value()) {
			return fmt.Sprintf("range of stream %d, backwards %v: record %d is %q, want %d and %q", stream, back,
				it.Seq(), it.Value(), want, val)
		}
		if next = it.Seq(); !back {
			next++
		}
	}
	if n != b.stats[step][stream].Count || it.Err() != nil {
		return fmt.Sprintf("range of stream %d, backwards %v: %d records of %d: %v", stream, back, n,
			b.stats[step][stream].Count, it.Err())
	}
	return ""
}

// A key that is deleted and set again while somebody reads an earlier moment is in the next
// snapshot, also if a base was written in between.
func TestKeySetAgainUnderAView(t *testing.T) {
	d, opt := memStore(1, Buffered)
	s := mustOpen(t, "/db", opt)
	step := func(change func(b *Batch), snapshot bool) {
		t.Helper()
		var b Batch
		change(&b)
		_, err := s.Commit(&b, Forced)
		if err == nil && snapshot {
			err = s.Snapshot()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	again := func(key string) {
		step(func(b *Batch) { b.Delete([]byte(key)) }, false)
		s.snapshot.wantBase = true
		step(func(b *Batch) { b.Put([]byte("other"), nil) }, true)
		step(func(b *Batch) { b.Put([]byte(key), []byte("new")) }, true)
		opt.FS = d.Clone()
		if got, err := mustOpen(t, "/db", opt).View().GetKV([]byte(key), nil); err != nil || string(got) != "new" {
			t.Errorf("after a restart, %s is %q %v", key, got, err)
		}
	}
	step(func(b *Batch) { b.Put([]byte("a"), []byte("old")); b.Put([]byte("b"), []byte("old")) }, true)
	s.View().KVs([]byte("a"), func(_, _ []byte) bool { again("a"); return true })
	v, err := s.Frozen()
	if err != nil {
		t.Fatal(err)
	}
	again("b")
	if got, err := v.GetKV([]byte("b"), nil); err != nil || string(got) != "old" {
		t.Fatalf("the view shows %q %v", got, err)
	}
}

// A view that stays open keeps its space. A store with a budget then refuses records instead of
// dropping what the view shows, says why, and continues when the view is closed.
func TestOpenViewHoldsSpace(t *testing.T) {
	const segment = 64 << 10
	opt := Options{FS: vfs.NewMem(vfs.MemOptions{Seed: 4}), SegmentBytes: segment, DiskBudgetBytes: 6 * segment,
		DropOldest: true}
	s := mustOpen(t, "/db", opt)
	defer s.Close()
	seq, b := uint64(0), Batch{}
	commit := func() error {
		b.Reset()
		b.Append(sid(1), seq, payload(1, int(seq), 1000))
		_, err := s.Commit(&b, Acknowledged)
		if err == nil {
			seq++
		}
		return err
	}
	for range 1000 {
		if err := commit(); err != nil {
			t.Fatalf("without a view: %v", err)
		}
	}
	v, err := s.Frozen()
	if err != nil {
		t.Fatal(err)
	}
	want := shown(t, v.View)
	for err == nil && seq < 3000 {
		err = commit()
	}
	st := s.Stats()
	if !errors.Is(err, ErrNoSpace) || st.FrozenViews != 1 || st.HeldSegments == 0 {
		t.Fatalf("%d records, %v, %+v", seq, err, st)
	}
	// The state is "reclaiming" until the background goroutine has found that it can drop nothing.
	eventually(t, func() error {
		r := s.Retention()
		if r.State < RetentionHeld || !strings.Contains(r.Reason, "held by 1 open frozen view") {
			return fmt.Errorf("the status does not blame the view: %+v", r)
		}
		return nil
	})
	if got := shown(t, v.View); got != want {
		t.Fatalf("the view: %s", differs(got, want))
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(2 * time.Minute); commit() != nil; runtime.Gosched() {
		if time.Now().After(deadline) {
			t.Fatalf("two minutes after the view was closed: %+v", s.Retention())
		}
	}
	if st := s.Stats(); st.FrozenViews != 0 || st.HeldSegments != 0 {
		t.Fatalf("%+v", st)
	}
}

// Views are opened, looked at and closed in any order, and each shows what there was when it began.
// When all are closed, nothing is kept for them.
func TestFrozenViewsInAnyOrder(t *testing.T) {
	type open struct {
		v    *Frozen
		want string
	}
	looked, seeds := 0, uint64(60)
	if underRace { // one goroutine
		seeds = 6
	}
	for seed := range seeds {
		r := rand.New(rand.NewPCG(seed, 7))
		_, opt := memStore(seed, Mode(seed%2))
		s := mustOpen(t, "/db", opt)
		var views []open
		for k := 1; k < 400 || len(views) > 0; k++ {
			switch n := len(views); {
			case r.IntN(12) == 0 && k < 400:
				v, err := s.Frozen()
				if err != nil {
					t.Fatal(err)
				}
				views = append(views, open{v, shown(t, s.View())})
			case r.IntN(12) == 0 && n > 0:
				i := r.IntN(n)
				if r.IntN(2) == 0 {
					looked++
					if got := shown(t, views[i].v.View); got != views[i].want {
						t.Fatalf("seed %d, round %d, view %d of %d: %s", seed, k, i, n, differs(got, views[i].want))
					}
				}
				if err := views[i].v.Close(); err != nil {
					t.Fatal(err)
				}
				views = append(views[:i], views[i+1:]...)
			case r.IntN(20) == 0:
				if _, err := s.Reclaim(); err != nil {
					t.Fatal(err)
				}
			}
			churn(t, s, k, 1)
		}
		x := s.index
		x.moments.scanReaders()
		x.forgetKVs(len(x.moments.aged))
		if n := x.past.deleted.len() + len(x.past.open) + len(x.moments.aged) + len(s.holds); n > 0 {
			t.Errorf("seed %d: %d things are still kept", seed, n)
		}
		x.streams.ascend(nil, func(st *stream) bool {
			if o := st.old.Load(); o != nil && !o.none {
				t.Errorf("seed %d: an old state of stream %v is still kept", seed, st.id)
			}
			for _, l := range st.list() {
				if l.old.Load() != nil {
					t.Errorf("seed %d: an old leaf of stream %v is still kept", seed, st.id)
				}
			}
			return true
		})
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if looked < int(seeds) {
		t.Fatalf("only %d views were looked at", looked)
	}
}

// A stream changes while a younger view is open, and one of its records when only the older view is
// left. That one still shows the record as it was.
func TestOlderViewBehindAClosedYoungerOne(t *testing.T) {
	for name, change := range map[string]func(*Batch){
		"replaced":  func(b *Batch) { b.Replace(sid(1), 0, []byte("new")) },
		"truncated": func(b *Batch) { b.Truncate(sid(1), 0) },
	} {
		_, opt := memStore(1, Buffered)
		s := mustOpen(t, "/db", opt)
		appendOne(t, s, sid(1), 0, []byte("old"), Forced)
		older, err := s.Frozen()
		if err != nil {
			t.Fatal(err)
		}
		younger, err := s.Frozen()
		if err != nil {
			t.Fatal(err)
		}
		appendOne(t, s, sid(1), 1, []byte("x"), Forced) // keeps the stream for the younger view
		if err := younger.Close(); err != nil {
			t.Fatal(err)
		}
		var b Batch
		change(&b) // keeps the leaf, which both have to find
		if _, err := s.Commit(&b, Forced); err != nil {
			t.Fatal(err)
		}
		if got, err := older.Get(sid(1), 0, nil); string(got) != "old" {
			t.Errorf("a record that is %s later is %q, %v", name, got, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
