package raftlst

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/btrlog/btrlog/internal/testkit/violation"
)

func restore(leader *raft.Raft, backup string) error {
	snapshots, err := raft.NewFileSnapshotStore(backup, 2, io.Discard)
	if err != nil {
		return err
	}
	all, err := snapshots.List()
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return errors.New("the backup has no complete snapshot")
	}
	meta, state, err := snapshots.Open(all[0].ID) // the newest; this verifies its checksum
	if err != nil {
		return err
	}
	defer func() { _ = state.Close() }()
	return leader.Restore(meta, state, time.Minute)
}

func TestTheManualShowsTheTestedRestore(t *testing.T) {
	manual, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	tested, err := os.ReadFile("backup_test.go")
	if err != nil {
		t.Fatal(err)
	}
	_, shown, found := strings.Cut(string(manual), "```go\nfunc restore(")
	shown, _, _ = strings.Cut(shown, "```")
	if !found || !strings.Contains(string(tested), shown) {
		t.Errorf("README.md shows another function: %q", shown)
	}
}

// All servers are lost. A new cluster gets the state of the backup, goes on, and restarts.
func TestFromABackupToARunningCluster(t *testing.T) {
	t.Parallel()
	lost := newCluster(t)
	lost.apply(100)
	lost.agree()
	lost.snapshot(0)
	saved := lost.servers[0].machine.now()
	backup := t.TempDir()
	snapshots := os.DirFS(filepath.Join(lost.dir, "server 0", "snapshots"))
	if err := os.CopyFS(filepath.Join(backup, "snapshots"), snapshots); err != nil {
		t.Fatal(err)
	}
	for i := range lost.servers {
		lost.stop(i)
	}

	c := newCluster(t)
	c.until("a restore", func() bool {
		err := restore(c.servers[c.leader()].Raft, backup)
		if err != nil {
			t.Log(err) // the leader may have changed
		}
		return err == nil
	})
	c.until("the backup's state on all servers", func() bool {
		return c.servers[0].machine.now() == saved && c.servers[1].machine.now() == saved &&
			c.servers[2].machine.now() == saved
	})
	c.next = saved.Next
	c.apply(20)
	c.agree()

	before := c.servers[0].machine.now()
	for i := range c.servers {
		c.stop(i)
	}
	for i := range c.servers {
		c.start(i)
	}
	c.agree()
	if after := c.servers[0].machine.now(); after.Next != before.Next {
		t.Error(violation.Errorf("after a restart, the state is %+v instead of %+v", after, before))
	}
}
