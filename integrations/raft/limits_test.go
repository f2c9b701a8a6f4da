package raftlst

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

func entryOf(index uint64, bytes int, kind realdata.Kind) *raft.Log {
	l := &raft.Log{Index: index, Term: 1, Data: make([]byte, bytes), AppendedAt: time.Unix(1_700_000_000, 0).UTC()}
	realdata.Fill(l.Data, kind, index)
	return l
}

func reopen(t *testing.T, s *Store, opt Options) *Store {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return mustOpen(t, s.dir, opt)
}

func TestEntriesAtTheLimit(t *testing.T) {
	for segment, limit := range map[int64]int{small: small / 4, defaultSegmentBytes: 16<<20 - 1} {
		opt := Options{FS: vfs.NewMem(vfs.MemOptions{}), SegmentBytes: segment, Buffered: true}
		s := mustOpen(t, "/raft", opt)
		if err := s.StoreLog(entryOf(1, limit+1, realdata.Zeros)); !errors.Is(err, lst.ErrTooLarge) {
			t.Fatalf("%d bytes: %v", limit+1, err)
		}
		logs := []*raft.Log{entryOf(1, limit, realdata.Random), entryOf(2, 5, realdata.Random)}
		logs = append(logs, entryOf(3, limit-3, realdata.Frames))
		logs[2].Extensions = []byte("ext")
		for range 2 { // the second time, the last entry replaces a removed one
			if err := errors.Join(s.DeleteRange(3, 3), s.StoreLogs(logs[mustLast(t, s):])); err != nil {
				t.Fatal(err)
			}
		}
		s = reopen(t, s, opt)
		mustHave(t, s, logs)
		if err := s.DeleteRange(1, 1); err != nil || s.db.Stats().Records != 3 {
			t.Fatalf("%d records for two entries: %v", s.db.Stats().Records, err)
		}
		if err := s.DeleteRange(2, 3); err != nil || s.db.Stats().Records != 0 {
			t.Fatalf("%d records for no entry: %v", s.db.Stats().Records, err)
		}
	}
}

func mustLast(t *testing.T, s *Store) uint64 {
	t.Helper()
	last, err := s.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	return last
}

// A store of entries that end in zeros opens after a compaction.
func TestEntriesWithZeros(t *testing.T) {
	for last := uint64(110); last < 260; last += 13 {
		opt := Options{FS: vfs.NewMem(vfs.MemOptions{}), SegmentBytes: defaultSegmentBytes}
		s := mustOpen(t, "/raft", opt)
		var logs []*raft.Log
		for index := uint64(1); index <= last; index++ {
			logs = append(logs, entryOf(index, 32<<10, realdata.ZeroTail))
			err := s.StoreLog(logs[index-1])
			if err == nil && index == 5 {
				err = s.db.Snapshot()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		err := s.DeleteRange(1, last-5)
		if _, reclaimErr := s.db.Reclaim(); errors.Join(err, reclaimErr) != nil {
			t.Fatal(err, reclaimErr)
		}
		s = reopen(t, s, opt)
		mustHave(t, s, logs[last-5:])
		_ = s.Close()
	}
}

// The power fails during a write, and the disk then has no free byte. The server must start, read
// its log, vote, and free space by compacting.
func TestRestartOnAFullDisk(t *testing.T) {
	for seed := range uint64(60) {
		disk := vfs.NewMem(vfs.MemOptions{Seed: seed})
		s := mustOpen(t, "/raft", Options{FS: disk})
		disk.CrashAfter(int64(300 + 7*seed))
		acked := uint64(0)
		for s.StoreLog(entryOf(acked+1, 9000, realdata.Zeros)) == nil {
			acked++
		}
		disk = disk.Crash()
		_ = s.Close()
		disk.SetCapacity(disk.UsedBytes())
		s = mustOpen(t, "/raft", Options{FS: disk})
		last := mustLast(t, s)
		err := errors.Join(s.GetLog(acked, new(raft.Log)), s.SetUint64([]byte("CurrentTerm"), 2),
			s.DeleteRange(1, last-1))
		if err != nil {
			t.Errorf("seed %d, with %d of %d entries: %v", seed, last, acked, err)
		}
		_ = s.Close()
	}
}
