package raftlst

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/btrlog/btrlog/integrations/raft/storetest"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// small segments are changed many times in a test.
const small = 256 << 10

func mustOpen(t *testing.T, dir string, opt Options) *Store {
	t.Helper()
	if opt.SegmentBytes == 0 {
		opt.SegmentBytes = small
	}
	opt.Create = true
	s, err := Open(dir, opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func mustStore(t *testing.T, s *Store, from, to, term uint64) {
	t.Helper()
	if err := s.StoreLogs(storetest.Entries(from, to, term)); err != nil {
		t.Fatal(err)
	}
}

func mustHave(t *testing.T, s *Store, want ...[]*raft.Log) {
	t.Helper()
	var all []*raft.Log
	for _, w := range want {
		all = append(all, w...)
	}
	if err := storetest.Compare(s, all); err != nil {
		t.Error(err)
	}
}

func TestStoreKeepsItsPromises(t *testing.T) {
	for name, opt := range map[string]Options{
		"direct":   {SegmentBytes: small, Create: true},
		"buffered": {SegmentBytes: small, Create: true, Buffered: true},
	} {
		for _, c := range storetest.Cases() {
			t.Run(name+"/"+c.Name, func(t *testing.T) {
				opt.FS = vfs.NewMem(vfs.MemOptions{Seed: 1})
				err := c.Run("/raft", func(dir string) (storetest.Store, error) { return Open(dir, opt) })
				if err != nil {
					t.Error(err)
				}
			})
		}
	}
}

// Raft would not notice a hole in the log, so the store refuses entries that are out of order.
func TestRefusesWhatDoesNotFollow(t *testing.T) {
	s := mustOpen(t, t.TempDir(), Options{})
	if err := s.StoreLog(&raft.Log{Index: 0}); err == nil {
		t.Error("stored entry 0, which stands for an empty log")
	}
	mustStore(t, s, 10, 20, 1)
	for name, err := range map[string]error{
		"a gap":            s.StoreLogs(storetest.Entries(22, 23, 2)),
		"an entry again":   s.StoreLogs(storetest.Entries(20, 21, 2)),
		"a gap in between": s.StoreLogs(append(storetest.Entries(21, 22, 2), storetest.Entries(24, 24, 2)...)),
		"the middle":       s.DeleteRange(12, 13),
	} {
		if err == nil || !strings.Contains(err.Error(), s.dir) {
			t.Errorf("%s: got %v, want an error with the directory", name, err)
		}
	}
	mustHave(t, s, storetest.Entries(10, 20, 1))
}

// If one part of a split call is refused, the earlier parts are removed. They would conflict with
// Raft's retry.
func TestRefusedBatchLeavesNothing(t *testing.T) {
	s := mustOpen(t, t.TempDir(), Options{})
	mustStore(t, s, 5, 9, 1)
	logs := storetest.Entries(10, 17, 2)
	for _, l := range logs {
		l.Data = make([]byte, 20_000)
	}
	logs[7].Data = make([]byte, small)
	if err := s.StoreLogs(logs); !errors.Is(err, lst.ErrTooLarge) {
		t.Fatalf("an entry as large as a file: %v", err)
	}
	mustHave(t, s, storetest.Entries(5, 9, 1))
	logs[7].Data = nil
	if err := s.StoreLogs(logs); err != nil {
		t.Fatal(err)
	}
	mustHave(t, s, storetest.Entries(5, 9, 1), logs)
}

// The commit index becomes durable only with entries, and never exceeds the last index.
func TestCommitIndex(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir, Options{})
	want := func(index uint64) {
		t.Helper()
		for range 2 {
			if got, err := s.GetCommitIndex(); got != index || err != nil {
				t.Fatalf("got %d, %v; want %d", got, err, index)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			s = mustOpen(t, dir, Options{})
		}
	}
	stage := func(index uint64) {
		t.Helper()
		if err := s.StageCommitIndex(index); err != nil {
			t.Fatal(err)
		}
	}
	want(0)
	mustStore(t, s, 1, 10, 1)
	want(0)
	stage(7)
	want(0) // no entries have followed, and a restart forgets it
	stage(7)
	mustStore(t, s, 11, 12, 1)
	want(7)
	mustStore(t, s, 13, 14, 1)
	want(7) // it does not go back
	stage(1000)
	mustStore(t, s, 15, 16, 1)
	want(16)
	if err := s.DeleteRange(15, 16); err != nil {
		t.Fatal(err)
	}
	want(7)
	if err := s.DeleteRange(1, 14); err != nil {
		t.Fatal(err)
	}
	want(0)
	mustStore(t, s, 3, 4, 1)
	want(0)
}

// snapshots is a list of one.
type snapshots struct {
	raft.SnapshotStore
	meta raft.SnapshotMeta
}

func (s snapshots) List() ([]*raft.SnapshotMeta, error) { return []*raft.SnapshotMeta{&s.meta}, nil }

// Raft restores a snapshot and then removes the entries that it supersedes. After a crash between
// the two, Open does it.
func TestSnapshotSupersedesTheLog(t *testing.T) {
	for name, c := range map[string]struct {
		snapshot raft.SnapshotMeta
		kept     bool
	}{
		"the log goes on behind it":        {raft.SnapshotMeta{Index: 15, Term: 3}, true},
		"the log ends with it":             {raft.SnapshotMeta{Index: 20, Term: 3}, true},
		"the log begins behind it":         {raft.SnapshotMeta{Index: 9, Term: 1}, true},
		"the log ends before it":           {raft.SnapshotMeta{Index: 21, Term: 3}, false},
		"the log is of an overruled term":  {raft.SnapshotMeta{Index: 15, Term: 4}, false},
		"the log ends long before it does": {raft.SnapshotMeta{Index: 5000, Term: 9}, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := mustOpen(t, dir, Options{})
			mustStore(t, s, 10, 20, 3)
			if err := errors.Join(s.SetUint64([]byte("CurrentTerm"), 9), s.Close()); err != nil {
				t.Fatal(err)
			}
			s = mustOpen(t, dir, Options{Snapshots: snapshots{meta: c.snapshot}})
			if c.kept {
				mustHave(t, s, storetest.Entries(10, 20, 3))
				return
			}
			mustHave(t, s)
			next := c.snapshot.Index + 1
			mustStore(t, s, next, next+1, 9)
			mustHave(t, s, storetest.Entries(next, next+1, 9))
			if term, err := s.GetUint64([]byte("CurrentTerm")); term != 9 || err != nil {
				t.Errorf("the term is %d, %v", term, err)
			}
		})
	}
}

// A log whose snapshot was deleted is refused, and stays as it is.
func TestMissingSnapshot(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir, Options{})
	mustStore(t, s, 10, 20, 3)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	older := snapshots{meta: raft.SnapshotMeta{Index: 8, Term: 1}}
	for _, left := range []raft.SnapshotStore{older, raft.NewDiscardSnapshotStore()} {
		_, err := Open(dir, Options{Snapshots: left})
		if err == nil || !strings.Contains(err.Error(), "snapshot is missing") {
			t.Errorf("got %v", err)
		}
	}
	mustHave(t, mustOpen(t, dir, Options{}), storetest.Entries(10, 20, 3))
}

