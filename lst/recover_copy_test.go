package lst

import (
	"errors"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// A file copy of a live store may end with a segment that names a newer file. The copy opens and
// accepts commits. In a writer's own directory, the same state is a lost file.
func TestCopyThatEndsBeforeTheNextFile(t *testing.T) {
	d := vfs.NewMem(vfs.MemOptions{Seed: 2})
	opt := Options{FS: d, SegmentBytes: 64 << 10, Inline: true}
	s := mustOpen(t, "/db", opt)
	seq := uint64(0)
	for ; s.Stats().Active < 3 || s.room() > s.active.size/16; seq++ {
		appendOne(t, s, sid(1), seq, payload(1, int(seq), 300), Forced)
	}
	for _, owned := range []bool{false, true} {
		to := vfs.NewMem(vfs.MemOptions{Seed: 3})
		for n := uint32(1); n <= 3; n++ {
			raw, err := d.ReadFile(segmentPath("/db", n))
			if err != nil {
				t.Fatal(err)
			}
			to.WriteFile(segmentPath("/db", n), raw)
		}
		if owned {
			to.WriteFile("/db/"+lockName, nil)
		}
		opt.FS = to
		c, _, err := Open("/db", opt)
		var damage *Corruption
		if owned {
			if !errors.As(err, &damage) || !damage.Missing {
				t.Fatalf("a store without its newest file: %v", err)
			}
			continue
		}
		if err != nil {
			t.Fatalf("a copy: %v", err)
		}
		for round := range 2 { // the second time it is a store of its own
			if st, _ := c.View().Stat(sid(1)); st.Count != seq+uint64(round) {
				t.Fatalf("round %d: %d records, want %d", round, st.Count, seq+uint64(round))
			}
			to.Kill()
			c = mustOpen(t, "/db", opt)
			appendOne(t, c, sid(1), seq+uint64(round), []byte("on"), Forced)
		}
	}
}

// The writer rolls between the copying of two files. The copy has all commits acknowledged before
// it began, and works as a store. In a writer's own directory, the same state is damage.
func TestCopyOfTheLastTwoFilesAtDifferentTimes(t *testing.T) {
	d := vfs.NewMem(vfs.MemOptions{Seed: 2})
	opt := Options{FS: d, SegmentBytes: 64 << 10, Inline: true}
	s := mustOpen(t, "/db", opt)
	seq := uint64(0)
	for ; s.Stats().Active < 3 || s.room() > s.active.size/2; seq++ {
		appendOne(t, s, sid(1), seq, payload(1, int(seq), 300), Forced)
	}
	early := map[uint32][]byte{}
	for n := uint32(1); n <= 3; n++ {
		raw, err := d.ReadFile(segmentPath("/db", n))
		if err != nil {
			t.Fatal(err)
		}
		early[n] = raw
	}
	count := seq
	for ; s.Stats().Active < 4 || s.room() > s.active.size/2; seq++ {
		appendOne(t, s, sid(1), seq, payload(1, int(seq), 300), Forced)
	}
	late, err := d.ReadFile(segmentPath("/db", 4))
	if err != nil {
		t.Fatal(err)
	}
	for _, owned := range []bool{false, true} {
		to := vfs.NewMem(vfs.MemOptions{Seed: 3})
		for n, raw := range early {
			to.WriteFile(segmentPath("/db", n), raw)
		}
		to.WriteFile(segmentPath("/db", 4), late)
		if owned {
			to.WriteFile("/db/"+lockName, nil)
		}
		opt.FS = to
		c, rep, err := Open("/db", opt)
		var damage *Corruption
		if owned {
			if !errors.As(err, &damage) {
				t.Fatalf("a store with a hole: %v", err)
			}
			continue
		}
		if err != nil || rep.CutFile != segmentPath("/db", 3) {
			t.Fatalf("a copy: %v, %+v", err, rep)
		}
		for round := range 2 {
			if st, _ := c.View().Stat(sid(1)); st.Count != count+uint64(round) {
				t.Fatalf("round %d: %d records, want %d", round, st.Count, count+uint64(round))
			}
			to.Kill()
			c = mustOpen(t, "/db", opt)
			appendOne(t, c, sid(1), count+uint64(round), []byte("on"), Forced)
		}
	}
}
