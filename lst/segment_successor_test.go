package lst

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// fillTo commits records until the active segment is number seg, and a few more.
func fillTo(t *testing.T, s *Store, seg uint32, bytes int) (records uint64) {
	t.Helper()
	st, _ := s.View().Stat(sid(1))
	seq := st.EOF
	for more := 3; more > 0; seq++ {
		appendOne(t, s, sid(1), seq, payload(1, int(seq), bytes), Forced)
		if s.Stats().Active == seg {
			more--
		}
	}
	return seq
}

// A store that has lost its newest segment files does not open, because the last remaining file
// names its successor.
func TestNewestSegmentIsMissed(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		// Small records, and ones that leap over the last part of a segment.
		for _, bytes := range []int{300, 9000} {
			for _, last := range []uint32{2, 3, 5} {
				d, opt := memStore(uint64(last), mode)
				s := mustOpen(t, "/db", opt)
				fillTo(t, s, last, bytes)
				d.Kill() // the snapshot of a Close could begin another one
				for _, how := range []string{"newest", "newest and spare", "emptied", "first"} {
					name := fmt.Sprintf("mode %d, records of %d bytes, %d segments, %s", mode, bytes, last, how)
					disk, lost := d.Clone(), last
					switch how {
					case "newest and spare":
						if disk.Remove("/db/"+segmentName(last+1)) != nil {
							t.Fatalf("%s: there is no spare", name)
						}
						fallthrough
					case "newest":
						_ = disk.Remove("/db/" + segmentName(last))
					case "emptied":
						disk.WriteFile("/db/"+segmentName(last), nil)
					case "first":
						lost = 1
						_ = disk.Remove("/db/" + segmentName(1))
					}
					before := filesOf(t, disk)
					o := opt
					o.FS = disk
					var c *Corruption
					if _, _, err := Open("/db", o); !errors.As(err, &c) || !c.Missing ||
						filepath.Base(c.File) != segmentName(lost) {
						t.Fatalf("%s: %v", name, err)
					}
					if _, err := OpenReadOnly("/db", o); !errors.As(err, &c) || !c.Missing {
						t.Fatalf("%s, read-only: %v", name, err)
					}
					if after := filesOf(t, disk); after != before {
						t.Fatalf("%s: the refused open has changed the files:\n%s\n%s", name, before, after)
					}
				}
			}
		}
	}
}

// The only segment of a store is emptied. The spare reveals the loss.
func TestOnlySegmentIsMissed(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		d, opt := memStore(1, mode)
		s := mustOpen(t, "/db", opt)
		appendOne(t, s, sid(1), 0, []byte("x"), Forced)
		d.WriteFile("/db/"+segmentName(1), nil)
		d.Kill()
		var c *Corruption
		if _, _, err := Open("/db", opt); !errors.As(err, &c) || !c.Missing {
			t.Fatalf("mode %d: %v", mode, err)
		}
	}
}

func filesOf(t *testing.T, d *vfs.Mem) string {
	names, err := d.List("/db")
	if err != nil {
		t.Fatal(err)
	}
	out := ""
	for _, n := range names {
		if b, _ := d.ReadFile("/db/" + n); n != lockName {
			out += fmt.Sprintf("%s %d %08x\n", n, len(b), checksum(b))
		}
	}
	return out
}
