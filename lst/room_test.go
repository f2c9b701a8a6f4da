package lst_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/btrlog/btrlog/lst"
)

// One untrimmed record keeps a store full, until it is found with Pins and written again.
func TestRewritingPinsFreesTheStore(t *testing.T) {
	const segment = 256 << 10
	options := lst.Options{SegmentBytes: segment, DiskBudgetBytes: 3 * segment, ReserveBytes: segment, Inline: true}
	dir := t.TempDir()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, _, err := lst.Open(dir, options)
	ok(err)
	defer func() { ok(s.Close()) }()
	commit := func(fill func(*lst.Batch)) error {
		var b lst.Batch
		fill(&b)
		_, err := s.Commit(&b, lst.Acknowledged)
		return err
	}
	quiet := lst.StreamID{1}
	busy := lst.StreamID{2}
	pin := []byte("not trimmed")
	ok(commit(func(b *lst.Batch) { b.Append(quiet, 700, pin) }))
	promised := s.Room().FreeBytes
	next := uint64(0)
	for ; err == nil; next++ {
		err = commit(func(b *lst.Batch) { b.Append(busy, next, make([]byte, 4000)) })
	}
	if wrote := int64(next) * 4000; !errors.Is(err, lst.ErrNoSpace) || wrote < promised*9/10 || wrote > promised*11/10 {
		t.Fatalf("%d bytes were free; after %d: %v", promised, wrote, err)
	}
	ok(commit(func(b *lst.Batch) { b.Trim(busy, next) }))
	room := s.Room()
	if room.FreeBytes > 8<<10 || room.Oldest != 1 || room.LiveBytes > 100 || room.FinishedBytes != 2*segment {
		t.Fatalf("the full store reports %+v", room)
	}
	pins := 0
	ok(s.Pins(room.Oldest, func(id lst.StreamID, seq uint64) bool {
		pins++
		ok(commit(func(b *lst.Batch) { b.Replace(id, seq, pin); b.UseReserve() }))
		return true
	}))
	_, err = s.Reclaim()
	ok(err)
	if room = s.Room(); pins != 1 || room.FreeBytes < segment {
		t.Fatalf("after rewriting %d records: %+v", pins, room)
	}
	if got, err := s.View().Get(quiet, 700, nil); err != nil || !bytes.Equal(got, pin) {
		t.Fatalf("the record is %q, %v", got, err)
	}
}
