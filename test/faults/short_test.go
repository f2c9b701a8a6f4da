package faults_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// ageless is a log without a flush age. A node that waits for one stays full for good (L4).
var ageless = btrlog.LogOptions{FlushAge: -1}

// smallDisks starts three nodes whose budget is three files of 1 MiB.
func smallDisks(t *testing.T, change ...func(*node.Config)) *cluster.Cluster {
	c := cluster.New(t)
	c.Configure = func(cfg *node.Config) {
		cfg.Shards = 1
		cfg.SegmentBytes = 1 << 20
		cfg.DiskBudgetBytes = 3 << 20
		cfg.PackEvery = time.Hour
		cfg.IdleRelease = time.Hour
		cfg.FlushGrace = 400 * time.Millisecond
		for _, f := range change {
			f(cfg)
		}
	}
	for _, name := range cluster.Three {
		c.Start(name)
	}
	return c
}

// importRecords appends records of the given sizes, in turn and without waiting, and then syncs.
func importRecords(t *testing.T, w *btrlog.Writer, count int, sizes ...int) {
	ctx := cluster.Patient(t)
	var last btrlog.LSN
	var err error
	for i := 0; i < count && err == nil; i++ {
		last, err = w.Append(ctx, cluster.Record(last+1, sizes[i%len(sizes)]))
	}
	if err == nil {
		err = w.Sync(ctx, last)
	}
	if err != nil {
		t.Error(err)
	}
}

func TestQuietTailsDoNotKeepNodesFull(t *testing.T) {
	t.Parallel()
	c := smallDisks(t)
	client := c.Client()
	for i, size := range []int{10, 200 << 10} { // one for a pack, and one too long for it
		name := fmt.Sprint("quiet", i)
		c.Create(client, name, btrlog.LogOptions{FlushAge: -1, SegmentBytes: 1 << 20})
		importRecords(t, c.Writer(client, name), 1, size)
	}
	c.Create(client, "busy", ageless)
	importRecords(t, c.Writer(client, "busy"), 100, 100<<10)
}

// The windows of the imports exceed the budget, and their small records overtake the large ones.
func TestImportsWithSmallRecordsEnd(t *testing.T) {
	t.Parallel()
	c := smallDisks(t)
	client := c.Client()
	const logs, records = 6, 24
	var wg sync.WaitGroup
	for i := range logs {
		c.Create(client, fmt.Sprint("bulk", i), ageless)
		w := c.Writer(client, fmt.Sprint("bulk", i))
		wg.Go(func() { importRecords(t, w, records, 100<<10, 10) })
	}
	wg.Wait()
	for i := range logs {
		for rec, err := range c.Reader(client, fmt.Sprint("bulk", i)).Scan(t.Context(), 1, records) {
			cluster.Must(t, err)
			if want := cluster.Record(rec.LSN, []int{10, 100 << 10}[rec.LSN%2]); string(rec.Data) != string(want) {
				t.Fatalf("record %d of log %d has changed", rec.LSN, i)
			}
		}
	}
}

// A dead writer has left a record on one node. It can neither be archived nor dropped, and the next
// open must still find it.
func TestUncommittedRecordIsCarried(t *testing.T) {
	t.Parallel()
	c := smallDisks(t)
	client, dead := c.Client(), c.Client()
	c.Create(client, "abandoned", ageless)
	w := c.Writer(dead, "abandoned")
	cluster.Fill(t, w, 1)
	wait.For(t, "n1 has the first record", func() bool { return c.Holds("n1", 1) })
	c.Stop("n2")
	c.Stop("n3")
	_, err := w.Append(t.Context(), cluster.Payload(2))
	cluster.Must(t, err)
	wait.For(t, "n1 has the second record", func() bool { return c.Holds("n1", 2) })
	cluster.Must(t, dead.Close())
	c.Start("n2") // so every commit needs n1
	c.Create(client, "busy", btrlog.LogOptions{FlushAge: -1, Nodes: []string{"n1", "n2"}})
	importRecords(t, c.Writer(client, "busy"), 100, 100<<10)
	c.Stop("n1")
	c.Start("n1")
	if got := c.Writer(client, "abandoned").Info().Recovered; got != 2 {
		t.Fatalf("the log ends at LSN %d, want 2", got)
	}
	cluster.Check(t, c.Reader(client, "abandoned"), 1, 2)
}

// A node cannot drop records above a hole until another node has archived the hole. The other nodes
// have space, so they must be asked.
func TestShortNodeHasItsHolesArchived(t *testing.T) {
	t.Parallel()
	c := smallDisks(t, func(cfg *node.Config) {
		cfg.PeerTimeout = time.Hour // no failure snapshots
		if cfg.ID != "n1" {
			cfg.DiskBudgetBytes = 0
		}
	})
	client := c.Client()
	c.Create(client, "orders", ageless)
	w, err := client.OpenWriter(cluster.Patient(t), "orders", btrlog.WriterOptions{RetainRecords: 1})
	cluster.Must(t, err)
	c.Stop("n1")
	cluster.Fill(t, w, 5)
	c.Start("n1")
	wait.For(t, "n1 has archived past its hole", func() bool {
		if w.Info().Next < 100 {
			cluster.AppendSizes(cluster.Patient(t), t, w, 100<<10)
		}
		return c.ArchivedThrough("n1") > 5
	})
}

// With many small logs, only the packer meets the store. A node must notice the outage all the
// same, or it would spend its reserve on rations and call itself healthy.
func TestOutageEndsRationsOfSmallLogs(t *testing.T) {
	t.Parallel()
	var store *faulty.Store
	c := smallDisks(t, func(cfg *node.Config) {
		if cfg.ID == "n1" {
			store = faulty.New(cfg.Store, faulty.Config{})
			cfg.Store = store
		}
	})
	client := c.Client()
	var writers []*btrlog.Writer
	for i := range 40 {
		c.Create(client, fmt.Sprint("small", i), btrlog.LogOptions{FlushAge: -1, Nodes: []string{"n1"}})
		writers = append(writers, c.Writer(client, fmt.Sprint("small", i)))
	}
	store.Add(faulty.Rule{Prefix: archive.PackDir, Fault: faulty.Unavailable})
	for _, w := range writers {
		_, err := w.Append(t.Context(), make([]byte, 80<<10))
		cluster.Must(t, err)
	}
	wait.For(t, "n1 says that it is full", func() bool { return c.Nodes["n1"].Status().Detail[0].Core.Full })
}
