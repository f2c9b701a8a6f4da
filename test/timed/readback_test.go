package timed_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lst/vfs"
)

// meteredDisk counts the bytes that are read from it and written to it.
type meteredDisk struct {
	vfs.FS
	read, written *atomic.Int64
}

type meteredFile struct {
	vfs.File
	read, written *atomic.Int64
}

func (d meteredDisk) Create(name string, flag vfs.Flag) (vfs.File, error) {
	return d.meter(d.FS.Create(name, flag))
}

func (d meteredDisk) Open(name string, flag vfs.Flag) (vfs.File, error) {
	return d.meter(d.FS.Open(name, flag))
}

func (d meteredDisk) meter(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return meteredFile{File: file, read: d.read, written: d.written}, nil
}

func (f meteredFile) ReadAt(p []byte, off int64) (int, error) {
	f.read.Add(int64(len(p)))
	return f.File.ReadAt(p, off)
}

func (f meteredFile) WriteAt(p []byte, off int64) (int, error) {
	f.written.Add(int64(len(p)))
	return f.File.WriteAt(p, off)
}

// The open segments of many busy logs exceed the cache, so archiving needs the disk. But only the
// node that uploads a segment reads it, and it reads no other log's records with it.
func TestManyBusyLogsAreReadBackOnce(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const logs, turns, recordsInTurn, recordBytes = 8, 40, 4, 8 << 10
		var read, written atomic.Int64
		c := cluster.NewPlain(t, func(cfg *node.Config) {
			cfg.FS = meteredDisk{FS: vfs.NewMem(vfs.MemOptions{}), read: &read, written: &written}
			cfg.Shards = 1
			cfg.MemoryBudgetBytes = 1 << 20
			cfg.FlushGrace = 5 * time.Second // so that no node takes another's turn
		}, "n1", "n2", "n3")
		client := c.Client()
		ctx := cluster.Patient(t)
		var writers []*btrlog.Writer
		for i := range logs {
			name := fmt.Sprint("bulk", i)
			c.Create(client, name, btrlog.LogOptions{Replicas: 3, WriteQuorum: 3})
			writers = append(writers, c.Writer(client, name))
		}

		batch := slices.Repeat([][]byte{make([]byte, recordBytes)}, recordsInTurn)
		for range turns {
			for _, w := range writers {
				_, last, err := w.AppendBatch(ctx, batch)
				cluster.Must(t, err)
				cluster.Must(t, w.Sync(ctx, last))
			}
		}

		read.Store(0)
		for _, w := range writers {
			cluster.Must(t, w.Archive(ctx, w.Committed()))
		}
		for name, n := range c.Nodes {
			wait.Within(t, wait.Patience, name+" to check all objects", func() bool {
				return !slices.ContainsFunc(n.Status().Detail[0].Logs, func(l node.LogStatus) bool {
					return l.ArchivedThrough < turns*recordsInTurn
				})
			})
		}

		times := float64(read.Load()) / (logs * turns * recordsInTurn * recordBytes)
		if times < 0.5 || times > 1.3 {
			t.Errorf("the nodes have read each byte %.2f times, want once", times)
		}
	})
}
