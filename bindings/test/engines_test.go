package test

import (
	"math/rand/v2"
	"os/exec"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
)

func (n nodes) client(t *testing.T) *btrlog.Client {
	client, err := btrlog.Connect(cluster.Patient(t), btrlog.Config{StoreURL: n.StoreURL()})
	cluster.Must(t, err)
	t.Cleanup(func() { cluster.Must(t, client.Close()) })
	return client
}

func (n nodes) info(t *testing.T, log string) btrlog.LogInfo {
	info, err := n.client(t).Info(cluster.Patient(t), log)
	cluster.Must(t, err)
	return info
}

// returns resumes a host that was replaced. Its next commit must fail.
func returns(t *testing.T, old *process.Process) {
	t.Helper()
	old.Resume()
	if err := old.Wait(); err == nil || !strings.Contains(strings.ToLower(old.Stderr()), "fenced") {
		t.Fatalf("the old host was not fenced, but ended with %v: %s", err, old.Tail())
	}
}

// loseHosts freezes a host under load, starts another with an empty disk, and resumes the first. A
// host prints how many rows it has found, and then the number of each that it has committed. Every
// other time, a node is killed too, and the new host then crashes once and keeps its disk.
func loseHosts(t *testing.T, n nodes, host func(dir string) *exec.Cmd) {
	random := rand.New(rand.NewPCG(*seed, 0))
	start := func(dir string) *process.Process {
		p := process.MustStart(t, host(dir))
		commits := 20 + random.IntN(150)
		cluster.Must(t, p.Await(t.Context(), "commits",
			func() bool { return strings.Count(p.Stdout(), "\n") > commits }))
		p.Pause()
		return p
	}
	old := start(t.TempDir())
	succeeds := func(next *process.Process) {
		acknowledged := rig.Numbers(old.Stdout())
		found := rig.Numbers(next.Stdout())[0]
		if last := acknowledged[len(acknowledged)-1]; found != last && found != last+1 {
			t.Fatalf("seed %d: %d rows were acknowledged, and %d are there", *seed, last, found)
		}
		old = next
	}
	for round := range *rounds {
		node := n.Nodes[random.IntN(3)]
		if round%2 == 1 {
			node.Kill()
			node.MustStart(t)
		}
		dir := t.TempDir()
		next := start(dir)
		returns(t, old)
		succeeds(next)
		if round%2 == 1 {
			old.Kill()
			succeeds(start(dir))
		}
	}
	t.Logf("%d hosts lost, and none of %d rows", *rounds, rig.Numbers(old.Stdout())[0])
}

func TestSlateDBLosesHosts(t *testing.T) {
	n := startNodes(t, nil)
	store := t.TempDir()
	loseHosts(t, n, func(string) *exec.Cmd { return rig.Command("slatedb_host", n.list, store, "load") })
	n.wantTrimmed(t, "slatedb.db")
}

func TestSlateDBReadersClonesAndCollection(t *testing.T) {
	equal(t, run(t, rig.Command("slatedb_host", startNodes(t, nil).list, t.TempDir(), "traits")), "")
}

func TestSlateDBRefusesOpensThatWouldLoseWrites(t *testing.T) {
	equal(t, run(t, rig.Command("slatedb_host", startNodes(t, nil).list, t.TempDir(), "refusals")), "")
}

func TestSlateDBKeepsTheCollectorsSettings(t *testing.T) {
	equal(t, run(t, rig.Command("slatedb_host", startNodes(t, nil).list, t.TempDir(), "collector")), "")
}
