package lst

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

var besideFor = flag.Duration("lst.beside", 2*time.Second, "how long TestModelBesideWriter runs")

// besideStreams is the number of streams in TestModelBesideWriter. That test reads concurrently
// with the writer, whereas TestModel reads between steps. The operations and the state after each
// are generated in advance. A read that starts after step lo and ends during step hi must return
// one of the states from lo to hi.
//
// Stream 0 grows, is trimmed, and truncated at its end, 1 has holes that fill in any order and
// records that are replaced, 2 is deleted and begun again.
const besideStreams = 3

type besideScript struct {
	batches [][]mop
	ends    []int                 // per batch: the steps up to its end
	stats   [][besideStreams]Stat // per step
	there   [][besideStreams]bool
	lives   [besideStreams]map[uint64][]besideLife
	kvs     []map[string]string // per batch
}

// besideLife says during which steps a record had a value.
type besideLife struct {
	from, to int
	val      string
}

const besideForever = math.MaxInt

// step records one operation after it was applied to m.
func (s *besideScript) step(m *model, op mop) {
	n := len(s.stats)
	var stats [besideStreams]Stat
	var there [besideStreams]bool
	if n > 0 {
		stats, there = s.stats[n-1], s.there[n-1]
	}
	if op.code != opPut && op.code != opDelete {
		i := int(op.id[7])
		st := m.streams[op.id]
		stats[i], there[i] = statOf(st), st != nil
		switch op.code {
		case opAppend, opReplace:
			if l := s.lives[i][op.seq]; len(l) > 0 {
				l[len(l)-1].to = min(l[len(l)-1].to, n)
			}
			s.lives[i][op.seq] = append(s.lives[i][op.seq], besideLife{n, besideForever, op.val})
		default:
			for seq, l := range s.lives[i] {
				if st == nil || seq < st.trim || seq >= st.eof {
					l[len(l)-1].to = min(l[len(l)-1].to, n)
				}
			}
		}
	}
	s.stats, s.there = append(s.stats, stats), append(s.there, there)
}

func statOf(st *mstream) Stat {
	if st == nil {
		return Stat{}
	}
	w := Stat{Trim: st.trim, First: st.eof, EOF: st.eof, Count: uint64(len(st.recs))}
	for seq, val := range st.recs {
		w.First, w.Bytes = min(w.First, seq), w.Bytes+uint64(len(val))
	}
	for w.Contiguous = w.First; ; w.Contiguous++ {
		if _, ok := st.recs[w.Contiguous]; !ok {
			return w
		}
	}
}

func drawBeside(seed uint64, batches int) *besideScript {
	r := rand.New(rand.NewPCG(seed, 5))
	s := &besideScript{}
	for i := range s.lives {
		s.lives[i] = map[uint64][]besideLife{}
	}
	m := newModel()
	s.step(m, mop{code: opPut})
	s.ends, s.kvs = []int{0}, []map[string]string{{}}
	for k := 1; k <= batches; k++ {
		var ops []mop
		add := func(op mop) {
			if op.code == opAppend || op.code == opReplace {
				op.val = fmt.Sprintf("%d/%d/%d %0*d", op.id[7], op.seq, k, 20+r.IntN(200), k)
			}
			if m.refuses([]mop{op}) != nil {
				return
			}
			ops = append(ops, op)
			m.apply([]mop{op})
			s.step(m, op)
		}
		for range 1 + r.IntN(3) {
			add(mop{code: opAppend, id: sid(0), seq: m.latest(0)})
		}
		if r.IntN(12) == 0 {
			add(mop{code: opTruncate, id: sid(0), before: m.latest(0) - min(m.latest(0), uint64(r.IntN(40)))})
			add(mop{code: opAppend, id: sid(0), seq: m.latest(0)})
		}
		if r.IntN(10) == 0 {
			add(mop{code: opTrim, id: sid(0), before: m.latest(0) - min(m.latest(0), uint64(r.IntN(200)))})
		}
		for range r.IntN(3) {
			end := m.latest(1)
			switch r.IntN(12) {
			case 0, 1, 2, 3, 4:
				add(mop{code: opAppend, id: sid(1), seq: end + uint64(r.IntN(4))})
			case 5:
				add(mop{code: opReplace, id: sid(1), seq: end - min(end, uint64(r.IntN(60)))})
			case 6:
				if r.IntN(4) == 0 {
					add(mop{code: opTrim, id: sid(1), before: end - min(end, uint64(r.IntN(100)))})
				}
			default:
				add(mop{code: opAppend, id: sid(1), seq: end - min(end, uint64(r.IntN(60)))})
			}
		}
		if r.IntN(50) == 0 {
			add(mop{code: opDropStream, id: sid(2)})
			add(mop{code: opAppend, id: sid(2), seq: uint64(r.IntN(3))})
		}
		add(mop{code: opAppend, id: sid(2), seq: m.latest(2)})
		add(mop{code: opPut, key: "batch", val: fmt.Sprint(k)})
		for i := range 4 {
			if r.IntN(4) == 0 {
				add(mop{code: opDelete, key: fmt.Sprint("k", i)})
			} else {
				add(mop{code: opPut, key: fmt.Sprint("k", i), val: fmt.Sprint(k)})
			}
		}
		kvs := map[string]string{}
		for key, val := range m.kvs {
			kvs[key] = val
		}
		s.batches, s.ends, s.kvs = append(s.batches, ops), append(s.ends, len(s.stats)-1), append(s.kvs, kvs)
	}
	return s
}

