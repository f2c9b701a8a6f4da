package lst

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

func mustOpenReadOnly(t *testing.T, dir string, opt Options) *Reader {
	t.Helper()
	r, err := OpenReadOnly(dir, opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	return r
}

func commitAll(t *testing.T, s *Store, ops ...mop) {
	t.Helper()
	var b Batch
	fill(&b, ops)
	if _, err := s.Commit(&b, Acknowledged); err != nil {
		t.Fatal(err)
	}
}

func mustRefreshLikeOpen(t *testing.T, r *Reader) viewState {
	t.Helper()
	state, err := refreshLikeOpen(r)
	if err != nil {
		t.Fatal(err)
	}
	return state
}

func allocatedBytes() int64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.TotalAlloc)
}

func TestRefreshCostsOnlyWhatIsNew(t *testing.T) {
	const streams, depth, polls = 5000, 10, 50
	for mode, mostRead := range map[Mode]int64{Buffered: 4 << 10, Direct: 256 << 10} {
		disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
		s := mustOpen(t, "/db", Options{FS: disk, Mode: mode, Inline: true, MinSegmentBytes: 8 << 20})
		for seq := range uint64(depth) {
			var ops []mop
			for i := range streams {
				ops = append(ops, mop{code: opAppend, id: sid(i), seq: seq, val: "old"})
			}
			commitAll(t, s, ops...)
		}
		if err := s.Snapshot(); err != nil {
			t.Fatal(err)
		}

		counted := &countFS{FS: disk}
		r := mustOpenReadOnly(t, "/db", Options{FS: counted, Now: func() time.Time { return time.Unix(1, 0) }})
		counted.bytes.Store(0)
		counted.calls.Store(0)
		var allocated int64
		for i := range polls {
			appendOne(t, s, sid(i), depth, []byte("new"), Forced)
			allocated -= allocatedBytes()
			err := r.Refresh()
			allocated += allocatedBytes()
			if got, _ := r.View().Get(sid(i), depth, nil); err != nil || string(got) != "new" {
				t.Fatalf("mode %d: poll %d finds %q: %v", mode, i, got, err)
			}
		}
		read, calls := counted.bytes.Load()/polls, counted.calls.Load()/polls
		t.Logf("mode %d: a poll reads %d bytes in %d calls, and allocates %d", mode, read, calls, allocated/polls)
		if read > mostRead || calls > 30 || allocated/polls > 32<<10 {
			t.Errorf("mode %d: that is too much", mode)
		}
	}
}

// followed is a store with a Reader that has followed it for a few commits.
type followed struct {
	disk   *vfs.Mem
	opt    Options
	s      *Store
	reader *Reader
	eof    uint64
}

func newFollowed(t *testing.T, mode Mode) *followed {
	f := &followed{}
	f.disk, f.opt = memStore(71, mode)
	f.opt.SegmentBytes = 1 << 20
	f.s = mustOpen(t, "/db", f.opt)
	f.add(t, 100)
	f.reader = mustOpenReadOnly(t, "/db", Options{FS: f.disk, Now: tickingClock()})
	f.add(t, 100)
	mustRefreshLikeOpen(t, f.reader)
	return f
}

func (f *followed) add(t *testing.T, size int) Location {
	f.eof++
	return appendOne(t, f.s, sid(1), f.eof-1, bytes.Repeat([]byte{byte(f.eof)}, size), Forced)
}

// change edits the bytes of a batch on the disk.
func (f *followed) change(t *testing.T, at Location, edit func(batch []byte)) {
	path := segmentPath("/db", at.Segment)
	data, err := f.disk.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	edit(data[at.Offset:][:at.Length])
	f.disk.WriteFile(path, data)
}

// restart kills the writer, and continues at the end that the next one finds.
func (f *followed) restart(t *testing.T) {
	f.disk.Kill()
	f.s = mustOpen(t, "/db", f.opt)
	stat, _ := f.s.View().Stat(sid(1))
	f.eof = stat.EOF
}

