package lst

import (
	"errors"
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// leafWithHole is a store whose stream 1 has the records 0 to 9 in a sealed leaf, and record 300.
type leafWithHole struct {
	t   *testing.T
	opt Options
	*Store
}

func newLeafWithHole(t *testing.T) *leafWithHole {
	_, opt := memStore(51, Buffered)
	h := &leafWithHole{t, opt, mustOpen(t, "/db", opt)}
	h.commit(func(b *Batch) {
		for seq := range uint64(10) {
			b.Append(sid(1), seq, []byte("record"))
		}
		b.Append(sid(1), 300, []byte("after a hole"))
	})
	if err := errors.Join(h.Snapshot(), h.Snapshot()); err != nil {
		t.Fatal(err)
	}
	for seq := range uint64(40) { // another stream moves on to later files
		h.commit(func(b *Batch) { b.Append(sid(2), seq, payload(2, 0, 3000)); b.Trim(sid(2), seq) })
	}
	h.commit(func(b *Batch) { b.Replace(sid(1), 300, []byte("written again")) })
	return h
}

func (h *leafWithHole) commit(fill func(*Batch)) {
	h.t.Helper()
	var b Batch
	fill(&b)
	if _, err := h.Commit(&b, Forced); err != nil {
		h.t.Fatal(err)
	}
}

func (h *leafWithHole) killAndOpen() {
	h.t.Helper()
	h.opt.FS = h.opt.FS.(*vfs.Mem).Clone()
	h.Store = mustOpen(h.t, "/db", h.opt)
	if err := checkLive(h.Store); err != nil || h.index.files.first() == 1 {
		h.t.Fatalf("%v; the first file is %d", err, h.index.files.first())
	}
}

// A leaf stays usable after the file with its frame is dropped.
func TestLeafInADroppedFile(t *testing.T) {
	for name, change := range map[string]func(*Batch){
		"append":   func(b *Batch) { b.Append(sid(1), 10, []byte("late")) },
		"truncate": func(b *Batch) { b.Truncate(sid(1), 12) },
		"trim":     func(b *Batch) { b.Trim(sid(1), 12) },
	} {
		t.Run(name, func(t *testing.T) {
			h := newLeafWithHole(t)
			h.commit(func(b *Batch) { b.Trim(sid(1), 10) })
			if _, err := h.Reclaim(); err != nil {
				t.Fatal(err)
			}
			h.killAndOpen()
			if _, err := h.View().Get(sid(1), 11, nil); !errors.Is(err, ErrNotFound) {
				t.Errorf("read in the hole: %v", err)
			}
			h.commit(change)
			h.killAndOpen()
			if h.View().Has(sid(1), 10) != (name == "append") || h.Stats().IndexDamage != nil {
				t.Errorf("record 10 is there: %v; damage: %v", h.View().Has(sid(1), 10), h.Stats().IndexDamage)
			}
		})
	}
}

// The leaf loses its records after a snapshot has listed them, and before that snapshot's root
// releases the file. The replay then changes a leaf whose frame is gone.
func TestReplayOnALeafInADroppedFile(t *testing.T) {
	for name, empty := range map[string]func(*Batch){
		"trim":     func(b *Batch) { b.Trim(sid(1), 10) },
		"truncate": func(b *Batch) { b.Trim(sid(1), 5); b.Truncate(sid(1), 5) },
		"replace":  func(b *Batch) { b.Replace(sid(1), 9, []byte("again")); b.Trim(sid(1), 9) },
	} {
		for _, lazy := range []bool{false, true} {
			t.Run(fmt.Sprint(name, lazy), func(t *testing.T) {
				h := newLeafWithHole(t)
				h.mu.Lock()
				h.snapshot.wantBase = true
				h.snapBegin()
				for !h.encodeStep() {
				}
				h.snapshot.rootDue = 1 << 10 // keep the root out of the next write
				p := h.newPending(indexRoomBytes)
				h.writePiece(p, indexRoomBytes)
				h.launch(p)
				h.snapshot.running = false
				h.mu.Unlock()
				if err := h.writeOut(p); err != nil {
					t.Fatal(err)
				}
				h.commit(empty)
				h.snapshot.running = true
				want, _ := h.View().Stat(sid(1))
				if err := errors.Join(h.indexWrite(), h.Sync()); err != nil {
					t.Fatal(err)
				}
				h.opt.lazyInline = lazy
				h.killAndOpen()
				if got, _ := h.View().Stat(sid(1)); got != want {
					t.Errorf("the stream is %+v, want %+v", got, want)
				}
			})
		}
	}
}
