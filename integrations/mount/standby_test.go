package mount_test

import (
	"errors"
	"flag"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

func standby(t *testing.T, c *testbed.Cluster) *testbed.Mount {
	dir := testbed.Mountpoint(t)
	p := testbed.Start(t, c.Command("mount", "log", dir, "--standby", "--exec", "cat "+dir+"/last; exec sleep 600"))
	await(t, "the standby", func() bool { return strings.Contains(p.Output(), "standing by") })
	return &testbed.Mount{Process: p, Dir: dir}
}

var bulk = flag.Int("bulk", 200, "MiB that TestStandby writes at full speed")

// It runs alone, because other tests' load could end the lease too.
func TestStandby(t *testing.T) {
	c := testbed.NewCluster(t, testbed.TempDir(t))
	active := c.Mount("log", testbed.Mountpoint(t), "--keep-for", "10s")
	check(t, put(active.Path("cold"), noise(0, 1<<20)))
	active.Checkpoint()
	standbys := []*testbed.Mount{standby(t, c), standby(t, c)}
	f := open(t, active.Path("bulk"), 0)
	data := noise(1, 1<<20)
	began := time.Now()
	for range *bulk {
		_, err := f.Write(data)
		check(t, err)
		if !active.Status().Serving {
			t.Fatal("the lease has lapsed")
		}
	}
	check(t, errors.Join(f.Close(), put(active.Path("last"), []byte("acknowledged"))))
	t.Logf("%d MiB in %v", *bulk, time.Since(began))
	serves := func(m *testbed.Mount) bool { return strings.Contains(m.Output(), "acknowledged") }
	want := describe(t, active.Dir)
	if strings.Contains(active.Output(), "lease") || slices.ContainsFunc(standbys, serves) {
		t.Fatal("the bulk write has cost the lease")
	}
	active.Kill()
	await(t, "a takeover", func() bool { return slices.ContainsFunc(standbys, serves) })
	if !serves(standbys[0]) {
		slices.Reverse(standbys)
	}
	if describe(t, standbys[0].Dir) != want || serves(standbys[1]) {
		t.Fatal("the winner has other files, or is not alone")
	}
	if s := standbys[0].Status(); s.FetchedBytes < 1<<20 {
		t.Errorf("the standby has fetched only %d bytes", s.FetchedBytes)
	}
	standbys[0].Stop()
	await(t, "the second takeover", func() bool { return serves(standbys[1]) })
}

// The standby has applied a record that is then declared lost.
func TestStandbyAfterAnAcceptedLoss(t *testing.T) {
	t.Parallel()
	c := testbed.NewCluster(t, testbed.TempDir(t))
	c.Nodes[2].Kill()
	m := c.Mount("log", testbed.Mountpoint(t), "--checkpoints")
	check(t, put(m.Path("last"), []byte("acknowledged")))
	c.StartNode(2)
	refuseArchiving(c)
	c.Nodes[0].Kill()
	check(t, put(m.Path("lost"), noise(2, 100_000)))
	next := standby(t, c)
	next.Signal(syscall.SIGSTOP)
	m.Kill()
	loseTwoDisks(t, c)
	next.Signal(syscall.SIGCONT)
	await(t, "the takeover", func() bool { return strings.Contains(next.Output(), "acknowledged") })
	check(t, put(next.Path("after"), noise(3, 100_000)))
	next.Kill()
	wantContent(t, c.Mount("log", m.Dir, "--force").Path("after"), noise(3, 100_000))
}