func TestRefreshReportsDamage(t *testing.T) {
	for name, edit := range map[string]func([]byte){
		"a flipped bit":  func(b []byte) { b[len(b)/2] ^= 1 },
		"a zeroed batch": func(b []byte) { clear(b) },
	} {
		for _, mode := range []Mode{Buffered, Direct} {
			f := newFollowed(t, mode)
			damaged := f.add(t, 2*cleanWindow)
			f.add(t, 100)
			f.change(t, damaged, edit)
			for range 2 {
				if err := f.reader.Refresh(); !errors.As(err, new(*Corruption)) {
					t.Errorf("%s, mode %d: %v", name, mode, err)
				}
			}
			if stat, _ := f.reader.View().Stat(sid(1)); stat.EOF != 2 {
				t.Errorf("%s, mode %d: after the error, the Reader shows %+v", name, mode, stat)
			}
		}
	}
}

func TestRefreshReportsAMissingSegment(t *testing.T) {
	f := newFollowed(t, Buffered)
	for f.add(t, 300_000).Segment < 3 {
		mustRefreshLikeOpen(t, f.reader)
	}
	if err := f.disk.Remove(segmentPath("/db", 1)); err != nil {
		t.Fatal(err)
	}
	var damage *Corruption
	if err := f.reader.Refresh(); !errors.As(err, &damage) || !damage.Missing {
		t.Fatal(err)
	}
}

// The last write is torn, before or after the Reader has seen it. The next writer reuses its
// sequence.
func TestRefreshAcrossATear(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		for _, size := range []int{5000, 2 * nearBytes} {
			for _, seen := range []bool{false, true} {
				f := newFollowed(t, mode)
				torn := f.add(t, size)
				if seen {
					mustRefreshLikeOpen(t, f.reader)
				}
				f.change(t, torn, func(b []byte) { clear(b[len(b)/2:]) })
				if !seen || size <= nearBytes {
					mustRefreshLikeOpen(t, f.reader)
				}
				f.restart(t)
				for range 2 {
					f.add(t, 10)
					if got := mustRefreshLikeOpen(t, f.reader).stats[sid(1)]; got.Bytes > 220 {
						t.Fatalf("mode %d, %d bytes, seen %v: the torn record is there: %+v", mode, size, seen, got)
					}
				}
			}
		}
	}
}

func TestRefreshAfterASalvage(t *testing.T) {
	f := newFollowed(t, Buffered)
	damaged := f.add(t, 5000)
	f.add(t, 100)
	mustRefreshLikeOpen(t, f.reader)
	f.change(t, damaged, func(b []byte) { clear(b) })
	f.opt.Salvage = true
	f.restart(t)
	for range 2 {
		f.add(t, 100)
		mustRefreshLikeOpen(t, f.reader)
	}
	if f.reader.View().Has(sid(1), 2) {
		t.Error("the Reader still lists the lost record")
	}
}

// The directory is replaced with an older copy, which then gets other records of the same size.
func TestRefreshAfterARestore(t *testing.T) {
	f := newFollowed(t, Buffered)
	fs := &switchedFS{f.disk}
	r := mustOpenReadOnly(t, "/db", Options{FS: fs})
	older := f.disk.Clone()
	f.add(t, 100)
	mustRefreshLikeOpen(t, r)

	fs.FS, f.opt.FS = older, older
	s := mustOpen(t, "/db", f.opt)
	appendOne(t, s, sid(2), 2, make([]byte, 100), Forced)
	appendOne(t, s, sid(2), 3, make([]byte, 100), Forced)
	mustRefreshLikeOpen(t, r)
}

// blindFS shows zeros in place of some bytes, in the next read that has them.
type blindFS struct {
	vfs.FS
	hidden *Location
}

type blindFile struct {
	vfs.File
	hidden *Location
}

func (b blindFS) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := b.FS.Open(name, flag)
	return blindFile{f, b.hidden}, err
}

func (f blindFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if from := f.hidden.Offset - off; from >= 0 && from+int64(f.hidden.Length) <= int64(n) {
		clear(p[from:][:f.hidden.Length])
		*f.hidden = Location{}
	}
	return n, err
}

