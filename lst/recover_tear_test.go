package lst

import (
	"bytes"
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// shortWrite returns how much of a write reaches the file if the write fails after about n bytes.
// Linux and the devices stop between two sectors. Only the mapped writes of Buffered mode can stop
// anywhere.
func (m *modelRun) shortWrite(n int) int {
	switch {
	case m.opt.Mode == Buffered:
		return n
	case m.shape.NoDirect || m.s.active.head.block == 1: // such writes begin anywhere in a sector
		return n / vfs.SectorBytes << 30
	}
	return n &^ (vfs.SectorBytes - 1)
}

type tearShape struct {
	mode Mode
	disk vfs.MemOptions
}

var tearShapes = []tearShape{
	{mode: Direct},
	{mode: Direct, disk: vfs.MemOptions{BlockBytes: 4096}},
	{mode: Direct, disk: vfs.MemOptions{NoDirect: true}},
	{mode: Buffered, disk: vfs.MemOptions{ReadyBytes: 16 << 10}},
}

// lastWrites is a store that has crashed after some writes that no later one claims.
type lastWrites struct {
	disk    *vfs.Mem
	opt     Options
	path    string
	before  []byte // the file without them
	after   []byte
	frames  []Location
	records [][]byte // of sid(1), from sequence 0
	sure    int      // the records before them
}

// newLastWrites commits each list of records in one batch. If rolls is set, the first batch begins
// a segment.
func newLastWrites(t *testing.T, shape tearShape, rolls bool, batches ...[][]byte) *lastWrites {
	t.Helper()
	w := &lastWrites{disk: vfs.NewMem(shape.disk)}
	w.opt = Options{FS: w.disk, Mode: shape.mode, SegmentBytes: 64 << 10, Inline: true, Random: counter(7)}
	s := mustOpen(t, "/db", w.opt)
	commit := func(d Durability, records ...[]byte) Location {
		var b Batch
		for _, data := range records {
			b.Append(sid(1), uint64(len(w.records)), data)
			w.records = append(w.records, data)
		}
		at, err := s.Commit(&b, d)
		if err != nil {
			t.Fatal(err)
		}
		return at
	}
	commit(Forced, payload(1, 0, 300))
	if rolls {
		s.mu.Lock()
		_, err := s.beforeRoll()
		err = errors.Join(err, s.roll())
		s.mu.Unlock()
		if err != nil {
			t.Fatal(err)
		}
	}
	w.sure, w.path = len(w.records), s.active.path
	w.before, _ = w.disk.ReadFile(w.path)
	for _, records := range batches {
		durability := Forced
		if len(batches) > 1 {
			durability = Acknowledged
		}
		w.frames = append(w.frames, commit(durability, records...))
	}
	w.after, _ = w.disk.ReadFile(w.path)
	w.before = append(w.before, make([]byte, len(w.after)-len(w.before))...)
	w.disk = w.disk.Clone()
	return w
}

// with returns options for a copy of the disk on which the file has other contents.
func (w *lastWrites) with(file []byte) Options {
	disk, opt := w.disk.Clone(), w.opt
	disk.WriteFile(w.path, file)
	opt.FS = disk
	return opt
}

func (w *lastWrites) model() *model {
	m := newModel()
	for seq, data := range w.records {
		m.apply([]mop{{code: opAppend, id: sid(1), seq: uint64(seq), val: string(data)}})
	}
	return m
}

// checkDamage expects that every way to open the store reports damage, or that nothing is lost.
func (w *lastWrites) checkDamage(file []byte) error {
	s, _, err := Open("/db", w.with(file))
	if err == nil {
		return lossesCover(w.model(), s.View(), nil)
	}
	if !errors.As(err, new(*Corruption)) {
		return err
	}
	if _, err := OpenReadOnly("/db", w.with(file)); !errors.As(err, new(*Corruption)) {
		return fmt.Errorf("a reader does not see the damage: %w", err)
	}
	opt := w.with(file)
	losses, err := salvaged("/db", opt, opt.FS.(*vfs.Mem), w.model())
	if len(losses) > 0 && losses[0].All {
		return fmt.Errorf("one bit costs everything: %v", losses[0])
	}
	return err
}

// No flipped bit in the last writes passes for a tear: not in a head, a link, a payload or padding.
func TestAFlippedBitInTheLastWriteIsDamage(t *testing.T) {
	records := [][]byte{payload(1, 1, 100), payload(1, 2, 500)}
	for _, shape := range tearShapes {
		for _, rolls := range []bool{false, true} {
			for _, batches := range [][][][]byte{{records}, {records[:1], records[1:]}} {
				w := newLastWrites(t, shape, rolls, batches...)
				first, last := w.frames[0], w.frames[len(w.frames)-1]
				from := first.Offset
				if rolls {
					from -= frameHeadBytes + 16
				}
				for off := from; off < last.Offset+int64(last.Length)+600; off += 1 + (off-from)/44*13 {
					file := bytes.Clone(w.after)
					if file[off] ^= 1 << (off % 8); file[off] == 0 && shape.mode == Buffered {
						file[off] = w.after[off] ^ 1<<((off+1)%8) // a missing byte may be a hole
					}
					if err := w.checkDamage(file); err != nil {
						t.Fatalf("%+v, rolls %v, batches at %v, offset %d: %v", shape, rolls, w.frames, off, err)
					}
				}
			}
		}
	}
}

// A page of zeros hides damage only in its own record.
func TestZerosInAnotherRecordExplainNoDamage(t *testing.T) {
	page := make([]byte, 2000)
	for _, records := range [][][]byte{{page, payload(1, 2, 700)}, {payload(1, 1, 700), page}} {
		w := newLastWrites(t, tearShapes[0], false, records)
		file := bytes.Clone(w.after)
		copy(file[bytes.Index(file, []byte("s1-"+fmt.Sprint(1+len(records[0])/2000)))-300:], "noise")
		if _, _, err := Open("/db", w.with(file)); !errors.As(err, new(*Corruption)) {
			t.Errorf("records of %d and %d bytes: %v", len(records[0]), len(records[1]), err)
		}
	}
}

func TestNoiseOverTheLastHeadIsDamageInDirectMode(t *testing.T) {
	for _, shape := range tearShapes[:3] {
		w := newLastWrites(t, shape, false, [][]byte{payload(1, 1, 900)})
		file := bytes.Clone(w.after)
		copy(file[w.frames[0].Offset:], "noise that covers the whole head")
		opt := w.with(file)
		if losses, err := salvaged("/db", opt, opt.FS.(*vfs.Mem), w.model()); err != nil || len(losses) == 0 {
			t.Errorf("%+v: losses %v: %v", shape, losses, err)
		}
	}
}

// A device that fails in the middle of a sector has damaged it. A salvage still opens the store.
func TestAWriteThatFailsWithinASectorIsDamage(t *testing.T) {
	disk, opt := memStore(1, Direct)
	s := mustOpen(t, "/db", opt)
	appendOne(t, s, sid(1), 0, payload(1, 0, 300), Forced)
	disk.Inject(vfs.Fault{Ops: vfs.OpWrite, Times: 1, Err: syscall.EIO, ShortBytes: 200})
	var b Batch
	b.Append(sid(1), 1, payload(1, 1, 300))
	if _, err := s.Commit(&b, Forced); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	opt.FS, opt.Salvage = disk.Clone(), true
	s, report, err := Open("/db", opt)
	if err != nil || len(report.Losses) != 1 || report.Losses[0].From != 1 || !s.View().Has(sid(1), 0) {
		t.Fatalf("losses %v: %v", report.Losses, err)
	}
}

// sparseRecord has runs of zeros and lone bits, which a lost sector can turn into what looks like
// padding or a flipped bit.
func sparseRecord(r *rand.Rand) []byte {
	data := make([]byte, r.IntN(800))
	switch r.IntN(3) {
	case 0:
		counter(byte(r.Uint32()))(data)
	case 1:
		counter(byte(r.Uint32()))(data[:len(data)/3])
	default:
		data = append(data, 1)
	}
	return data
}

// Whichever sectors of the last writes reach the disk, the store opens without a salvage, and has a
// prefix of the records.
func TestEverySubsetOfTheLastSectorsIsATear(t *testing.T) {
	for seed := range uint64(32) {
		r := rand.New(rand.NewPCG(seed, 1))
		batches := make([][][]byte, 1+r.IntN(2))
		for i := range batches {
			batches[i] = [][]byte{sparseRecord(r), sparseRecord(r)}
		}
		w := newLastWrites(t, tearShapes[seed%4], seed%5 == 3, batches...)
		var changed []int
		for off := 0; off < len(w.after); off += tearBytes {
			if !bytes.Equal(w.before[off:off+tearBytes], w.after[off:off+tearBytes]) {
				changed = append(changed, off)
			}
		}
		for kept := range uint(1) << len(changed) {
			file := bytes.Clone(w.before)
			for i, off := range changed {
				if kept&(1<<i) != 0 {
					copy(file[off:off+tearBytes], w.after[off:])
				}
			}
			s, _, err := Open("/db", w.with(file))
			if err != nil {
				t.Fatalf("seed %d, sectors %b of %v: %v", seed, kept, changed, err)
			}
			st, _ := s.View().Stat(sid(1))
			if st.Count != st.EOF || int(st.EOF) < w.sure ||
				bits.OnesCount(kept) == len(changed) && int(st.EOF) != len(w.records) {
				t.Fatalf("seed %d, sectors %b of %v: %+v of %d records", seed, kept, changed, st, len(w.records))
			}
		}
	}
}

// A copy may have met the last write, and lack less than a sector of it. It must also open the
// second time, when it has a lock file.
func TestASmallHoleInTheLastWriteOfACopyStaysATear(t *testing.T) {
	w := newLastWrites(t, tearShapes[0], false, [][]byte{payload(1, 1, 900)})
	file := bytes.Clone(w.after)
	clear(file[w.frames[0].Offset+192:][:64])
	opt := w.with(file)
	if err := opt.FS.Remove("/db/" + lockName); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if v := mustOpen(t, "/db", opt).View(); !v.Has(sid(1), 0) || v.Has(sid(1), 1) {
			t.Fatal("the copy does not end before the hole")
		}
		opt.FS = opt.FS.(*vfs.Mem).Clone()
	}
}

