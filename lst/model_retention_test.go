package lst

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lst/vfs"
)

// testClock is a clock that moves only when a test says so.
type testClock struct{ passed atomic.Int64 }

func (c *testClock) now() time.Time {
	return time.Unix(1_700_000_000, 0).Add(time.Duration(c.passed.Load()))
}
func (c *testClock) pass(d time.Duration) { c.passed.Add(int64(d)) }

// retentionRun is a writer beside RetainAge. The seed decides what the writer does, and the
// scheduler decides where retention is at that moment.
type retentionRun struct {
	t     *testing.T
	r     *rand.Rand
	clock testClock
	disk  *vfs.Mem
	opt   Options
	s     *Store
	born  map[StreamID]map[uint64]time.Time // the records that the writer has not removed
}

// write commits one change to a stream. Retention may come first, and the store then refuses it.
func (m *retentionRun) write() {
	id := sid(1000 + m.r.IntN(3)) // after the idle streams, so that retention takes a while to get here
	st, _ := m.s.View().Stat(id)
	born := maps.Clone(m.born[id])
	seq := st.EOF
	within := st.Trim + m.r.Uint64N(st.EOF-st.Trim+1)
	var b Batch
	switch m.r.IntN(10) {
	case 0:
		b.Truncate(id, within)
		maps.DeleteFunc(born, func(k uint64, _ time.Time) bool { return k >= within })
		seq = within
	case 1:
		b.DeleteStream(id)
		born = nil
		seq = 0
	case 2:
		seq = within // a replacement, or the filling of a hole
	case 3:
		seq += m.r.Uint64N(400)
	}
	if born == nil {
		born = map[uint64]time.Time{}
	}
	value := make([]byte, m.r.IntN(2000))
	realdata.Fill(value, realdata.Kind(m.r.IntN(int(realdata.Kinds))), m.r.Uint64())
	for range 1 + m.r.IntN(4) {
		b.Replace(id, seq, value)
		born[seq] = m.clock.now()
		seq++
	}
	var err error
	if m.r.IntN(3) > 0 {
		_, err = m.s.Commit(&b, Durability(m.r.IntN(2)))
	} else {
		err = m.commitInSteps(&b)
	}
	if err == nil {
		m.born[id] = born
	} else if !errors.Is(err, ErrTrimmed) {
		m.t.Fatal(err)
	}
}

func (m *retentionRun) commitInSteps(b *Batch) error {
	w, err := m.s.Prepare(b)
	if err != nil {
		return err
	}
	if err := m.s.Complete(w, w.Execute()); err != nil {
		return err
	}
	m.s.mu.Lock()
	defer m.s.mu.Unlock()
	return m.s.waitCompleted(w.Ticket)
}

// writeBesideRetention lets time pass, and writes while retention works.
func (m *retentionRun) writeBesideRetention(d time.Duration) {
	m.clock.pass(d)
	done := make(chan error, 1)
	go func() { _, err := m.s.Reclaim(); done <- err }()
	for range 1 + m.r.IntN(6) {
		for range m.r.IntN(300) {
			m.s.Stats() // takes the lock, as retention does
		}
		m.write()
	}
	if err := <-done; err != nil {
		m.t.Fatal(err)
	}
}

func (m *retentionRun) restart() {
	if m.r.IntN(2) == 0 {
		m.s.reclaimMu.Lock() // Clone is one moment, and so is kill -9
		m.opt.FS = m.disk.Clone()
		m.s.reclaimMu.Unlock()
	}
	if err := m.s.Close(); err != nil {
		m.t.Fatal(err)
	}
	m.clock.pass(time.Duration(m.r.IntN(40)) * time.Minute)
	m.disk = m.opt.FS.(*vfs.Mem)
	m.s = mustOpen(m.t, "/db", m.opt)
}

func (m *retentionRun) checkYoungRecords(step int) {
	for id, born := range m.born {
		for _, seq := range slices.Sorted(maps.Keys(born)) {
			age := m.clock.now().Sub(born[seq])
			if age >= m.opt.RetainAge {
				delete(born, seq)
			} else if _, err := m.s.View().Get(id, seq, nil); err != nil {
				m.t.Fatalf("step %d: record %d of %v, at the age of %v: %v", step, seq, id, age, err)
			}
		}
	}
}

func runRetentionModel(t *testing.T, seed uint64, steps int) {
	m := &retentionRun{t: t, r: rand.New(rand.NewPCG(seed, 79)), born: map[StreamID]map[uint64]time.Time{}}
	m.disk = vfs.NewMem(vfs.MemOptions{Seed: seed})
	m.opt = Options{FS: m.disk, Mode: Mode(m.r.IntN(2)), SegmentBytes: 64 << 10 << m.r.IntN(3), RetainAge: time.Hour,
		TailCacheBytes: -1, Now: m.clock.now}
	m.s = mustOpen(t, "/db", m.opt)
	defer func() { _ = m.s.Close() }()
	var idle Batch
	for n := range 250 {
		idle.Append(sid(n), 0, nil)
	}
	if _, err := m.s.Commit(&idle, Forced); err != nil {
		t.Fatal(err)
	}
	for step := range steps {
		switch k := m.r.IntN(20); {
		case k < 6:
			m.writeBesideRetention(time.Duration(60+m.r.IntN(30)) * time.Minute)
		case k < 18:
			m.writeBesideRetention(time.Duration(m.r.IntN(20)) * time.Minute)
		default:
			m.restart()
		}
		m.checkYoungRecords(step)
	}
	// An idle store lets go of everything, even if it never runs for as long as RetainAge.
	for range 12 {
		m.restart()
		m.clock.pass(10 * time.Minute)
		if _, err := m.s.Reclaim(); err != nil {
			t.Fatal(err)
		}
	}
	if st := m.s.Stats(); st.Records != 0 {
		t.Fatalf("%d records are left after two idle hours", st.Records)
	}
}

// RetainAge deletes no young record, whatever the writer does, and in the end every old one.
func TestModelOfRetention(t *testing.T) {
	first, last := uint64(1), uint64(*modelSeeds)
	if underRace && last == 40 {
		last = 10
	}
	if *modelSeed != 0 {
		first, last = *modelSeed, *modelSeed
	}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runRetentionModel(t, seed, *modelSteps/10) })
	}
}
