package lst

import (
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// agedStore is a store with a RetainAge of a day and a clock of its own.
type agedStore struct {
	t     *testing.T
	clock testClock
	opt   Options
	*Store
}

func newAgedStore(t *testing.T) *agedStore {
	a := &agedStore{t: t}
	a.opt = Options{FS: vfs.NewMem(vfs.MemOptions{}), RetainAge: 24 * time.Hour, Inline: true, Now: a.clock.now,
		TailCacheBytes: -1}
	a.Store = mustOpen(t, "/db", a.opt)
	return a
}

func (a *agedStore) after(d time.Duration) Stat {
	a.t.Helper()
	a.clock.pass(d)
	if _, err := a.Reclaim(); err != nil {
		a.t.Fatal(err)
	}
	st, _ := a.View().Stat(sid(1))
	return st
}

func (a *agedStore) restart(clean bool) {
	a.t.Helper()
	if !clean {
		a.opt.FS = a.opt.FS.(*vfs.Mem).Clone()
	} else if err := a.Close(); err != nil {
		a.t.Fatal(err)
	}
	a.Store = mustOpen(a.t, "/db", a.opt)
}

// A segment that takes days to fill is as old as its last record, also after restarts.
func TestRetainAgeKeepsADay(t *testing.T) {
	const step, perDay = 5 * time.Minute, 24 * 12
	for _, restartEvery := range []uint64{1 << 30, 100, 37} {
		a := newAgedStore(t)
		var st Stat
		for seq := range uint64(4000) {
			appendOne(t, a.Store, sid(1), seq, make([]byte, 1000), Acknowledged)
			if seq%restartEvery == restartEvery-1 {
				a.restart(seq%2 == 0)
			}
			if st = a.after(step); st.Trim > 0 && st.EOF-st.Trim < perDay-1 {
				t.Fatalf("record %d was deleted at the age of %v", st.Trim-1, time.Duration(st.Count+1)*step)
			}
		}
		if st.Count > perDay+1100 { // a day, and one file of 1 MiB
			t.Errorf("restart every %d records: %d are left", restartEvery, st.Count)
		}
	}
}

// Records expire in a store that gets no more of them, however often it restarts.
func TestRetainAgeAfterRestarts(t *testing.T) {
	for _, clean := range []bool{true, false} {
		a := newAgedStore(t)
		appendOne(t, a.Store, sid(1), 0, []byte("personal data"), Forced)
		for hour := 1; hour <= 25; hour++ {
			a.restart(clean)
			var b Batch
			b.Put([]byte("hour"), []byte{byte(hour)})
			if _, err := a.Commit(&b, Forced); err != nil {
				t.Fatal(err)
			}
			if st := a.after(time.Hour); hour < 24 && st.Count != 1 || hour == 25 && st.Count != 0 {
				t.Fatalf("clean %v, after %d hours: %+v", clean, hour, st)
			}
		}
	}
}

// Each change arrives after retention has planned its trim, either committed or still in flight.
func TestRetentionChecksItsPlanAgain(t *testing.T) {
	fresh := []byte("fresh")
	for name, change := range map[string]func(*Batch) uint64{
		"append":   func(b *Batch) uint64 { b.Append(sid(1), 100, fresh); return 100 },
		"truncate": func(b *Batch) uint64 { b.Truncate(sid(1), 50); b.Append(sid(1), 50, fresh); return 50 },
		"delete":   func(b *Batch) uint64 { b.DeleteStream(sid(1)); b.Append(sid(1), 0, fresh); return 0 },
		"replace":  func(b *Batch) uint64 { b.Replace(sid(1), 20, fresh); return 20 },
		"hole":     func(b *Batch) uint64 { b.Append(sid(1), 21, fresh); return 21 },
	} {
		for _, inFlight := range []bool{false, true} {
			a := newAgedStore(t)
			for seq := uint64(0); seq < 100; seq += 2 {
				appendOne(t, a.Store, sid(1), seq, []byte("old"), Acknowledged)
			}
			c := cutoff{a.applied, expiredOnly}
			st, _ := a.index.streamOf(sid(1))
			plan, err := a.planTrim(nil, st, c)
			var b, trims Batch
			seq := change(&b)
			w, prepareErr := a.Prepare(&b)
			if err = errors.Join(err, prepareErr); err != nil {
				t.Fatal(err)
			}
			if inFlight {
				err = errors.Join(a.confirmTrims(&trims, plan, c), a.Complete(w, w.Execute()))
			} else {
				err = errors.Join(a.Complete(w, w.Execute()), a.confirmTrims(&trims, plan, c))
			}
			if err == nil && trims.Len() > 0 {
				_, err = a.Commit(&trims, Forced)
			}
			if got, _ := a.View().Stat(sid(1)); err != nil || got.First != seq {
				t.Errorf("%s, in flight %v: %+v, want it to begin at %d; %v", name, inFlight, got, seq, err)
			}
		}
	}
}
