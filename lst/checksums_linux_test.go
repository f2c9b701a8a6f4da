//go:build disks

package lst

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// btrfsRig is a store on a btrfs of its own.
type btrfsRig struct {
	*testing.T
	sh  func(string)
	dir string
	opt Options
	end uint64 // of the stream
}

func newBtrfsRig(t *testing.T, mode Mode) *btrfsRig {
	top := t.TempDir()
	r := &btrfsRig{T: t, sh: shellIn(t, top), dir: top + "/fs/store",
		opt: Options{SegmentBytes: 8 << 20, MinSegmentBytes: 8 << 20, Mode: mode}}
	r.sh("mkdir fs; truncate -s 300m disk; mkfs.btrfs -q disk >/dev/null; mount -o loop disk fs")
	t.Cleanup(func() { r.sh("umount -l fs") })
	return r
}

func (r *btrfsRig) await(what string, done func() bool) {
	r.Helper()
	poll := time.NewTicker(10 * time.Millisecond)
	defer poll.Stop()
	for deadline := time.Now().Add(time.Minute); !done(); <-poll.C {
		if time.Now().After(deadline) {
			r.Fatalf("waited in vain until %s; these files have the attribute C: %v", what, r.unprotected())
		}
	}
}

func (r *btrfsRig) add(s *Store, records int) {
	for range records {
		appendOne(r.T, s, sid(1), r.end, largeRecord(r.end), Forced)
		r.end++
	}
}

func (r *btrfsRig) close(s *Store) {
	r.Helper()
	if err := s.Close(); err != nil {
		r.Fatal(err)
	}
}

// makeUnprotected leaves two finished segments, an active and a spare one, all with the attribute
// C. The directory "before" has hard links to them.
func (r *btrfsRig) makeUnprotected() {
	s := mustOpen(r.T, r.dir, r.opt)
	r.add(s, 70)
	r.await("there is a spare segment", func() bool { return s.Stats().SpareReady })
	r.close(s)
	r.sh(`mkdir fs/before; cd fs/store; for f in *.lst; do
		touch ../before/$f; chattr +C ../before/$f; cat $f >>../before/$f; ln -f ../before/$f $f; done
		cd ..; sha256sum before/* >../sums`)
}

// unprotected returns the segments that have the attribute C.
func (r *btrfsRig) unprotected() (names []string) {
	out, _ := exec.Command("lsattr", r.dir).Output() // a file may vanish meanwhile
	if len(out) == 0 {
		r.Fatal("lsattr lists nothing")
	}
	for line := range strings.Lines(string(out)) {
		flags, path, _ := strings.Cut(strings.TrimSpace(line), " ")
		if strings.Contains(flags, "C") && strings.HasSuffix(path, ".lst") {
			names = append(names, strings.TrimPrefix(path, r.dir+"/"))
		}
	}
	return names
}

func (r *btrfsRig) awaitProtected() {
	r.Helper()
	r.await("all segments have checksums", func() bool { return len(r.unprotected()) == 0 })
}

// Btrfs notices a changed byte on the disk only in a file that has checksums.
func TestDiskWithBtrfsChecksumsEveryNewSegment(t *testing.T) {
	for name, script := range map[string]string{"by default": "true", "below the attribute C": "chattr +C fs"} {
		t.Run(name, func(t *testing.T) {
			r := newBtrfsRig(t, Direct)
			r.sh(script)
			s := mustOpen(t, r.dir, r.opt)
			appendOne(t, s, sid(1), 0, append(largeRecord(0), "the landmark"...), Forced)
			r.close(s)
			r.sh(`umount fs; at=$(grep -abo -m1 "the landmark" disk | head -1 | cut -d: -f1)
				printf X | dd of=disk bs=1 seek=$at conv=notrunc 2>/dev/null; mount -o loop disk fs`)
			if _, err := os.ReadFile(segmentPath(r.dir, 1)); err == nil {
				t.Error("btrfs returns a segment that was changed on the disk")
			}
		})
	}
}

func TestDiskWithBtrfsReplacesSegmentsWithoutChecksums(t *testing.T) {
	for _, mode := range []Mode{Direct, Buffered} {
		for _, use := range []string{"idle", "busy", "inline"} {
			t.Run(fmt.Sprint(mode, "/", use), func(t *testing.T) {
				r := newBtrfsRig(t, mode)
				r.makeUnprotected()
				r.opt.Inline = use == "inline"
				s := mustOpen(t, r.dir, r.opt)
				if use != "idle" {
					r.add(s, 40)
				}
				r.awaitProtected()
				if got, err := s.View().Get(sid(1), 0, nil); err != nil || !bytes.Equal(got, largeRecord(0)) {
					t.Errorf("the first record: %v", err)
				}
				r.add(s, 1)
				r.close(s)
				r.sh("cd fs; sha256sum --quiet -c ../sums") // nothing was written to the old files
				checkLargeRecords(t, r.dir, r.opt, r.end)
			})
		}
	}
}

// The damage may be on one disk of a mirror only, and a copy would spread it to both.
func TestDiskWithBtrfsKeepsADamagedSegment(t *testing.T) {
	r := newBtrfsRig(t, Direct)
	r.makeUnprotected()
	r.sh("dd if=/dev/zero of=fs/store/00000002.lst bs=4k seek=100 count=1 conv=notrunc 2>/dev/null")
	s := mustOpen(t, r.dir, r.opt)
	s.replacing.Wait()
	if got := r.unprotected(); len(got) != 1 || got[0] != segmentName(2) {
		t.Errorf("%v were not replaced, want only segment 2", got)
	}
	r.close(s)
}

// A full store must record its trims, and must not do that in a file without checksums. The hard
// links keep the space of the old files taken, so all that it has is the cushion.
func TestDiskWithBtrfsLeavesSegmentsWithoutChecksumsWhenFull(t *testing.T) {
	for _, mode := range []Mode{Direct, Buffered} {
		t.Run(fmt.Sprint(mode), func(t *testing.T) {
			r := newBtrfsRig(t, mode)
			r.makeUnprotected()
			r.sh(fillDisk)
			s := mustOpen(t, r.dir, r.opt)
			r.await("the store knows how much space it needs", func() bool { return !s.Stats().Loading })
			var b Batch
			b.Trim(sid(1), r.end)
			if _, err := s.Commit(&b, Forced); err != nil {
				t.Fatalf("a full store takes no trim: %v", err)
			}
			r.awaitProtected()
			r.sh("cd fs; sha256sum --quiet -c ../sums; rm -r before; sync -f .")
			r.await("the store takes records again", func() bool {
				var b Batch
				b.Append(sid(1), r.end, largeRecord(r.end))
				_, err := s.Commit(&b, Forced)
				if err != nil && !errors.Is(err, ErrNoSpace) {
					t.Fatal(err)
				}
				return err == nil
			})
			r.close(s)
		})
	}
}