func (m *model) latest(i int) uint64 {
	if st := m.streams[sid(i)]; st != nil {
		return st.eof
	}
	return 0
}

// at is the value of a record at a step, false if it is not there.
func (s *besideScript) at(stream int, seq uint64, step int) (string, bool) {
	for _, l := range s.lives[stream][seq] {
		if l.from <= step && step < l.to {
			return l.val, true
		}
	}
	return "", false
}

// first is the lowest record at or after seq at a step, false if there is none.
func (s *besideScript) first(stream int, seq uint64, step int) (uint64, bool) {
	st := &s.stats[step][stream]
	for seq = max(seq, st.First); seq < st.EOF; seq++ {
		if _, ok := s.at(stream, seq, step); ok {
			return seq, true
		}
	}
	return 0, false
}

// last is the highest record up to seq at a step, false if there is none.
func (s *besideScript) last(stream int, seq uint64, step int) (uint64, bool) {
	st := &s.stats[step][stream]
	for seq = min(seq+1, st.EOF); seq > st.First; seq-- {
		if _, ok := s.at(stream, seq-1, step); ok {
			return seq - 1, true
		}
	}
	return 0, false
}

// besideRun is one store with its writer. done and begun count batches.
type besideRun struct {
	*besideScript
	s           *Store
	dir         string
	opt         Options
	begun, done atomic.Int64
	calls       atomic.Int64
	backups     atomic.Int64
	fail        func(format string, args ...any)
}

// during calls fn and reports whether one of the steps that it may have seen passes check.
func (b *besideRun) during(fn func(), check func(step int) bool) (lo, hi int, ok bool) {
	lo = b.ends[b.done.Load()]
	fn()
	hi = b.ends[b.begun.Load()]
	b.calls.Add(1)
	for step := lo; step <= hi; step++ {
		if check(step) {
			return lo, hi, true
		}
	}
	return lo, hi, false
}

// follow tails a stream, as a consumer of all its records would.
func (b *besideRun) follow(stream int, r *rand.Rand) {
	v, next := b.s.View(), uint64(0)
	for int(b.done.Load()) < len(b.batches) {
		born := b.ends[b.done.Load()]
		it := v.Range(sid(stream), next, 1<<62)
		for more := true; more; {
			from, val := next, ""
			lo, hi, ok := b.during(func() {
				if more = it.Next(); more {
					next, val = it.Seq()+1, string(it.Value())
				}
			}, func(step int) bool {
				first, have := b.first(stream, from, step)
				return have == more && (!more || first == next-1)
			})
			if it.Err() != nil {
				b.fail("range of stream %d at %d: %v", stream, from, it.Err())
				return
			}
			if !ok && !(stream == 2 && !more) { // of a stream that was deleted the range ends
				b.fail("range of stream %d from %d: record %d %v; that was never so from step %d to %d; %+v", stream,
					from, next-1, more, lo, hi, b.stats[hi][stream])
				return
			}
			if more && !b.had(stream, next-1, val, born, hi) {
				b.fail("record %d of stream %d is %q, never so from step %d to %d", next-1, stream, val, born, hi)
				return
			}
		}
		if r.IntN(4) == 0 || stream == 2 {
			next -= min(next, uint64(r.IntN(300)))
		}
	}
}

