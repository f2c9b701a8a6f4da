package lst

import (
	"bytes"
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// gatheringFS is a countFS whose files can gather if those of its file system can.
type gatheringFS struct{ *countFS }

func (g gatheringFS) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := g.countFS.Open(name, flag)
	if err != nil {
		return nil, err
	}
	if gatherer, ok := f.(*countFile).File.(vfs.Gatherer); ok {
		return struct {
			vfs.File
			vfs.Gatherer
		}{f, gatherer}, nil
	}
	return f, nil
}

// mixed is a store whose streams take turns at random.
type mixed struct {
	*Store
	dir     string
	reads   *countFS
	records [][][]byte
	bytes   int64
}

// mixing describes such a store. In a turn, a stream appends burst records of up to size bytes.
type mixing struct{ streams, burst, size, cache int }

func newMixed(t *testing.T, fsys vfs.FS, records int, c mixing) *mixed {
	m := &mixed{dir: t.TempDir(), reads: &countFS{FS: fsys}, records: make([][][]byte, c.streams)}
	m.Store = mustOpen(t, m.dir, Options{FS: gatheringFS{m.reads}, Inline: true, TailCacheBytes: c.cache})
	t.Cleanup(func() { _ = m.Close() })
	random := rand.New(rand.NewPCG(uint64(c.streams), 1))
	var b Batch
	for turn := range records / c.burst {
		i := random.IntN(c.streams)
		for range c.burst {
			seq := len(m.records[i])
			value := payload(i, seq, random.IntN(c.size))
			b.Append(sid(i), uint64(seq), value)
			m.records[i] = append(m.records[i], value)
			m.bytes += int64(len(value))
		}
		if b.Len() >= 64 || turn == records/c.burst-1 {
			if _, err := m.Commit(&b, Acknowledged); err != nil {
				t.Fatal(err)
			}
			b.Reset()
		}
	}
	return m
}

// scan checks all streams, and returns the calls and bytes that this took.
func (m *mixed) scan(t *testing.T, iterate func(View, StreamID, uint64, uint64) *Iterator) (calls, read int64) {
	t.Helper()
	m.reads.calls.Store(0)
	m.reads.bytes.Store(0)
	for i, want := range m.records {
		it, n := iterate(m.View(), sid(i), 0, math.MaxUint64), 0
		for ; it.Next(); n++ {
			if !bytes.Equal(it.Value(), want[it.Seq()]) {
				t.Fatalf("record %d of stream %d is %q", it.Seq(), i, it.Value())
			}
		}
		if it.Err() != nil || n != len(want) {
			t.Fatalf("stream %d has %d of %d records: %v", i, n, len(want), it.Err())
		}
	}
	return m.reads.calls.Load(), m.reads.bytes.Load()
}

func TestARangeReadsAheadOnlyWhatItNeeds(t *testing.T) {
	const records = 20_000
	for _, c := range []struct {
		mixing
		recordsPerCall int64
		amplification  int64
	}{
		{mixing{1, 1, 256, -1}, 25, 2},
		{mixing{200, 20, 256, -1}, 5, 3},
		{mixing{200, 1, 256, -1}, 1, 30},
		{mixing{200, 1, 256, 0}, records, 0},
	} {
		m := newMixed(t, vfs.NewMem(vfs.MemOptions{Seed: 1}), records, c.mixing)
		for _, iterate := range []func(View, StreamID, uint64, uint64) *Iterator{View.Range, View.RangeBack} {
			calls, read := m.scan(t, iterate)
			t.Logf("%+v: %d calls read %d bytes for %d", c.mixing, calls, read, m.bytes)
			if calls > records/c.recordsPerCall || read > c.amplification*m.bytes {
				t.Error("that is too much")
			}
		}
	}
}

func TestARangeGathersScatteredRecords(t *testing.T) {
	const records = 40_000
	for _, c := range []mixing{{30, 1, 256, -1}, {200, 1, 256, -1}, {200, 1, 256, 1 << 20}} {
		m := newMixed(t, vfs.OS, records, c)
		m.scan(t, View.Range) // only what was read before counts as being in memory
		for _, iterate := range []func(View, StreamID, uint64, uint64) *Iterator{View.Range, View.RangeBack} {
			calls, read := m.scan(t, iterate)
			t.Logf("%+v: %d calls read %d bytes for %d", c, calls, read, m.bytes)
			if runtime.GOOS == "linux" && (calls > records/5 || read > 4*m.bytes) {
				t.Error("that is too much")
			}
		}
	}
}

func TestARangeReportsDamageInGatheredRecords(t *testing.T) {
	const damaged = 10
	for name, damage := range map[string]func(f *os.File, at Location) error{
		"overwritten": func(f *os.File, at Location) error {
			_, err := f.WriteAt([]byte("???"), at.Offset)
			return err
		},
		"cut off": func(f *os.File, at Location) error { return f.Truncate(at.Offset) },
	} {
		m := newMixed(t, vfs.OS, 5000, mixing{100, 1, 200, -1})
		m.scan(t, View.Range)
		at, err := m.View().Locate(sid(0), damaged)
		if err != nil {
			t.Fatal(err)
		}
		f, err := os.OpenFile(segmentPath(m.dir, at.Segment), os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(damage(f, at), f.Close()); err != nil {
			t.Fatal(err)
		}

		it, n := m.View().Range(sid(0), 0, math.MaxUint64), 0
		for it.Next() {
			n++
		}
		if n != damaged || !errors.As(it.Err(), new(*Corruption)) {
			t.Errorf("%s: the range has ended after %d records with %v", name, n, it.Err())
		}
	}
}

// What an iterator has read ahead never hides a later commit.
func TestARangeSeesChangesOfGatheredRecords(t *testing.T) {
	m := newMixed(t, vfs.OS, 5000, mixing{100, 1, 200, -1})
	m.scan(t, View.Range)
	it := m.View().Range(sid(0), 0, math.MaxUint64)
	for it.Next() && it.Seq() < 3 {
	}
	commitAll(t, m.Store, mop{code: opTrim, id: sid(0), before: 6}, mop{code: opReplace, id: sid(0), seq: 7, val: "7"},
		mop{code: opTruncate, id: sid(0), before: 9}, mop{code: opAppend, id: sid(0), seq: 9, val: "9"})
	for _, want := range [][]byte{m.records[0][6], []byte("7"), m.records[0][8], []byte("9")} {
		if !it.Next() || !bytes.Equal(it.Value(), want) {
			t.Fatalf("record %d is %q, want %q: %v", it.Seq(), it.Value(), want, it.Err())
		}
	}
	if it.Next() || it.Err() != nil {
		t.Fatalf("the range goes on at %d: %v", it.Seq(), it.Err())
	}
}
