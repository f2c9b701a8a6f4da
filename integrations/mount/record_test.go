package mount

import (
	"bytes"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"runtime/metrics"
	"strings"
	"syscall"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files anew")

func golden(t *testing.T, path, got string) {
	t.Helper()
	if *rewrite {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(path); err != nil || got != string(want) {
		t.Errorf("%s differs (%v); a change needs a new version, and then -rewrite. Got:\n%s", path, err, got)
	}
}

func emptyTree(t testing.TB) *tree {
	file, err := unnamedFile(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	return newTree(file, attrs{Mode: syscall.S_IFDIR | 0o755, Atime: 1, Mtime: 2})
}

func (t *tree) replay(lsn uint64, data []byte, reserve func(extents int) error) error {
	var r record
	if err := r.decode(data); err != nil {
		return err
	}
	return t.replayRecord(lsn, r, len(data), reserve)
}

// sampleLog returns a valid log that has every kind of record, and its tree.
func sampleLog(t testing.TB) (log [][]byte, result *tree) {
	result = emptyTree(t)
	file := attrs{Mode: syscall.S_IFREG | 0o600, UID: 70, GID: 700, Atime: -1, Mtime: 1 << 60}
	sparse := append(append([]byte("head"), make([]byte, 100)...), "tail"...)
	for i, r := range []record{
		{kind: kindSnapshot},
		{kind: kindCreate, time: 10, ino: 2, dir: 1, name: "dir", attrs: attrs{Mode: syscall.S_IFDIR | 0o700}},
		{kind: kindCreate, time: 11, ino: 3, dir: 2, name: "file", attrs: file},
		{kind: kindCreate, time: 12, ino: 4, dir: 1, name: "link", target: "dir", attrs: attrs{Mode: syscall.S_IFLNK}},
		{kind: kindWrite, time: 13, ino: 3, size: 5000,
			body: appendPiece(appendPiece(nil, 1, sparse), 4999, []byte("!"))},
		{kind: kindZero, time: 14, ino: 3, size: 6000, offset: 2, length: 1},
		{kind: kindAttr, time: 15, ino: 3, size: 110, attrs: file},
		{kind: kindLink, time: 16, ino: 3, dir: 1, name: "second"},
		{kind: kindSnapshot},
		{kind: kindRename, time: 17, dir: 2, name: "file", needs: 5, newDir: 1, newName: "moved"},
		{kind: kindRemove, time: 18, dir: 1, name: "second", needs: 5},
		{kind: kindCarry, ino: 3, body: appendPiece(nil, 0, append([]byte("\x00h\x00ad"), make([]byte, 4091)...))},
		{kind: kindKeep, keep: 9},
		{kind: kindLease},
		{kind: kindUnmount},
	} {
		if r.kind == kindSnapshot {
			r = result.snapshot()
		}
		log = append(log, r.encode(nil))
		var back record
		if err := back.decode(log[i]); err != nil || !reflect.DeepEqual(back, r) {
			t.Fatalf("record %d is decoded as %+v, %v; want %+v", i+1, back, err, r)
		}
		if err := result.replay(uint64(i+1), log[i], result.Cache.reserve); err != nil {
			t.Fatalf("record %d: %v", i+1, err)
		}
	}
	return log, result
}

func TestGoldenRecords(t *testing.T) {
	log, whole := sampleLog(t)
	var text strings.Builder
	for _, data := range log {
		fmt.Fprintf(&text, "%s\n", hex.EncodeToString(data))
	}
	golden(t, "testdata/records.txt", text.String())

	trimmed := emptyTree(t)
	for i := 8; i < len(log); i++ {
		if err := trimmed.replay(uint64(i+1), log[i], trimmed.Cache.reserve); err != nil {
			t.Fatal(err)
		}
	}
	got := make([]byte, 6)
	if err := trimmed.Cache.read(trimmed.Inodes[3], 0, got); err != nil || string(got) != "\x00h\x00ad\x00" {
		t.Errorf("the file has %q, %v", got, err)
	}
	if !reflect.DeepEqual(trimmed.snapshot(), whole.snapshot()) || trimmed.Bytes != whole.Bytes {
		t.Error("a replay from the second snapshot gives another tree")
	}
}

// Records after a lost range may build on it. A replay resumes only where a mount has resumed.
func TestReplaySkipsRecordsAfterALoss(t *testing.T) {
	log, _ := sampleLog(t)
	tr := emptyTree(t)
	replay := func(lsn int, data []byte) {
		if err := tr.replay(uint64(lsn), data, tr.Cache.reserve); err != nil {
			t.Fatalf("record %d: %v", lsn, err)
		}
	}
	replay(1, log[0])
	replay(2, log[1])
	resumed := tr.snapshot()
	tr.broken = true
	for i := 3; i < len(log); i++ {
		replay(i+1, log[i])
	}
	if !reflect.DeepEqual(tr.snapshot(), resumed) {
		t.Error("a record after the loss was applied")
	}
	replay(100, resumed.encode(nil))
	if replay(101, log[2]); tr.Inodes[3] == nil {
		t.Error("the replay has not resumed")
	}
}

// A daemon hands these types to another release, and gob silently drops a field that it lacks.
func TestGoldenHandover(t *testing.T) {
	text := handoverVersion + "\n"
	var visit func(path string, typ reflect.Type)
	visit = func(path string, typ reflect.Type) {
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map, reflect.Array:
			visit(path, typ.Elem())
		case reflect.Struct:
			for i := range typ.NumField() {
				if f := typ.Field(i); f.IsExported() {
					visit(path+"."+f.Name, f.Type)
				}
			}
		default:
			text += fmt.Sprintln(path[1:], typ.Kind())
		}
	}
	visit("", reflect.TypeFor[handover]())
	golden(t, "testdata/handover.txt", text)
}

func TestNewerFormatsAreRefused(t *testing.T) {
	log, _ := sampleLog(t)
	log[0][len(snapshotMagic)+2] = formatVersion + 1
	for want, data := range map[string][]byte{"mount format 3": log[0], "unknown kind 13": {13}} {
		if err := new(record).decode(data); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// A page that grows with each commit must cost only its new bytes, even over old content.
func TestRewrittenPageCostsItsNewBytes(t *testing.T) {
	_, tr := sampleLog(t)
	f, lsn, random := tr.Inodes[3], tr.Last, rand.NewChaCha8([32]byte{})
	write := func(page []byte) int {
		old := make([]byte, len(page))
		err := tr.Cache.read(f, 0, old)
		r := record{kind: kindWrite, ino: 3, size: 8192, body: f.appendDifference(nil, 0, old, page, 0)}
		lsn++
		err = errors.Join(err, tr.replay(lsn, r.encode(nil), tr.Cache.reserve), tr.Cache.read(f, 0, old))
		if err != nil || !bytes.Equal(old, page) {
			t.Fatalf("the page was not stored: %v", err)
		}
		return len(r.body)
	}
	page := make([]byte, 8192)
	_, _ = random.Read(page)
	write(page)
	clear(page)
	first := lsn + 1
	for used := 0; used < 8000; used += 400 {
		_, _ = random.Read(page[used : used+400])
		if n := write(page); n > 420 {
			t.Errorf("400 new bytes at %d took %d", used, n)
		}
	}
	if f.needs() != first {
		t.Errorf("the page needs LSN %d, want %d", f.needs(), first)
	}
}

// allocated returns the bytes allocated so far. Unlike runtime.ReadMemStats, it stops no goroutine.
func allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// FuzzReplay replays two arbitrary records, at the start of a log or after the sample. If they are
// accepted, a snapshot of the result must load again. The memory is bounded by the cache and the
// size of the records. A file under .history is rebuilt from the same records.
func FuzzReplay(f *testing.F) {
	log, _ := sampleLog(f)
	for i := range log {
		f.Add(i%2 == 0, log[i], log[(i+1)%len(log)])
	}
	base := emptyTree(f)
	old := emptyTree(f).Cache.file
	f.Fuzz(func(t *testing.T, atStart bool, first, second []byte) {
		before := allocated()
		defer func() {
			if used := allocated() - before; used > uint64(8<<20+1000*(len(first)+len(second))) {
				t.Errorf("the records took %d bytes of memory", used)
			}
		}()
		records := [][]byte{first, second}
		if !atStart {
			records = append(log[:9:9], records...)
		}
		replay := func(records ...[]byte) (*tree, error) {
			tr := newTree(base.Cache.file, attrs{Mode: syscall.S_IFDIR})
			for i, data := range records {
				err := tr.replay(uint64(i+1), data, func(extents int) error {
					if int(tr.Cache.Slots)+extents > 4*growExtents {
						return syscall.ENOSPC
					}
					return tr.Cache.reserve(extents)
				})
				if err != nil {
					return nil, err
				}
			}
			return tr, nil
		}
		tr, err := replay(records...)
		if err != nil {
			return
		}
		var r record
		if r.decode(second) == nil && tr.Inodes[r.ino] != nil {
			if err := errors.Join(replayInto(old, &r, tr.scratch), old.Truncate(0)); errors.Is(err, errMalformed) {
				t.Fatalf("an accepted record cannot be rebuilt: %v", err)
			}
		}
		snapshot := tr.snapshot()
		again, err := replay(snapshot.encode(nil))
		if errors.Is(err, syscall.ENOSPC) {
			return
		}
		if err != nil || !bytes.Equal(again.snapshot().body, snapshot.body) || again.Bytes != tr.Bytes {
			t.Fatalf("the snapshot does not load as it was: %v", err)
		}
	})
}