// A read beside a write can miss the write's last batch, which then looks like padding.
func TestRefreshMissesNoBatchThatLookedLikePadding(t *testing.T) {
	for _, more := range []bool{false, true} {
		f := newFollowed(t, Direct)
		var hidden Location
		r := mustOpenReadOnly(t, "/db", Options{FS: blindFS{f.disk, &hidden}})

		var first, second Batch
		first.Append(sid(2), 0, []byte("first"))
		second.Append(sid(2), 1, []byte("second"))
		first.sum()
		second.sum()
		second.done = make(chan commitResult, 1)
		f.s.commitSome([]*Batch{&first, &second}, &first, new(error)) // in one write
		at, err := f.s.View().Locate(sid(2), 0)
		if err != nil || !f.s.View().Has(sid(2), 1) {
			t.Fatal(err)
		}
		if more {
			f.add(t, 100)
		}

		hidden = Location{Offset: at.Offset + int64(at.Length), Length: second.Bytes()}
		if err := r.Refresh(); err != nil || hidden.Length != 0 {
			t.Fatalf("%v; still hidden: %+v", err, hidden)
		}
		if got := mustRefreshLikeOpen(t, r).stats[sid(2)]; got.Count != 2 {
			t.Fatalf("the stream has %+v", got)
		}
	}
}

// Only a load seals leaves, so a Reader that never loaded would keep a slot for every record.
func TestAFollowerFreesItsSlots(t *testing.T) {
	defer func(old int) { followOps = old }(followOps)
	followOps = 4 * leafSlots
	f := newFollowed(t, Buffered)
	for range 40 {
		var ops []mop
		for range leafSlots {
			ops = append(ops, mop{code: opAppend, id: sid(1), seq: f.eof})
			f.eof++
		}
		commitAll(t, f.s, ops...)
		if err := f.reader.Refresh(); err != nil {
			t.Fatal(err)
		}
	}
	open := 0
	for _, l := range f.reader.View().index.find(ptr(sid(1))).list() {
		if l.open.Load() != nil {
			open++
		}
	}
	if open > 12 {
		t.Errorf("%d of 40 leaves are open", open)
	}
}

// Views keep their state while later calls of Refresh change the same streams, leaves and keys.
func TestOldViewsBesideRefresh(t *testing.T) {
	_, opt := memStore(72, Buffered)
	opt.SegmentBytes = 1 << 20
	s := mustOpen(t, "/db", opt)
	commitAll(t, s, mop{code: opPut, key: "k"})
	r := mustOpenReadOnly(t, "/db", Options{FS: opt.FS})
	random := rand.New(rand.NewPCG(72, 0))
	want := newModel()
	want.kvs["k"] = ""

	var wg sync.WaitGroup
	defer wg.Wait()
	for round := range 150 {
		var ops []mop
		for range 6 {
			id, val := sid(random.IntN(4)), fmt.Sprint(round)
			eof := want.eof(id)
			batch := []mop{{code: opPut, key: "k" + val[:random.IntN(len(val))], val: val}}
			switch k := random.IntN(20); {
			case k < 10 || eof == 0:
				for i := range uint64(random.IntN(100)) {
					batch = append(batch, mop{code: opAppend, id: id, seq: eof + i, val: val})
				}
			case k < 13:
				batch = append(batch, mop{code: opReplace, id: id, seq: random.Uint64N(eof), val: val})
			case k < 15:
				batch = append(batch, mop{code: opTruncate, id: id, before: eof - random.Uint64N(min(eof, 300))})
			case k < 17:
				batch = append(batch, mop{code: opTrim, id: id, before: random.Uint64N(eof)/2 + 1})
			case k < 19:
				batch = append(batch, mop{code: opDelete, key: "k" + val[:1]})
			default:
				batch = append(batch, mop{code: opDropStream, id: id})
			}
			if want.refuses(batch) == nil {
				want.apply(batch)
				ops = append(ops, batch...)
			}
		}
		commitAll(t, s, ops...)
		if round%50 == 49 {
			r.trail = nil // so that there are sealed leaves
		}
		if err := r.Refresh(); err != nil {
			t.Fatal(err)
		}
		view, then := r.View(), want.clone()
		check := func() {
			if d := then.differs(view); d != "" {
				t.Errorf("the view of round %d: %s", round, d)
			}
		}
		wg.Go(check)
		defer check()
	}
}
