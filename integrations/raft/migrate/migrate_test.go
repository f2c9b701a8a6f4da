package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	raftlst "github.com/btrlog/btrlog/integrations/raft"
	"github.com/btrlog/btrlog/integrations/raft/storetest"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

var opt = raftlst.Options{SegmentBytes: 8 << 20}

// source makes a store of raft-boltdb with the entries of some ranges.
func source(t *testing.T, bounds ...uint64) (file string, logs []*raft.Log) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "raft.db")
	s, err := raftboltdb.New(raftboltdb.Options{Path: file, NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(bounds); i += 2 {
		logs = storetest.Entries(bounds[i], bounds[i+1], 3)
		for _, l := range logs {
			l.Type, l.AppendedAt = raft.LogType(l.Index%6), time.Unix(1e9, int64(l.Index)).UTC()
			l.Extensions = logs[0].Data[:l.Index%7]
		}
		if err := s.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
	}
	err = errors.Join(s.SetUint64([]byte("CurrentTerm"), 3), s.SetUint64([]byte("LastVoteTerm"), 2),
		s.Set([]byte("LastVoteCand"), []byte("server 1")), s.Set([]byte("the application's"), []byte{}), s.Close())
	if err != nil {
		t.Fatal(err)
	}
	return file, logs
}

func mustCompare(t *testing.T, dir string, logs []*raft.Log) {
	t.Helper()
	s, err := raftlst.Open(dir, opt)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(storetest.Compare(s, logs), s.Close()); err != nil {
		t.Error(err)
	}
}

func TestFromBolt(t *testing.T) {
	for name, c := range map[string]struct {
		bounds []uint64
		want   Report
	}{
		"one log":      {[]uint64{1, 9000}, Report{First: 1, Last: 9000, Copied: 9000, Verified: 9000, Keys: 4}},
		"compacted":    {[]uint64{900, 1000}, Report{First: 900, Last: 1000, Copied: 101, Verified: 101, Keys: 4}},
		"an empty log": {nil, Report{Keys: 4}},
		"after a restore": {
			[]uint64{5, 9, 100, 120},
			Report{First: 100, Last: 120, Copied: 21, Verified: 21, Keys: 4, Superseded: 5},
		},
	} {
		t.Run(name, func(t *testing.T) {
			file, logs := source(t, c.bounds...)
			before, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			dir := filepath.Join(t.TempDir(), "log")
			var told Report
			got, err := FromBolt(t.Context(), file, dir, opt, func(r Report) { told = r })
			if err != nil || got != c.want || got.Copied > 0 && told != got {
				t.Fatalf("got %+v, %v, and at last %+v; want %+v", got, err, told, c.want)
			}
			mustCompare(t, dir, logs)
			after, err := os.ReadFile(file)
			if err != nil || !bytes.Equal(before, after) {
				t.Error(violation.Errorf("the source has changed: %v", err))
			}
			s, err := raftlst.Open(dir, opt)
			if err != nil {
				t.Fatal(err)
			}
			term, err := s.GetUint64([]byte("CurrentTerm"))
			vote, err2 := s.Get([]byte("LastVoteCand"))
			if err := errors.Join(err, err2, s.Close()); err != nil || term != 3 || string(vote) != "server 1" {
				t.Error(violation.Errorf("the term is %d, the vote %q, %v", term, vote, err))
			}
		})
	}
}

func TestRefuses(t *testing.T) {
	file, _ := source(t, 1, 10)
	full := t.TempDir()
	if err := os.WriteFile(filepath.Join(full, "file"), []byte("precious"), 0o600); err != nil {
		t.Fatal(err)
	}
	other := filepath.Join(t.TempDir(), "other.db")
	db, err := bbolt.Open(other, 0o600, nil)
	if err == nil {
		err = db.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	busy, _ := source(t, 1, 10)
	running, err := raftboltdb.NewBoltStore(busy)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = running.Close() }()
	absent, empty := filepath.Join(t.TempDir(), "absent.db"), filepath.Join(t.TempDir(), "log")
	for name, c := range map[string]struct{ file, dir, want string }{
		"a target with files":  {file, full, "target has files"},
		"an absent source":     {absent, empty, "no such file"},
		"another database":     {other, empty, "not a store of raft-boltdb"},
		"a server that runs":   {busy, empty, "stop the server first"},
		"a source of no store": {filepath.Join(full, "file"), empty, "invalid"},
	} {
		_, err := FromBolt(t.Context(), c.file, c.dir, opt, nil)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
	if _, err := os.Stat(absent); err == nil {
		t.Error("the absent source was made")
	}
	if _, err := os.Stat(empty); err == nil {
		t.Error("a refused migration has made its target")
	}
	if data, err := os.ReadFile(filepath.Join(full, "file")); string(data) != "precious" {
		t.Errorf("the file in the target is %q, %v", data, err)
	}
}

const childEnv = "MIGRATE_CHILD"

// TestInterrupted kills a migration and runs it again: first in a process that is killed, then by
// its context.
func TestInterrupted(t *testing.T) {
	if paths := os.Getenv(childEnv); paths != "" {
		file, dir, _ := strings.Cut(paths, "\n")
		_, err := FromBolt(t.Context(), file, dir, opt, func(Report) {
			fmt.Println("a part is copied")
			select {} // until it is killed
		})
		t.Fatal("it ended: ", err)
	}
	file, logs := source(t, 1, 30_000)
	dir := filepath.Join(t.TempDir(), "log")
	cmd := exec.Command(os.Args[0], "-test.run", "^TestInterrupted$")
	cmd.Env = append(os.Environ(), childEnv+"="+file+"\n"+dir)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var first [1]byte
	_, err = out.Read(first[:])
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	if err != nil {
		t.Fatal(err)
	}
	if names, err := os.ReadDir(dir + incomplete); err != nil || len(names) == 0 {
		t.Fatalf("the killed migration has left %v, %v", names, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	if _, err := FromBolt(ctx, file, dir, opt, func(Report) { cancel() }); !errors.Is(err, context.Canceled) {
		t.Fatalf("a cancelled migration: %v", err)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Fatal("an incomplete store is where a server would open it")
	}
	if _, err := FromBolt(t.Context(), file, dir, opt, nil); err != nil {
		t.Fatal(err)
	}
	mustCompare(t, dir, logs)
	if _, err := os.Stat(dir + incomplete); err == nil {
		t.Error("the incomplete store is still there")
	}
}

// Foreign files in the temporary directory are not removed.
func TestKeepsForeignFiles(t *testing.T) {
	file, _ := source(t, 1, 10)
	dir := filepath.Join(t.TempDir(), "log")
	foreign := filepath.Join(dir+incomplete, "thesis.txt")
	if err := errors.Join(os.Mkdir(dir+incomplete, 0o700), os.WriteFile(foreign, []byte("x"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := FromBolt(t.Context(), file, dir, opt, nil); err == nil || !strings.Contains(err.Error(), foreign) {
		t.Errorf("got %v", err)
	}
	if _, err := os.Stat(foreign); err != nil {
		t.Error(err)
	}
}

// raft-boltdb passes the conformance suite, so the suite demands no more than Raft gets today.
func TestBoltPassesTheCases(t *testing.T) {
	for _, c := range storetest.Cases() {
		t.Run(c.Name, func(t *testing.T) {
			err := c.Run(t.TempDir(), func(dir string) (storetest.Store, error) {
				return raftboltdb.New(raftboltdb.Options{Path: filepath.Join(dir, "raft.db"), NoSync: true})
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
}
