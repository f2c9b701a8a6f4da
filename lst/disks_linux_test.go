//go:build disks

// These tests mount loop devices. They need root; see ".ci/checks run doctor".

package lst

import (
	"bytes"
	"fmt"
	"os/exec"
	"testing"
)

// shellIn returns a function that runs scripts in a directory.
func shellIn(t *testing.T, dir string) func(script string) {
	return func(script string) {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
}

func largeRecord(seq uint64) []byte { return bytes.Repeat([]byte{byte(seq + 1)}, 256<<10) }

func checkLargeRecords(t *testing.T, dir string, opt Options, end uint64) {
	t.Helper()
	s := mustOpen(t, dir, opt)
	for seq := range end {
		if got, err := s.View().Get(sid(1), seq, nil); err != nil || !bytes.Equal(got, largeRecord(seq)) {
			t.Errorf("record %d of %d: %v", seq, end, err)
		}
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// The disk is thinly provisioned: its free blocks cannot be written while the pool is full.
func TestDiskFailsAWriteBack(t *testing.T) {
	top := t.TempDir()
	sh := shellIn(t, top)
	dir := top + "/fs/store"
	opt := Options{SegmentBytes: 8 << 20}
	sh(`mkdir pool fs; mount -t tmpfs -o size=140m pool pool; truncate -s 128m pool/disk
		mkfs.ext4 -q -b 4096 pool/disk; fallocate -l 128m pool/disk; mount -o loop pool/disk fs; fstrim fs`)
	defer sh("umount -l fs; umount -l pool")
	s := mustOpen(t, dir, opt)
	appendOne(t, s, sid(1), 0, largeRecord(0), Forced)
	for !s.Stats().SpareReady {
		s.pace()
	}
	sh("sync -f fs; cat /dev/zero >pool/filler || true")
	// Newer loop drivers take a short write for a success. The commit begins in a block that the
	// pool has, so it must be longer than one request to the disk, which has at most 4 MiB.
	var b Batch
	for seq := uint64(1); seq <= 18; seq++ {
		b.Append(sid(1), seq, largeRecord(seq))
	}
	if _, err := s.Commit(&b, Forced); err == nil {
		t.Fatal("the disk took a write although its pool is full")
	}
	sh("rm pool/filler")
	_ = s.Close() // the store has stopped

	s = mustOpen(t, dir, opt)
	st, _ := s.View().Stat(sid(1))
	appendOne(t, s, sid(1), st.EOF, largeRecord(st.EOF), Forced)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	sh("umount fs; mount -o loop pool/disk fs")
	checkLargeRecords(t, dir, opt, st.EOF+1)
}

func TestDiskWithLargerSectors(t *testing.T) {
	top := t.TempDir()
	sh := shellIn(t, top)
	opt := Options{Mode: Direct}
	for _, size := range []int{512, 4096} {
		sh(fmt.Sprintf(`n=%d; truncate -s 64m $n.img; loop=$(losetup -f --show --sector-size $n $n.img)
			trap 'losetup -d $loop' EXIT; mkfs.ext4 -q -b 4096 $loop; mkdir $n; mount $loop $n`, size))
		defer sh(fmt.Sprint("umount -l ", size))
	}
	seq := uint64(0)
	for _, size := range []int{512, 4096} {
		s := mustOpen(t, fmt.Sprint(top, "/", size, "/store"), opt)
		for end := seq + 10; seq < end; seq++ {
			appendOne(t, s, sid(2), seq, []byte("small"), Forced)
			if got := s.Stats().BlockBytes; got != size {
				t.Errorf("blocks of %d bytes on sectors of %d", got, size)
			}
			appendOne(t, s, sid(1), seq, largeRecord(seq), Forced)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		sh("[ ! -d 512/store ] || mv 512/store 4096/")
	}
	checkLargeRecords(t, top+"/4096/store", opt, seq)
}
