package btrlog_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
)

// segmentFiles lists the files of a stopped node's only shard, oldest first.
func (c *cluster) segmentFiles(name string) []string {
	c.t.Helper()
	files, err := filepath.Glob(filepath.Join(c.dirs[name], "shard-0", "*.lst"))
	if err != nil || len(files) == 0 {
		c.t.Fatalf("segment files of %s: %v, %v", name, files, err)
	}
	slices.Sort(files)
	return files
}

// damage sums a node's counts of damaged and repaired records.
func (c *cluster) damage(name string) (damaged bool, repaired int) {
	s := c.nodes[name].Status()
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

func oneShard(cfg *node.Config) { cfg.Shards, cfg.SegmentBytes = 1, 2<<20 }

// Bits flip on two of three disks, each in a record of another log. Every record is whole on two
// disks, so nobody has to do anything: both nodes start, all logs open, and the damaged copies come
// back from the other nodes.
func TestFlippedBitsOnTwoDisks(t *testing.T) {
	c, names := smallCluster(t)
	const n, hit = 100, 50
	logs := []string{"alpha", "beta", "gamma"}
	record := func(log string, x btrlog.LSN) []byte { return fmt.Appendf(nil, "%s has %d here", log, x) }
	client := c.client()
	for _, log := range logs {
		c.create(client, log, btrlog.LogOptions{FlushAge: -time.Second})
		w := c.writer(client, log)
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
		eventually(t, name+" has all records", func() bool {
			whole := 0
			for _, l := range c.nodes[name].Status().Detail[0].Logs {
				if l.Highest == n && l.Committed == n && len(l.Missing) == 0 {
					whole++
				}
			}
			return whole == len(logs)
		})
	}
	for _, name := range names {
		c.stop(name)
	}
	for i, log := range logs[:2] {
		flipped := 0
		for _, file := range c.segmentFiles(names[i]) {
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
		c.start(name)
	}
	for _, name := range names[:2] {
		eventually(t, name+" has its record back", func() bool {
			damaged, repaired := c.damage(name)
			return !damaged && repaired == 1
		})
	}
	for _, log := range logs {
		w := c.writer(client, log)
		if next := w.Info().Next; next != n+1 {
			t.Fatalf("log %s goes on at LSN %d", log, next)
		}
		next := btrlog.LSN(1)
		for rec, err := range c.reader(client, log).Scan(t.Context(), 1, n) {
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
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{FlushAge: -time.Second})
	w := c.writer(client, "orders")
	// What fills the first file is another log's.
	c.create(client, "filler", btrlog.LogOptions{FlushAge: -time.Second, SegmentBytes: 64 << 20})
	f := c.writer(client, "filler")
	for len(segmentsInUse(c, "n1")) < 2 {
		lsn, err := f.Append(t.Context(), make([]byte, 100_000))
		if err == nil {
			err = f.Sync(t.Context(), lsn)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	fill(t, w, 20)
	eventually(t, "n3 has the first records", func() bool { return c.committed("n3", "orders") == 20 })
	c.stop("n3")
	tail := fill(t, w, 30)
	eventually(t, "n1 and n2 have all records",
		func() bool { return c.committed("n1", "orders") == tail && c.committed("n2", "orders") == tail })
	c.stop("n1")
	c.stop("n2")
	files := c.segmentFiles("n1")
	for _, file := range files[1:] { // the newest, and one that may be prepared
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
	c.start("n1")
	c.start("n3")
	second := c.client()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if _, err := second.OpenWriter(ctx, "orders", btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrUnavailable) {
		t.Fatalf("an open by two nodes that cannot know the end: %v", err)
	}
	c.start("n2")
	w = c.writer(second, "orders")
	if next := w.Info().Next; next != tail+1 {
		t.Fatalf("the log goes on at LSN %d, want %d", next, tail+1)
	}
	check(t, c.reader(second, "orders"), 1, tail)
	fill(t, w, 10)
	eventually(t, "n1 has its records back", func() bool {
		for _, l := range c.nodes["n1"].Status().Detail[0].Logs {
			if l.Name == "orders" {
				return !l.Unsure && len(l.Missing) == 0 && btrlog.LSN(l.Committed) > tail
			}
		}
		return false
	})
}

// segmentsInUse lists the segment files of a running node that hold something.
func segmentsInUse(c *cluster, name string) []string {
	st := c.nodes[name].Status().Detail[0].Store
	return c.segmentFiles(name)[:min(int(st.Active), len(c.segmentFiles(name)))]
}

// committed is how far a node knows a log to be committed, and holds it.
func (c *cluster) committed(name, log string) btrlog.LSN {
	for _, d := range c.nodes[name].Status().Detail {
		for _, l := range d.Logs {
			if l.Name == log && len(l.Missing) == 0 {
				return btrlog.LSN(l.Committed)
			}
		}
	}
	return 0
}

// smallCluster starts three nodes with one small shard each.
func smallCluster(t *testing.T) (c *cluster, names []string) {
	t.Helper()
	c, names = newCluster(t), []string{"n1", "n2", "n3"}
	c.config = oneShard
	for _, n := range names {
		c.start(n)
	}
	return c, names
}

// restartWithoutFiles restarts a node whose disk has lost all segment files.
func (c *cluster) restartWithoutFiles(name string) {
	c.t.Helper()
	c.stop(name)
	for _, file := range c.segmentFiles(name) {
		if err := os.Remove(file); err != nil {
			c.t.Fatal(err)
		}
	}
	c.start(name)
}

// Each node in turn loses all its segment files, and nobody touches the log meanwhile. The node
// must get its copies back before the next one is hit, or the last loss takes the last copy.
func TestDisksLoseFilesOneAfterAnother(t *testing.T) {
	c, names := smallCluster(t)
	client := c.client()
	c.create(client, "idle", btrlog.LogOptions{FlushAge: -time.Second})
	tail := fill(t, c.writer(client, "idle"), 20)
	for _, name := range names {
		eventually(t, name+" has all records", func() bool { return c.committed(name, "idle") == tail })
	}
	for _, name := range names {
		c.restartWithoutFiles(name)
		eventually(t, name+" has its copies back", func() bool { return c.committed(name, "idle") == tail })
	}
	check(t, c.reader(client, "idle"), 1, tail)
}

// The writer has closed the log, and two nodes lose their files one after another. Both have
// repaired their copies, so the log opens, without the consent to a loss.
func TestClosedLogOpensAfterTwoLosses(t *testing.T) {
	c, names := smallCluster(t)
	client := c.client()
	c.create(client, "closed", btrlog.LogOptions{FlushAge: -time.Second})
	w := c.writer(client, "closed")
	tail := fill(t, w, 20)
	// A writer that closes does not wait for a slow node for ever, and nobody else brings it the
	// records.
	for _, name := range names {
		eventually(t, name+" has all records", func() bool { return c.committed(name, "closed") == tail })
	}
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, name := range names[:2] {
		c.restartWithoutFiles(name)
		eventually(t, name+" has its copies back and no doubt", func() bool {
			for _, l := range c.nodes[name].Status().Detail[0].Logs {
				if l.Name == "closed" {
					return !l.Unsure && l.DoubtFrom == 0 && len(l.Damaged) == 0 && btrlog.LSN(l.Committed) == tail
				}
			}
			return false
		})
	}
	if next := c.writer(client, "closed").Info().Next; next != tail+1 {
		t.Fatalf("the log goes on at LSN %d, want %d", next, tail+1)
	}
	check(t, c.reader(client, "closed"), 1, tail)
}