// had reports whether a record had a value at one of the steps from lo to hi.
func (b *besideRun) had(stream int, seq uint64, val string, lo, hi int) bool {
	for _, l := range b.lives[stream][seq] {
		if l.val == val && l.from <= hi && l.to > lo {
			return true
		}
	}
	return false
}

// look checks the methods that describe a whole stream or all key-value pairs.
func (b *besideRun) look(r *rand.Rand) {
	v := b.s.View()
	var ext []Extent
	var buf []byte
	for int(b.done.Load()) < len(b.batches) {
		i := r.IntN(besideStreams)
		var st Stat
		var have bool
		if lo, hi, ok := b.during(func() { st, have = v.Stat(sid(i)) }, func(step int) bool {
			return have == b.there[step][i] && (!have || st == b.stats[step][i])
		}); !ok {
			b.fail("stat of stream %d: %+v %v, never so from step %d (%+v) to %d (%+v)", i, st, have, lo,
				b.stats[lo][i], hi, b.stats[hi][i])
			return
		}
		if lo, hi, ok := b.during(func() { ext = v.Extents(sid(i), ext[:0]) },
			func(step int) bool { return b.same(i, ext, step) }); !ok {
			b.fail("extents of stream %d: %v, never so from step %d (%+v) to %d (%+v)", i, ext, lo, b.stats[lo][i],
				hi, b.stats[hi][i])
			return
		}
		seq := st.EOF - min(st.EOF, uint64(r.IntN(250)))
		var err error
		if lo, hi, ok := b.during(func() { buf, err = v.Get(sid(i), seq, buf[:0]) }, func(step int) bool {
			val, there := b.at(i, seq, step)
			return there == (err == nil) && (err == nil && val == string(buf) || errors.Is(err, ErrNotFound) ||
				errors.Is(err, ErrTrimmed))
		}); !ok {
			b.fail("record %d of stream %d: %q %v, never so from step %d to %d", seq, i, buf, err, lo, hi)
			return
		}
		var back uint64
		if lo, hi, ok := b.during(func() {
			it := v.RangeBack(sid(i), 0, seq+1)
			if have = it.Next(); have {
				back = it.Seq()
			}
			err = it.Err()
		}, func(step int) bool {
			last, there := b.last(i, seq, step)
			return there == have && (!have || last == back)
		}); !ok || err != nil {
			b.fail("backwards from record %d of stream %d: %d %v %v, never so from step %d to %d", seq, i, back, have,
				err, lo, hi)
			return
		}
		b.keyValues(v, int(b.done.Load()), func() int { return int(b.begun.Load()) })
	}
}

// same compares extents with the state at a step.
func (b *besideRun) same(stream int, ext []Extent, step int) bool {
	count := uint64(0)
	for k, e := range ext {
		if k > 0 && ext[k-1].To >= e.From {
			return false
		}
		for seq := e.From; seq < e.To; seq++ {
			if _, ok := b.at(stream, seq, step); !ok {
				return false
			}
		}
		count += e.To - e.From
	}
	return count == b.stats[step][stream].Count
}

// keyValues checks that one call of KVs shows one batch from lo to hi, and returns that.
func (b *besideRun) keyValues(v View, lo int, hi func() int) int {
	got := map[string]string{}
	v.KVs(nil, func(key, val []byte) bool { got[string(key)] = string(val); return true })
	batch := 0
	fmt.Sscan(got["batch"], &batch)
	if batch < lo || batch > hi() || fmt.Sprint(got) != fmt.Sprint(b.kvs[batch]) {
		b.fail("key-values %v, with batch %d there were %v; done %d", got, batch, b.kvs[batch], lo)
	}
	return batch
}

// attach opens the store as another process does, and compares all of one moment.
func (b *besideRun) attach(r *rand.Rand) {
	reader, err := OpenReadOnly(b.dir, b.opt)
	if err != nil {
		b.fail("read-only open: %v", err)
		return
	}
	defer reader.Close()
	for int(b.done.Load()) < len(b.batches) {
		lo := int(b.done.Load())
		if err := reader.Refresh(); err != nil {
			b.fail("refresh: %v", err)
			return
		}
		b.moment(reader.View(), lo)
		points, err := reader.Snapshots(4)
		if err != nil {
			b.fail("snapshots: %v", err)
			return
		}
		if len(points) == 0 {
			continue
		}
		at, err := reader.At(points[r.IntN(len(points))].Number)
		if errors.Is(err, ErrNotFound) {
			continue // dropped meanwhile
		}
		if err != nil {
			b.fail("point in time: %v", err)
			return
		}
		b.moment(at.View(), 0)
		at.Close()
	}
}