// Without Options.Snapshots the same log refuses the next entry and says what to do.
func TestGapSaysWhatToDo(t *testing.T) {
	s := mustOpen(t, t.TempDir(), Options{})
	mustStore(t, s, 1, 5, 1)
	err := s.StoreLogs(storetest.Entries(100, 100, 2))
	if err == nil || !strings.Contains(err.Error(), "Options.Snapshots") {
		t.Errorf("got %v", err)
	}
}

// A server that has lost its votes must not start as if it were new.
func TestExistingServerNeedsItsStore(t *testing.T) {
	var damage *lst.Corruption
	dir := t.TempDir()
	_, err := Open(dir, Options{Existing: true})
	if !errors.As(err, &damage) || !strings.Contains(err.Error(), "join again") || !strings.Contains(err.Error(), dir) {
		t.Errorf("an emptied directory: %v", err)
	}
}

func TestOnlyCreateMakesAStore(t *testing.T) {
	dir := t.TempDir()
	for _, missing := range []string{dir, dir, dir + "/log"} {
		if _, err := Open(missing, Options{}); !errors.Is(err, os.ErrNotExist) ||
			!strings.Contains(err.Error(), "Options.Create") {
			t.Fatalf("a directory without a store: %v", err)
		}
	}
	// A server may be restarted before it has stored anything.
	if err := mustOpen(t, dir, Options{}).Close(); err != nil {
		t.Fatal(err)
	}
	s, err := Open(dir, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestDamageNamesTheFileAndTheWayOut(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir, Options{})
	for i := range uint64(20) {
		mustStore(t, s, 100*i+1, 100*i+100, 1)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	damaged := 0
	for _, f := range files {
		data, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		if i := strings.Index(string(data), "entry 7 of term 1"); i >= 0 {
			data[i]++
			damaged++
			if err := os.WriteFile(f, data, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	if damaged != 1 {
		t.Fatalf("entry 7 is in %d files", damaged)
	}
	s, err = Open(dir, Options{SegmentBytes: small})
	if err == nil {
		err = s.GetLog(7, new(raft.Log))
		_ = s.Close()
	}
	var damage *lst.Corruption
	if !errors.As(err, &damage) || !strings.HasPrefix(damage.File, dir) ||
		!strings.Contains(err.Error(), "join again") {
		t.Errorf("a damaged entry: %v", err)
	}
}

func TestOneServerForEachDirectory(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir, Options{})
	if _, err := Open(dir, Options{}); !errors.Is(err, lst.ErrLocked) || !strings.Contains(err.Error(), dir) {
		t.Errorf("opened twice: %v", err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	_, first := s.FirstIndex()
	_, get := s.Get([]byte("key"))
	for name, err := range map[string]error{
		"FirstIndex": first, "GetLog": s.GetLog(1, new(raft.Log)), "StoreLogs": s.StoreLogs(storetest.Entries(1, 1, 1)),
		"Get": get, "Set": s.Set([]byte("key"), nil), "DeleteRange": s.DeleteRange(1, 1),
	} {
		if !errors.Is(err, lst.ErrClosed) {
			t.Errorf("%s of a closed store: %v", name, err)
		}
	}
}

// After a failed write, nothing is acknowledged, even if the disk recovers. A later success could
// hide a hole.
func TestFailedWriteStopsTheStore(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	s := mustOpen(t, "/raft", Options{FS: disk})
	mustStore(t, s, 1, 5, 1)
	if err := s.Err(); err != nil {
		t.Fatal(err)
	}
	disk.Inject(vfs.Fault{Ops: vfs.OpWrite | vfs.OpSync, Times: 1, Err: syscall.EIO})
	if err := s.StoreLogs(storetest.Entries(6, 8, 1)); !errors.Is(err, syscall.EIO) {
		t.Fatalf("a failed write: %v", err)
	}
	disk.ClearFaults()
	for name, err := range map[string]error{
		"StoreLogs": s.StoreLogs(storetest.Entries(6, 8, 1)), "Set": s.Set([]byte("k"), nil),
		"DeleteRange": s.DeleteRange(5, 5), "Err": s.Err(),
	} {
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("%s after a failed write: %v", name, err)
		}
	}
	_ = s.Close()
	s = mustOpen(t, "/raft", Options{FS: disk})
	if last, err := s.LastIndex(); err != nil || last != 5 && last != 8 {
		t.Errorf("opened again, the log ends with %d, %v", last, err)
	}
}

// A full disk refuses entries and nothing else. Above all it does not remove a conflicting end
// whose replacement it cannot store: Raft would go on looking for the removed entries until it is
// restarted.
func TestFullDisk(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1, CapacityBytes: 4 << 20})
	s := mustOpen(t, "/raft", Options{FS: disk, SegmentBytes: 1 << 20})
	next := uint64(1)
	for {
		err := s.StoreLogs(storetest.Entries(next, next+99, 1))
		if errors.Is(err, lst.ErrNoSpace) && strings.Contains(err.Error(), "Free space") {
			break
		}
		if err != nil || next > 1e5 {
			t.Fatalf("entry %d: %v", next, err)
		}
		next += 100
	}
	if err := s.DeleteRange(next-5, next-1); !errors.Is(err, lst.ErrNoSpace) {
		t.Errorf("the end was removed without room for another: %v", err)
	}
	// Raft panics if it cannot store a vote.
	for term := range uint64(50) {
		if err := s.SetUint64([]byte("CurrentTerm"), term); err != nil {
			t.Fatalf("a vote on a full disk: %v", err)
		}
	}
	mustHave(t, s, storetest.Entries(1, next-1, 1))
	// A snapshot frees it, without a restart.
	if err := s.DeleteRange(1, next-20); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, wait.Patience, func() string { // Raft's leader tries again, too
		if err := s.DeleteRange(next-5, next-1); err != nil {
			return "the log is compacted, but: " + err.Error()
		}
		return ""
	})
	mustStore(t, s, next-5, next+50, 2)
	mustHave(t, s, storetest.Entries(next-19, next-6, 1), storetest.Entries(next-5, next+50, 2))
}

func TestWrongNumber(t *testing.T) {
	s := mustOpen(t, t.TempDir(), Options{})
	if err := s.Set([]byte("name"), []byte("value")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.GetUint64([]byte("name")); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", "name")) {
		t.Errorf("a number of 5 bytes: %v", err)
	}
}

// Snapshots without a log and votes are those of a server that has lost its directory.
func TestLostDirectoryIsRefused(t *testing.T) {
	dir := t.TempDir()
	left := snapshots{meta: raft.SnapshotMeta{Index: 7, Term: 2}}
	for range 2 { // the first Open has made the directory's files
		if _, err := Open(dir, Options{Snapshots: left, Create: true}); err == nil ||
			!strings.Contains(err.Error(), "has run before") {
			t.Fatalf("a server without its log and votes: %v", err)
		}
	}
	s := mustOpen(t, dir, Options{})
	if err := s.SetUint64([]byte("CurrentTerm"), 2); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if err := mustOpen(t, dir, Options{Snapshots: left}).Close(); err != nil {
		t.Fatal(err)
	}
}
