package archive

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// FuzzDecode reads any bytes as a segment object and as a pack, in every way that the archive reads
// one. It does so again with the checksums corrected, to reach the checks behind them. Nothing may
// panic, or allocate more than the size of the input explains. Give -fuzzminimizetime 10x, or
// shrinking the first new input takes a minute.
func FuzzDecode(f *testing.F) {
	for _, object := range []func(testing.TB) (Key, []byte){small, smallCompressed, smallWithPositions} {
		_, body := object(f)
		f.Add(body)
		f.Add(body[:headBytes])
		f.Add(body[len(body)-tailBytes:])
	}
	for _, c := range []Compression{NoCompression, deflate} {
		a := newArchive(f, memory.New(memory.Options{}), Options{Compression: c})
		flushPack(f, a, packPlan(testLog, 1, 1, 20), packPlan(testLog, 1, 21, 22), packPlan(testLog+1, 2, 5, 5))
		body, _, err := objstore.ReadAll(f.Context(), a.store, packNames(f, a)[0], 1<<20)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(body)

		newer := slices.Clone(body)
		newer[len(newer)-packTailBytes+44] = packFormatV2 + 1
		f.Add(newer)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for _, b := range [][]byte{b, withChecksums(slices.Clone(b))} {
			fuzzSegment(t, b)
			fuzzPack(t, b)
		}
		runtime.ReadMemStats(&after)
		most := uint64(8<<20 + 4096*len(b))
		if bytes.Contains(b, append([]byte{byte(deflate), 0}, tailMagic...)) {
			most += 16 * maxGroupBytes // each way of reading may make room for one group that is a lie
		}
		if got := after.TotalAlloc - before.TotalAlloc; got > most {
			t.Fatalf("%d bytes of input allocated %d bytes, the limit is %d", len(b), got, most)
		}
	})
}

// withChecksums corrects the checksums of a segment object or a pack, as far as they can be found.
func withChecksums(b []byte) []byte {
	le := binary.LittleEndian
	size := int64(len(b))
	if size >= headBytes && string(b[:8]) == headMagic {
		le.PutUint32(b[68:], crc(b[:68]))
	}
	if n, err := tailSize(b, size); err == nil {
		index := b[size-n:]
		end := b[size-tailBytes:]
		le.PutUint32(end[28:], crc(index[:n-tailBytes+28]))
		if t, err := parseTail(index, uint64(protocol.MaxLSN)); err == nil && t.compression == NoCompression {
			entry := int(entrySize(NoCompression, t.positions != nil))
			for i, g := range t.groups {
				to, _ := t.groupEnd(i, 0)
				le.PutUint32(index[(i+1)*entry-4:], crc(b[headBytes:][g.offset:to]))
			}
			le.PutUint32(end[28:], crc(index[:n-tailBytes+28]))
		}
		le.PutUint32(end[32:], crc(b[:size-tailBytes+32]))
	}
	if n, err := packTailSize(b, packKeyOf(b), size); err == nil {
		le.PutUint32(b[size-packTailBytes+40:], crc(b[size-n:size-packTailBytes+40]))
		if t, err := parsePackTail(b[size-n:]); err == nil {
			for i := range t.fences {
				at, n := t.block(i)
				le.PutUint32(b[at+n-4:], crc(b[at:at+n-4]))
			}
		}
	}
	return b
}

// packKeyOf returns the name that the trailer of a pack claims.
func packKeyOf(b []byte) packKey {
	k := packKey{level: 1, lowest: 1, highest: ^protocol.LogID(0), members: 1}
	if len(b) >= packTailBytes {
		end := b[len(b)-packTailBytes:]
		k.hash = [HashBytes]byte(end)
		k.members = min(max(binary.LittleEndian.Uint32(end[16:]), 1), maxPackMembers)
	}
	return k
}

func fuzzSegment(t *testing.T, b []byte) {
	key := Key{Log: testLog, Label: 3, First: 41, Last: 190, Kind: Committed}
	h, err := parseHead(b)
	if err == nil {
		key = Key{Log: h.log, Label: h.label, First: h.first, Last: h.last, Kind: Committed}
	}
	if len(b) >= tailBytes {
		key.Hash = [HashBytes]byte(b[len(b)-tailBytes:])
	}
	var records []Record
	if Decode(key, b, func(r Record) bool { records = append(records, r); return true }) == nil {
		p := protocol.Segment{Log: h.log, Label: h.label, SegStart: h.segStart, First: h.first, Last: h.last,
			CLSN: h.last, Positions: h.positions}
		_, again, err := Build(nil, p, func(yield func(Record, error) bool) {
			for _, r := range records {
				if !yield(r, nil) {
					return
				}
			}
		})
		if err != nil || again.Hash != key.Hash {
			t.Fatalf("accepted an object that is not what its hash says: %v", err)
		}
	}
	if !bytes.HasSuffix(b, []byte(packTailMagic)) {
		readEveryWay(t, holding(t, b, func(a *Archive) string { return a.KeyString(key) }), key.Log)
	}
}

func fuzzPack(t *testing.T, b []byte) {
	if bytes.HasSuffix(b, []byte(tailMagic)) {
		return
	}
	k := packKeyOf(b)
	a := holding(t, b, func(a *Archive) string { return a.packName(k) })
	log := testLog
	if err := a.NewPacks(t.Context(), map[string]bool{}, time.Time{}, func(p Packed) {
		log = min(log, p.Log)
	}); err != nil {
		t.Fatal(err)
	}
	readEveryWay(t, a, log)
	if view, info, err := a.GetPackView(t.Context(), a.packName(k), log, objstore.Whole); err == nil {
		if n, err := io.Copy(io.Discard, view); n != info.Size || err != nil {
			t.Fatalf("a view of %d bytes of a pack of %d: %v", n, info.Size, err)
		}
		_ = view.Close()
	}
	if packs, err := a.allPacks(t.Context()); err == nil && len(packs) > 0 {
		_, _ = a.merge(t.Context(), packs, keepAll) // damage is expected
	}
}

// holding returns an archive whose only object is b.
func holding(t *testing.T, b []byte, key func(*Archive) string) *Archive {
	a := newArchive(t, memory.New(memory.Options{}), Options{})
	if _, err := a.store.Put(t.Context(), key(a), b, nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	return a
}

// readEveryWay verifies, reads, scans and searches a log. A copy that verifies must be readable.
func readEveryWay(t *testing.T, a *Archive, log protocol.LogID) {
	ctx := t.Context()
	c, err := a.Contents(ctx, log)
	if err != nil {
		t.Fatal(err)
	}
	// A listing skips damage. It reports a newer format, which may hold records.
	if _, err := a.ListGenuine(ctx, log, 0); err != nil && !errors.Is(err, ErrTooNew) {
		t.Fatal(err)
	}
	if len(c.Stored) == 0 {
		return
	}
	s := &c.Stored[0]
	r := a.Reader(log)
	sound := a.Verify(ctx, s) == nil
	_, err = r.Read(ctx, s.Key.Last, Watermark{}, nil)
	for _, failed := range r.Scan(ctx, s.Key.First, s.Key.Last, Watermark{}) {
		if failed != nil {
			err = failed
		}
	}
	if sound && err != nil {
		t.Fatalf("a copy that verifies cannot be read: %v", err)
	}
	_, _ = r.Seek(ctx, 100, 1, nil) // damage is expected
}
