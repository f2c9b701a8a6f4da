package mount_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lst/vfs"
)

// entryBytes lets an entry share its first and its last page with its neighbours.
const entryBytes = 5000

// journal is a file that grows by synced entries.
type journal struct {
	name   string
	write  func(fd int, offset int64, data []byte) error
	synced atomic.Int64 // entries
}

func newJournals() []*journal {
	writeAnd := func(flags int, then func(fd int) error) func(int, int64, []byte) error {
		return func(fd int, offset int64, data []byte) error {
			if n, err := unix.Pwritev2(fd, [][]byte{data}, offset, flags); n != len(data) {
				return fmt.Errorf("%d bytes written: %w", n, err)
			}
			return then(fd)
		}
	}
	return []*journal{
		{name: "fsync", write: writeAnd(0, unix.Fsync)},
		{name: "fdatasync", write: writeAnd(0, unix.Fdatasync)},
		{name: "dsync", write: writeAnd(unix.RWF_DSYNC, func(int) error { return nil })},
		{name: "msync", write: func(fd int, offset int64, data []byte) error {
			if err := unix.Ftruncate(fd, offset+int64(len(data))); err != nil {
				return err
			}
			return writeMapped(fd, offset, data, msync)
		}},
	}
}

// grow adds entries until the mount fails.
func (j *journal) grow(m *testbed.Mount) {
	_, _ = withFile(m.Path(j.name), unix.O_RDWR|unix.O_CREAT, func(fd int) error {
		for entry := j.synced.Load(); ; entry = j.synced.Add(1) {
			if err := j.write(fd, entry*entryBytes, noise(uint64(entry), entryBytes)); err != nil {
				return err
			}
		}
	})
}

func (j *journal) verify(t *testing.T, m *testbed.Mount) {
	rest, err := os.ReadFile(m.Path(j.name))
	check(t, err)
	for entry := range j.synced.Load() {
		var found bool
		if rest, found = bytes.CutPrefix(rest, noise(uint64(entry), entryBytes)); !found {
			t.Fatalf("%s has lost entry %d of %d", j.name, entry, j.synced.Load())
		}
	}
}

// The host and all nodes lose their power during the writes, and with it all that they have not
// synced. The test runs alone: its nodes are in this process, and another test's fork could stall
// them while it waits for a flush of these files.
func TestSyncedWritesSurvivePowerCuts(t *testing.T) {
	disks := map[string]*vfs.Mem{}
	c := cluster.NewPlain(t, func(cfg *node.Config) {
		cfg.FS = disks[string(cfg.ID)]
		cfg.SegmentBytes = 16 << 20
		cfg.Shards = 1
	})
	var addresses []string
	for i, name := range []string{"n1", "n2", "n3"} {
		disks[name] = vfs.NewMem(vfs.MemOptions{Seed: *seed + uint64(i)})
		c.Start(name)
		addresses = append(addresses, c.Address(name))
	}
	_, err := c.Client().As(btrlog.Mark{Kind: mount.Kind}).Create(t.Context(), "log", btrlog.LogOptions{})
	check(t, err)
	dir := testbed.Mountpoint(t)
	boot := func(cache mount.PageCache) *testbed.Mount {
		cmd := exec.Command(testbed.Program(t), "mount", "log", dir, "--force", "--page-cache", string(cache))
		cmd.Env = process.Environ("BTRLOG_NODES=" + strings.Join(addresses, ","))
		return testbed.StartMount(t, dir, cmd)
	}

	caches := []mount.PageCache{mount.CacheNothing, mount.CacheReads, mount.CacheWrites}
	journals := newJournals()
	m := boot(caches[0])
	for cut := 1; cut <= max(len(caches), *operations/5000); cut++ {
		var writers sync.WaitGroup
		for _, j := range journals {
			before := j.synced.Load()
			writers.Go(func() { j.grow(m) })
			await(t, "entries by "+j.name, func() bool { return j.synced.Load() > before+5 })
		}

		for name, disk := range disks {
			disks[name] = disk.Crash()
		}
		m.Kill()
		writers.Wait()

		for name := range disks {
			_ = c.Nodes[name].Close() // its disk has failed
			c.Start(name)
		}
		m = boot(caches[cut%len(caches)])
		for _, j := range journals {
			j.verify(t, m)
		}
	}
}
