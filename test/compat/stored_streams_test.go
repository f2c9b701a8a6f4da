package compat

import (
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// hasObjects reports whether the cluster's store has a file in a folder of that name.
func (c *cluster) hasObjects(folder string) (found bool) {
	_ = fs.WalkDir(os.DirFS(c.dir), ".", func(path string, d fs.DirEntry, err error) error { // files come and go
		found = found || err == nil && !d.IsDir() && strings.Contains(path, "/"+folder+"/")
		return nil
	})
	return found
}

func TestStoredKafka(t *testing.T) {
	eachReleaseWith(t, "integrations/kafka", func(t *testing.T, old *tree) {
		c := newCluster(t)
		c.up(old, "")
		port, release := testport.Reserve(t)
		t.Cleanup(release)
		broker := fmt.Sprint("127.0.0.1:", port)
		c.env = append(c.env, "BROKER="+broker)
		serve := func(tr *tree) *daemon {
			d := c.start(tr.btrlog, "kafka --maintain-every 100ms --listen "+broker)
			check(t, d.Await(t.Context(), "the gateway", func() bool {
				conn, err := net.Dial("tcp", broker)
				return err == nil && conn.Close() == nil
			}))
			return d
		}
		gateway := serve(old)
		handOver(c.shell, old, "integrations/kafka", "kafka", func() {
			wait.For(t, "a compacted part of the topic", func() bool { return c.hasObjects("kafka.d") })
			var users string
			if old.has("integrations/kafka/users.go") {
				c.run(old.btrlog, "kafka user add billing --tenant acme")
				users = c.run(old.btrlog, "kafka user list --json")
			}
			gateway.stop(syscall.SIGKILL)
			c.upgrade("")
			serve(head)
			c.prints(users, head.btrlog, "kafka user list --json")
		})
	})
}

func TestStoredGroupsExportsAndProofs(t *testing.T) {
	eachReleaseWith(t, "integrations/streams", func(t *testing.T, old *tree) {
		l := newLogs(t)
		l.up(old, "")
		l.create(old, "", "orders", "payments")
		l.run(old.btrlog, "group create shop orders payments")
		l.run(old.btrlog, "proof key audit.key")
		merged := 0
		// round adds records, passes them to each program, and returns the group's order.
		round := func(tr *tree) (order string) {
			l.add(tr, 300, "orders", "payments")
			merged += 600
			merger := l.start(tr.btrlog, "group merge shop")
			order = l.run(tr.btrlog, fmt.Sprint("group cat shop --follow --count ", merged))
			merger.stop(syscall.SIGKILL)
			l.run(tr.btrlog, "export --to lake --format jsonl --hold lake orders")
			l.run(tr.btrlog, "proof sign --key audit.key orders")
			return order
		}
		before := round(old)
		check(t, os.Link(l.path("orders.checkpoint"), l.path("old.checkpoint")))
		l.upgrade("")
		l.prints(before, head.btrlog, "group cat shop")
		l.run(head.btrlog, "proof verify --public-key audit.key.pub --checkpoint old.checkpoint")
		if after := round(head); !strings.HasPrefix(after, before) {
			t.Error(violation.Errorf("the group's order has changed"))
		}
		l.run(head.btrlog, "proof verify --public-key audit.key.pub --checkpoint orders.checkpoint")
		l.run(head.btrlog, "proof record --checkpoint orders.checkpoint --lsn 3") // from the release's part of the tree
		exported := 0
		for _, content := range filesIn(t, l.path("lake")) {
			exported += strings.Count(content, `"lsn":`)
		}
		if exported != 600 {
			t.Error(violation.Errorf("the export has %d records, want 600", exported))
		}
	})
}
