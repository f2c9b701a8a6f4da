//go:build hosts && linux

package hosts

import (
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// A stop is killed before and after each of its requests to the store, until one runs to its end.
func TestAKilledStopKeepsTheDirectoryAndAWholeOneOutdatesItsCopies(t *testing.T) {
	t.Parallel()
	program, err := build.Program(build.OnlyS3)
	cluster.Must(t, err)
	c := cluster.NewPlain(t, nil)
	store := &cluster.Tripwire{Store: c.NodeStore}
	server := httptest.NewServer(httpstore.Handler(store, "", httpstore.HandlerOptions{}))
	t.Cleanup(server.Close)
	n := process.Node{Program: program, ID: "n1", Dir: t.TempDir(), Store: server.URL, Listen: testport.Address(t),
		Flags: []string{"--segment-file", "20MiB"}}
	n.MustStart(t)
	c.Create(c.Client(), "log", btrlog.LogOptions{Replicas: 1})

	var copies []string
	snapshot := func() {
		dir := t.TempDir()
		cluster.Must(t, os.CopyFS(dir, os.DirFS(n.Dir)))
		copies = append(copies, dir)
	}
	var last btrlog.LSN
	kills := 0
	for {
		n.Pause()
		snapshot()
		n.Resume()
		w := c.Writer(c.Client(), "log")
		last = cluster.Fill(t, w, 3)
		cluster.Must(t, w.Close(cluster.Patient(t)))

		store.Arm(kills+1, n.Kill)
		err := n.End(syscall.SIGTERM)
		if !store.Disarm() {
			cluster.Must(t, err)
			break
		}
		kills++
		snapshot()
		n.MustStart(t)
	}
	if kills < 4 {
		t.Errorf("only %d stops were killed, but each must read and write the registration", kills)
	}

	for i, dir := range copies {
		outdated := n
		outdated.Dir = dir
		if outdated.Start(cluster.Patient(t)) == nil || !strings.Contains(outdated.Stderr(), "older copy") {
			outdated.Kill()
			t.Fatalf("copy %d is not refused as outdated: %s", i, outdated.Tail())
		}
	}
	n.MustStart(t)
	cluster.Check(t, c.Reader(c.Client(), "log"), 1, btrlog.LSN(3*(kills+1)))
	t.Logf("%d kills, %d copies, %d records", kills, len(copies), last)
}