// A process that is killed while it copies into the page cache leaves any part of a write, and the
// missing bytes may have just one bit.
func TestAPartOfABufferedWriteIsATear(t *testing.T) {
	w := newLastWrites(t, tearShapes[3], false, [][]byte{append(payload(1, 1, 100), 1)})
	from, length := w.frames[0].Offset, int64(w.frames[0].Length)
	for n := int64(1); n < length; n++ {
		for _, hole := range [][2]int64{{0, min(alignUp(from+n, holeBytes)-from, length)}, {n, length}} {
			file := bytes.Clone(w.after)
			clear(file[from+hole[0] : from+hole[1]])
			if _, _, err := Open("/db", w.with(file)); err != nil {
				t.Fatalf("without the bytes %v of %d: %v", hole, length, err)
			}
		}
	}
}

// Without direct I/O, writes share sectors. The power fails when the second of two writes is on the
// disk, and the first one is missing from the sector that they share.
func TestALaterWriteInTheSameSectorLeavesATear(t *testing.T) {
	for size := 0; size < 2*tearBytes; size += 13 {
		for _, before := range []int{0, 320} { // the second one puts the head across two sectors
			disk := vfs.NewMem(vfs.MemOptions{Seed: 1, NoDirect: true})
			opt := Options{FS: disk, Mode: Direct, SegmentBytes: minSegmentBytes, Inline: true}
			s := mustOpen(t, "/db", opt)
			appendOne(t, s, sid(1), 0, make([]byte, before+30), Forced)

			var writes [2]Write
			for i := range writes {
				var b Batch
				b.Append(sid(2+i), 0, payload(1, 1, size*(1-i)))
				w, err := s.Prepare(&b)
				if err != nil {
					t.Fatal(err)
				}
				writes[i] = w
			}
			first := writes[0]
			first.Buffer = first.Buffer[:max(0, writes[1].Offset&^(tearBytes-1)-first.Offset)]
			if err := errors.Join(writes[1].Execute(), first.Execute()); err != nil {
				t.Fatal(err)
			}

			opt.FS = disk.Crash()
			s, _, err := Open("/db", opt)
			if err != nil || !s.View().Has(sid(1), 0) {
				t.Fatalf("%d bytes after %d: %v", size, before, err)
			}
		}
	}
}
