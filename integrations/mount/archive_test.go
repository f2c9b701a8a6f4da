package mount_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

// loseAllNodes leaves only the bucket, and accepts the loss of the rest.
func loseAllNodes(t *testing.T, c *testbed.Cluster) {
	for _, n := range c.Nodes {
		n.Kill()
	}
	c.Intercept(nil)
	for i := range c.Nodes {
		c.WipeNode(i)
	}
	testbed.Start(t, c.Command("log", "recover", "log", "--accept-loss", "--gone", "n1,n2,n3",
		"--listing-lag", "1s", "--wait", "1s")).Succeed()
}

func TestArchivedStateStaysUntilALaterOneIsArchived(t *testing.T) {
	for _, flag := range []string{"--keep=0", "--keep-for=1s"} {
		t.Run(flag[2:], func(t *testing.T) {
			c, m := mounted(t, flag)
			client := c.Client()
			old := noise(1, 300_000)
			check(t, put(m.Path("old"), old))
			written := m.Status().LastLSN
			// moveOn makes the mount give up all its records.
			moveOn := func() {
				last := m.Status().LastLSN
				seed := uint64(1)
				await(t, "the mount to move on", func() bool {
					seed++
					check(t, put(m.Path("filler"), noise(last+seed, 500_000)))
					if m.Status().Stored != nil {
						m.Checkpoint()
					}
					return m.Status().FirstLSN > last
				})
			}
			trimmedTo := func() btrlog.LSN {
				info, err := client.Info(t.Context(), "log")
				check(t, err)
				return info.TrimBefore
			}
			moveOn()
			await(t, "the first trim", func() bool { return trimmedTo() > btrlog.LSN(written) })

			// The mount must go on from here without any trim. It may stop giving records up.
			refuseArchiving(c)
			last := m.Status().LastLSN
			for seed := range uint64(12) {
				check(t, put(m.Path("filler"), noise(seed, 500_000)))
			}
			if m.Status().Stored != nil {
				m.Checkpoint()
			}
			// Each lease record is a second of the mount's time, in which it could have trimmed.
			since := m.Status().LastLSN
			await(t, "the state to expire", func() bool { return m.Status().LastLSN >= since+5 })
			if got := trimmedTo(); got > btrlog.LSN(last) {
				t.Errorf("the log is trimmed up to %d, although nothing after %d is archived", got, last)
			}
			m.Kill()
			loseAllNodes(t, c)
			m = c.Mount("log", m.Dir, "--force")
			wantContent(t, m.Path("old"), old)
			last = m.Status().LastLSN
			moveOn()
			await(t, "a trim after the loss", func() bool { return trimmedTo() > btrlog.LSN(last) })
			m.Kill()
			wantContent(t, c.Mount("log", m.Dir, "--force").Path("old"), old)
		})
	}
}

func TestCheckpointNowWaitsForTheBucket(t *testing.T) {
	c, m := mounted(t, "--checkpoints")
	check(t, put(m.Path("f"), noise(1, 100_000)))
	refuseArchiving(c)
	wantExit(t, testbed.Start(t, c.Command("mount", "--status", "--wait", m.Dir)), 2, "only with --checkpoint-now")
	wantExit(t, testbed.Start(t, c.Command("mount", "--checkpoint-now", m.Dir)), 0, "not yet")
	waiting := testbed.Start(t, c.Command("mount", "--checkpoint-now", "--wait", m.Dir))
	await(t, "the second checkpoint", func() bool { return m.Status().Checkpoints == 2 })
	if s := m.Status().Stored; *s.Archived || waiting.Exited() {
		t.Fatalf("the bucket lacks the checkpoint, but the command has ended or the status is %+v", s)
	}
	c.Intercept(nil)
	wantExit(t, waiting, 0, "survives the loss of all nodes")
	m.Kill()
	loseAllNodes(t, c)
	wantContent(t, c.Mount("log", m.Dir, "--force").Path("f"), noise(1, 100_000))
}

func TestStatusSaysWhyWritesWait(t *testing.T) {
	c, m := mounted(t, "--checkpoints", "--cache-size=4MiB")
	m.Checkpoint()
	c.Intercept(func(r *http.Request) {
		if r.Method == "PUT" && strings.Contains(r.URL.Path, "mount/") {
			panic(http.ErrAbortHandler)
		}
	})
	write := background(func() error { return put(m.Path("f"), noise(1, 10<<20)) })
	await(t, "the status to name the wait and the store's error", func() bool {
		var s mount.Status
		_, text := c.Run("mount", "--status", "--json", m.Dir)
		check(t, json.Unmarshal([]byte(text), &s))
		return strings.Contains(s.Waiting, "the cache is full") && strings.Contains(s.StoreError, "mount/")
	})
	_, text := c.Run("mount", "--status", m.Dir)
	if strings.Contains(text, "serving") || !strings.Contains(text, "writes wait") ||
		!strings.Contains(text, "store error") {
		t.Errorf("the status does not say why writes wait:\n%s", text)
	}
	c.Intercept(nil)
	check(t, result(t, write))
	await(t, "the status to clear", func() bool {
		s := m.Status()
		return s.Waiting == "" && s.StoreError == ""
	})
}
