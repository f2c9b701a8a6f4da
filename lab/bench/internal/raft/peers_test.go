package raft

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metrics"
	walmigrate "github.com/hashicorp/raft-wal/migrate"
	"github.com/hashicorp/raft-wal/verifier"

	raftlst "github.com/btrlog/btrlog/integrations/raft"
	"github.com/btrlog/btrlog/integrations/raft/storetest"
)

func mustOpen(t *testing.T) *raftlst.Store {
	t.Helper()
	s, err := raftlst.Open(t.TempDir(), raftlst.Options{Create: true, SegmentBytes: 8 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// Consul wraps its stores in raft-wal's verifier. The verifier passes on both leader and follower.
func TestVerifier(t *testing.T) {
	isCheckpoint := func(l *raft.Log) (bool, error) { return bytes.Equal(l.Data, []byte("checkpoint")), nil }
	reports := make(chan verifier.VerificationReport, 2)
	server := func() *verifier.LogStore {
		v := verifier.NewLogStore(mustOpen(t), isCheckpoint, func(r verifier.VerificationReport) { reports <- r },
			&metrics.NoOpCollector{})
		t.Cleanup(func() { _ = v.Close() })
		return v
	}
	leader, follower := server(), server()
	for round := range uint64(5) {
		logs := storetest.Entries(50*round+1, 50*round+50, 1)
		logs[49].Data = []byte("checkpoint")
		if err := leader.StoreLogs(logs); err != nil { // it puts its checksum into the last entry
			t.Fatal(err)
		}
		if err := follower.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			select {
			case r := <-reports:
				if r.Err != nil || r.ReadSum != r.ExpectedSum || r.ReadSum == 0 {
					t.Errorf("round %d: %+v", round, r)
				}
			case <-time.After(time.Minute):
				t.Fatalf("round %d: no report after a minute", round)
			}
		}
	}
}

// raft-wal's migration package can move a server from raftlst to raft-wal and back.
func TestToRaftWALAndBack(t *testing.T) {
	from, there, back := mustOpen(t), t.TempDir(), mustOpen(t)
	logs := storetest.Entries(1000, 3000, 7)
	err := errors.Join(from.StoreLogs(logs), from.SetUint64([]byte("CurrentTerm"), 7),
		from.SetUint64([]byte("LastVoteTerm"), 6), from.Set([]byte("LastVoteCand"), []byte("server 2")))
	if err != nil {
		t.Fatal(err)
	}
	other, err := wal.Open(there)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }()
	for _, step := range []struct{ to, from storetest.Store }{{other, from}, {back, other}} {
		err := errors.Join(walmigrate.CopyLogs(t.Context(), step.to, step.from, 1<<20, nil),
			walmigrate.CopyStable(t.Context(), step.to, step.from, nil, nil, nil))
		if err == nil {
			err = storetest.Compare(step.to, logs)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	term, err := back.GetUint64([]byte("CurrentTerm"))
	vote, err2 := back.Get([]byte("LastVoteCand"))
	if err := errors.Join(err, err2); err != nil || term != 7 || string(vote) != "server 2" {
		t.Errorf("the term is %d, the vote %q, %v", term, vote, err)
	}
}
