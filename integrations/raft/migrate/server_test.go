package migrate

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	raftlst "github.com/btrlog/btrlog/integrations/raft"
	"github.com/btrlog/btrlog/integrations/raft/storetest"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

// serve runs a server alone until it has applied what is in its log and n more commands, and
// returns all of them.
func serve(t *testing.T, store storetest.Store, snapshots raft.SnapshotStore, n int) []string {
	t.Helper()
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput, config.TrailingLogs = "server", io.Discard, 5
	address, transport := raft.NewInmemTransport("server")
	machine := &raft.MockFSM{}
	server, err := raft.NewRaft(config, machine, store, store, snapshots, transport)
	if err != nil {
		t.Fatal(err)
	}
	members := raft.Configuration{Servers: []raft.Server{{ID: config.LocalID, Address: address}}}
	if err := server.BootstrapCluster(members).Error(); err != nil && err != raft.ErrCantBootstrap {
		t.Fatal(err)
	}
	<-server.LeaderCh()
	if err := server.Barrier(0).Error(); err != nil {
		t.Fatal(err)
	}
	for range n {
		if err := server.Apply(fmt.Append(nil, "command ", len(machine.Logs())), 0).Error(); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(server.Snapshot().Error(), server.Apply([]byte("behind the snapshot"), 0).Error(),
		server.Shutdown().Error(), store.Close()); err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, command := range machine.Logs() {
		all = append(all, string(command))
	}
	return all
}

// A server goes on with the new store where it stopped with the old one.
func TestServerGoesOn(t *testing.T) {
	dir := t.TempDir()
	snapshots, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "raft.db")
	old, err := raftboltdb.New(raftboltdb.Options{Path: file, NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	before := serve(t, old, snapshots, 30)
	if _, err := FromBolt(t.Context(), file, filepath.Join(dir, "log"), opt, nil); err != nil {
		t.Fatal(err)
	}
	with := opt
	with.Snapshots, with.Existing = snapshots, true
	store, err := raftlst.Open(filepath.Join(dir, "log"), with)
	if err != nil {
		t.Fatal(err)
	}
	after := serve(t, store, snapshots, 3)
	want := append(before, "command 31", "command 32", "command 33", "behind the snapshot")
	if fmt.Sprint(after) != fmt.Sprint(want) {
		t.Error(violation.Errorf("the server has applied\n%q, want\n%q", after, want))
	}
}
