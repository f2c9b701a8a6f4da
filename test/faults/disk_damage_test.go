package faults_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// damage sums a node's counts of damaged and repaired records.
func damage(c *cluster.Cluster, name string) (damaged bool, repaired int) {
	s := c.Nodes[name].Status()
	for _, d := range s.Detail {
		for _, l := range d.Logs {
			damaged = damaged || len(l.Damaged) > 0 || l.DoubtFrom != 0 || l.Unsure
		}
	}
	for _, r := range s.Repairs {
		repaired += r.Records
	}
	return damaged, repaired
}

// Bits flip on two of three disks, each in a record of another log. Every record is whole on two
// disks, so nobody has to do anything: both nodes start, all logs open, and the damaged copies come
// back from the other nodes.
func TestFlippedBitsOnTwoDisks(t *testing.T) {
	c, names := smallCluster(t)
	const n, hit = 100, 50
	logs := []string{"alpha", "beta", "gamma"}
	record := func(log string, x btrlog.LSN) []byte { return fmt.Appendf(nil, "%s has %d here", log, x) }
	client := c.Client()
	for _, log := range logs {
		c.Create(client, log, btrlog.LogOptions{FlushAge: -time.Second})
		w := c.Writer(client, log)
		for x := btrlog.LSN(1); x <= n; x++ {
			if _, err := w.Append(t.Context(), record(log, x)); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Sync(t.Context(), n); err != nil { // a close would archive them
			t.Fatal(err)
		}
	}
	for _, name := range names {
		wait.For(t, name+" has all records", func() bool {
			whole := 0
			for _, l := range c.Nodes[name].Status().Detail[0].Logs {
				if l.Highest == n && l.Committed == n && len(l.Missing) == 0 {
					whole++
				}
			}
			return whole == len(logs)
		})
	}
	for _, name := range names {
		c.Stop(name)
	}
	for i, log := range logs[:2] {
		flipped := 0
		for _, file := range c.SegmentFiles(names[i]) {
			body, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if at := bytes.LastIndex(body, record(log, hit)); at >= 0 {
				body[at] ^= 1
				flipped++
				if err := os.WriteFile(file, body, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		if flipped == 0 {
			t.Fatalf("%s does not have record %d of %s", names[i], hit, log)
		}
	}
	for _, name := range names {
		c.Start(name)
	}
	for _, name := range names[:2] {
		wait.For(t, name+" has its record back", func() bool {
			damaged, repaired := damage(c, name)
			return !damaged && repaired == 1
		})
	}
	for _, log := range logs {
		w := c.Writer(client, log)
		if next := w.Info().Next; next != n+1 {
			t.Fatalf("log %s goes on at LSN %d", log, next)
		}
		next := btrlog.LSN(1)
		for rec, err := range c.Reader(client, log).Scan(t.Context(), 1, n) {
			if err != nil || rec.LSN != next || !bytes.Equal(rec.Data, record(log, next)) {
				t.Fatalf("log %s: LSN %d, %q, %v; want LSN %d", log, rec.LSN, rec.Data, err, next)
			}
			next++
		}
		if next != n+1 {
			t.Fatalf("log %s ends before LSN %d", log, next)
		}
	}
}

// A node's newest segment file is gone while the only other node that has the latest records is
// away. Nobody guesses: the log cannot be opened before that node is back. Then it has all its
// records, and the damaged node gets them too.
func TestLostNewestFileIsNoEndOfALog(t *testing.T) {
	t.Parallel()
	c, _ := smallCluster(t)
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{FlushAge: -time.Second})
	w := c.Writer(client, "orders")
	// What fills the first file is another log's.
	c.Create(client, "filler", btrlog.LogOptions{FlushAge: -time.Second, SegmentBytes: 64 << 20})
	f := c.Writer(client, "filler")
	for len(segmentsInUse(c, "n1")) < 2 {
		lsn, err := f.Append(t.Context(), make([]byte, 100_000))
		if err == nil {
			err = f.Sync(t.Context(), lsn)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	cluster.Fill(t, w, 20)
	wait.For(t, "n3 has the first records", func() bool { return committed(c, "n3", "orders") == 20 })
	c.Stop("n3")
	tail := cluster.Fill(t, w, 30)
	wait.For(t, "n1 and n2 have all records",
		func() bool { return committed(c, "n1", "orders") == tail && committed(c, "n2", "orders") == tail })
	c.Stop("n1")
	c.Stop("n2")
	files := c.SegmentFiles("n1")
	for _, file := range files[1:] { // the newest, and one that may be prepared
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
	c.Start("n1")
	c.Start("n3")
	second := c.Client()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if _, err := second.OpenWriter(ctx, "orders", btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrUnavailable) {
		t.Fatalf("an open by two nodes that cannot know the end: %v", err)
	}
	c.Start("n2")
	w = c.Writer(second, "orders")
	if next := w.Info().Next; next != tail+1 {
		t.Fatalf("the log goes on at LSN %d, want %d", next, tail+1)
	}
	cluster.Check(t, c.Reader(second, "orders"), 1, tail)
	cluster.Fill(t, w, 10)
	wait.For(t, "n1 has its records back", func() bool {
		for _, l := range c.Nodes["n1"].Status().Detail[0].Logs {
			if l.Name == "orders" {
				return !l.Unsure && len(l.Missing) == 0 && btrlog.LSN(l.Committed) > tail
			}
		}
		return false
	})
}

// segmentsInUse lists the segment files of a running node that hold something.
func segmentsInUse(c *cluster.Cluster, name string) []string {
	st := c.Nodes[name].Status().Detail[0].Store
	return c.SegmentFiles(name)[:min(int(st.Active), len(c.SegmentFiles(name)))]
}

// committed is how far a node knows a log to be committed, and holds it.
func committed(c *cluster.Cluster, name, log string) btrlog.LSN {
	for _, d := range c.Nodes[name].Status().Detail {
		for _, l := range d.Logs {
			if l.Name == log && len(l.Missing) == 0 {
				return btrlog.LSN(l.Committed)
			}
		}
	}
	return 0
}

// smallCluster starts three nodes with one small shard each.
func smallCluster(t *testing.T) (c *cluster.Cluster, names []string) {
	t.Helper()
	c, names = cluster.New(t), []string{"n1", "n2", "n3"}
	c.Configure = cluster.OneShard
	for _, n := range names {
		c.Start(n)
	}
	return c, names
}

// Each node in turn loses all its segment files, and nobody touches the log meanwhile. The node
// must get its copies back before the next one is hit, or the last loss takes the last copy.
func TestDisksLoseFilesOneAfterAnother(t *testing.T) {
	c, names := smallCluster(t)
	client := c.Client()
	c.Create(client, "idle", btrlog.LogOptions{FlushAge: -time.Second})
	tail := cluster.Fill(t, c.Writer(client, "idle"), 20)
	for _, name := range names {
		wait.For(t, name+" has all records", func() bool { return committed(c, name, "idle") == tail })
	}
	for _, name := range names {
		c.RestartWithoutFiles(name)
		wait.For(t, name+" has its copies back", func() bool { return committed(c, name, "idle") == tail })
	}
	cluster.Check(t, c.Reader(client, "idle"), 1, tail)
}

// The writer has closed the log, and two nodes lose their files one after another. Both have
// repaired their copies, so the log opens, without the consent to a loss.
func TestClosedLogOpensAfterTwoLosses(t *testing.T) {
	c, names := smallCluster(t)
	client := c.Client()
	c.Create(client, "closed", btrlog.LogOptions{FlushAge: -time.Second})
	w := c.Writer(client, "closed")
	tail := cluster.Fill(t, w, 20)
	// A writer that closes does not wait for a slow node for ever, and nobody else brings it the
	// records.
	for _, name := range names {
		wait.For(t, name+" has all records", func() bool { return committed(c, name, "closed") == tail })
	}
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, name := range names[:2] {
		c.RestartWithoutFiles(name)
		wait.For(t, name+" has its copies back and no doubt", func() bool {
			for _, l := range c.Nodes[name].Status().Detail[0].Logs {
				if l.Name == "closed" {
					return !l.Unsure && l.DoubtFrom == 0 && len(l.Damaged) == 0 && btrlog.LSN(l.Committed) == tail
				}
			}
			return false
		})
	}
	if next := c.Writer(client, "closed").Info().Next; next != tail+1 {
		t.Fatalf("the log goes on at LSN %d, want %d", next, tail+1)
	}
	cluster.Check(t, c.Reader(client, "closed"), 1, tail)
}
