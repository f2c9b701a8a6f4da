//go:build disks

package lst

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"
)

// fillDisk is a script that takes all free space in the directory fs.
const fillDisk = `for size in 256k 4k; do
	sync -f fs; dd if=/dev/urandom of=$(mktemp fs/fillerXXXX) bs=$size oflag=dsync 2>/dev/null || true; done`

// Another program fills a file system that copies on write. The store keeps its records, takes
// key-value pairs, opens again, and goes on when there is space.
func TestDiskWithCopyOnWriteFillsUp(t *testing.T) {
	for _, mode := range []Mode{Direct, Buffered} {
		for _, files := range []string{"own", "copied"} {
			t.Run(fmt.Sprint(mode, "/", files), func(t *testing.T) { fillBtrfs(t, mode, files == "copied") })
		}
	}
}

// fillBtrfs copies the files first if asked to. The copies have no reserved space, like all on ZFS.
func fillBtrfs(t *testing.T, mode Mode, copied bool) {
	top := t.TempDir()
	sh := shellIn(t, top)
	sh("mkdir fs; truncate -s 200m disk; mkfs.btrfs -q disk >/dev/null; mount -o loop disk fs")
	defer sh("umount -l fs")
	dir, opt := top+"/fs/store", Options{SegmentBytes: 8 << 20, Mode: mode}
	s := mustOpen(t, dir, opt)
	appendOne(t, s, sid(1), 0, largeRecord(0), Forced)
	for !s.Stats().SpareReady {
		s.pace()
	}
	reopen := func(between string) {
		t.Helper()
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		sh(between)
		s = mustOpen(t, dir, opt)
	}
	if copied {
		reopen("cp -r fs/store store; rm -r fs/store; cp -r --sparse=never store fs/store")
	}

	end := uint64(1)
	add := func() error {
		var b Batch
		b.Append(sid(1), end, largeRecord(end))
		_, err := s.Commit(&b, Forced)
		if err == nil {
			end++
		} else if !errors.Is(err, ErrNoSpace) {
			t.Fatalf("record %d: %v", end, err)
		}
		return err
	}
	for round := range byte(3) {
		sh(fillDisk)
		for err := add(); err == nil; {
			err = add()
		}
		var b Batch
		b.Put([]byte("promise"), bytes.Repeat([]byte{round}, 100))
		if _, err := s.Commit(&b, Forced); err != nil {
			t.Fatalf("round %d: a full store takes no key-value pair: %v", round, err)
		}
		reopen("true")
	}

	sh("rm fs/filler*; sync -f fs")
	for deadline := time.Now().Add(time.Minute); add() != nil; s.pace() {
		if time.Now().After(deadline) {
			t.Fatal("the store takes no records although there is space again")
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	checkLargeRecords(t, dir, opt, end)
}