// moment compares a view that stays as it is with the state after its last batch.
func (b *besideRun) moment(v View, lo int) {
	step := b.ends[b.keyValues(v, lo, func() int { return int(b.begun.Load()) })]
	for i := range besideStreams {
		if st, ok := v.Stat(sid(i)); ok != b.there[step][i] || ok && st != b.stats[step][i] {
			b.fail("a reader's stat of stream %d: %+v %v, want %+v", i, st, ok, b.stats[step][i])
		}
		it, n := v.Range(sid(i), 0, 1<<62), uint64(0)
		for next := uint64(0); it.Next(); n++ {
			if want, _ := b.first(i, next, step); want != it.Seq() {
				b.fail("a reader's range of stream %d goes to %d, record %d is there", i, it.Seq(), want)
				return
			}
			if val, _ := b.at(i, it.Seq(), step); val != string(it.Value()) {
				b.fail("a reader's record %d of stream %d: %q, want %q", it.Seq(), i, it.Value(), val)
				return
			}
			next = it.Seq() + 1
		}
		if it.Err() == nil && n != b.stats[step][i].Count || it.Err() != nil && !errors.Is(it.Err(), ErrTrimmed) {
			b.fail("a reader's range of stream %d: %d records of %d: %v", i, n, b.stats[step][i].Count, it.Err())
		}
	}
	b.calls.Add(1)
}

func (b *besideRun) write() error {
	var batch Batch
	for k, ops := range b.batches {
		fill(&batch, ops)
		b.begun.Store(int64(k + 1))
		if _, err := b.s.Commit(&batch, Durability(k%50/49)); err != nil {
			return fmt.Errorf("batch %d: %w", k, err)
		}
		b.done.Store(int64(k + 1))
	}
	return nil
}

func TestModelBesideWriter(t *testing.T) {
	calls, dropped, backups := int64(0), uint64(0), int64(0)
	defer func(n int) { cachedBytes = n }(cachedBytes)
	for seed, end := uint64(1), time.Now().Add(*besideFor); seed < 3 || time.Now().Before(end); seed++ {
		cachedBytes = int(seed%3) << 10 // so that readers read leaves back
		b := &besideRun{besideScript: drawBeside(seed, 3000), dir: "/db"}
		b.opt = Options{FS: vfs.NewMem(vfs.MemOptions{Seed: seed}), Mode: Mode(seed % 2),
			SegmentBytes: 128 << 10, MinSegmentBytes: 64 << 10, SnapshotRecords: 300, TailCacheBytes: int(seed%3) - 1}
		b.s = mustOpen(t, b.dir, b.opt)
		var failed sync.Once
		b.fail = func(format string, args ...any) {
			failed.Do(func() { t.Errorf("seed %d: %s", seed, fmt.Sprintf(format, args...)) })
		}
		var wg sync.WaitGroup
		r := rand.New(rand.NewPCG(seed, 6))
		for i, fn := range []func(*rand.Rand){
			func(r *rand.Rand) { b.follow(0, r) }, func(r *rand.Rand) { b.follow(1, r) },
			func(r *rand.Rand) { b.follow(2, r) },
			b.look, b.attach,
			func(r *rand.Rand) { b.freeze(r, 3) }, func(r *rand.Rand) { b.freeze(r, 40) },
			func(r *rand.Rand) { b.freeze(r, 1000) },
			b.backUp,
			func(*rand.Rand) {
				for int(b.done.Load()) < len(b.batches) {
					if _, err := b.s.Reclaim(); err != nil {
						b.fail("reclaim: %v", err)
						return
					}
				}
			},
		} {
			own := rand.New(rand.NewPCG(r.Uint64(), uint64(i)))
			wg.Add(1)
			go func() { defer wg.Done(); fn(own) }()
		}
		if err := b.write(); err != nil {
			b.fail("%v", err)
			b.done.Store(int64(len(b.batches)))
		}
		wg.Wait()
		calls, dropped, backups = calls+b.calls.Load(), dropped+b.s.Stats().Dropped, backups+b.backups.Load()
		if err := b.s.Close(); err != nil || t.Failed() {
			t.Fatal(err)
		}
	}
	t.Logf("%d calls, %d segments dropped, %d backups", calls, dropped, backups)
	if calls < 1000 || dropped == 0 || backups == 0 {
		t.Fatal("the readers saw too little")
	}
}
