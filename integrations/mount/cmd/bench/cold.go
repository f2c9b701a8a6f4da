package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/objstore"
)

const rounds = 5

var random = rand.NewChaCha8([32]byte{})

// overwrite writes incompressible data to the start of a file, and syncs it.
func (r *run) overwrite(path string, size, each int) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
	check(r, err)
	data := make([]byte, each)
	for done := 0; done < size && err == nil; done += each {
		_, _ = random.Read(data) // It never fails.
		_, err = f.Write(data)
	}
	check(r, errors.Join(err, f.Sync(), f.Close()))
}

// large grows a PostgreSQL database to 0.5 and 5 GB, and measures a new host's start and the cost
// of small changes.
func large(r *run) {
	c := r.cluster()
	dir := testbed.Mountpoint(r)
	logs := []string{"small", "large"}
	pg := [2]*testbed.Postgres{}
	for i, rows := range []int{450_000, 4_500_000} {
		m := c.Mount(logs[i], dir, "--checkpoints", "--cache-size", "1GiB")
		pg[i] = testbed.InitWholePostgres(r, m)
		m.Stop()
		m = c.Mount(logs[i], dir, pg[i].ServerFlags("wal_level=minimal", "max_wal_senders=0", "autovacuum=off")...)
		pg[i].AwaitReady()
		pg[i].Query(fmt.Sprintf("create table t as select i, repeat(md5(i::text), 34) from generate_series(1, %d) i",
			rows))
		pg[i].Query("checkpoint")
		fmt.Printf("%s: %d MB of files\n", logs[i], m.Checkpoint().FileBytes/1e6)
		m.Kill()
	}
	c.Proxy.SetDistance(testbed.Distant)
	var seconds [2][]float64
	for i := range 2 * rounds {
		began := time.Now()
		db := pg[i%2]
		m := c.Mount(logs[i%2], dir, append(db.ServerFlags("autovacuum=off"), "--force")...)
		db.AwaitReady()
		db.Number("select i from t where ctid = '(50000,1)'")
		seconds[i%2] = append(seconds[i%2], time.Since(began).Seconds())
		m.Kill()
	}
	fmt.Printf("seconds from the mount command to the first query: %.2f\n", seconds)
	r.rows.AtMost("time to the first query, 5 GB over 0.5 GB", stats.Compare(seconds[1], seconds[0]), 1.5, 0)

	c.Proxy.SetDistance(bucket.Distance{})
	m := c.Mount("large", dir, "--force")
	before := m.Checkpoint()
	c.Proxy.Take()
	const hot, checkpoints = 16 << 20, 10
	for range checkpoints {
		r.overwrite(m.Path("hot"), hot, 8<<10)
		m.Checkpoint()
	}
	time.Sleep(3 * time.Second) // for the nodes' last full segment
	var put int64
	for _, request := range c.Proxy.Take() {
		put += request.Bytes
	}
	r.atMost("bytes to the log per byte written",
		float64(m.Status().AppendedBytes-before.AppendedBytes)/hot/checkpoints, 1.3)
	r.atMost("bytes to the store per byte written, with the log's archive", float64(put)/hot/checkpoints, 3)
}

// coldRead compares reading a file on a new host with a download of its chunks into a local file.
func coldRead(r *run) {
	c := r.cluster()
	dir := testbed.Mountpoint(r)
	ctx := context.Background()
	m := c.Mount("log", dir, "--checkpoints")
	r.overwrite(m.Path("f"), 1e9, 1<<20)
	m.Checkpoint()
	m.Stop()
	var chunks []objstore.Info
	for info, err := range objstore.All(ctx, c.Store, "") {
		check(r, err)
		if strings.Contains(info.Key, "mount/") {
			chunks = append(chunks, info)
		}
	}
	store, err := objstore.Open(ctx, c.StoreURL)
	check(r, err)
	c.Proxy.SetDistance(testbed.Distant)
	var mounted, plain []float64
	for range 1 + rounds {
		m = c.Mount("log", dir, "--force", "--store", c.StoreURL)
		began := time.Now()
		f, err := os.Open(m.Path("f"))
		for buffer := make([]byte, 1<<20); err == nil; {
			_, err = f.Read(buffer)
		}
		mounted = append(mounted, 1e3/time.Since(began).Seconds())
		if err != io.EOF {
			check(r, err)
		}
		check(r, f.Close())
		m.Stop()
		plain = append(plain, 1e3/r.download(store, chunks).Seconds())
	}
	fmt.Printf("MB/s of a cold file: mount %.0f, download %.0f\n", mounted, plain)
	r.rows.AtLeast("rate of a cold file over a parallel download", stats.Compare(mounted[1:], plain[1:]), 0.7, 0)
}

func (r *run) download(store objstore.Store, objects []objstore.Info) time.Duration {
	const workers = 16
	out, err := os.CreateTemp("/var/tmp", "btrlog-download-")
	check(r, err)
	check(r, os.Remove(out.Name()))
	began := time.Now()
	failures := make([]error, workers)
	var all sync.WaitGroup
	var end atomic.Int64
	for w := range workers {
		all.Go(func() {
			buffer := make([]byte, 1<<20)
			for i := w; i < len(objects) && failures[w] == nil; i += workers {
				body, info, err := store.Get(context.Background(), objects[i].Key, objstore.Range{})
				if err == nil {
					_, err = io.CopyBuffer(io.NewOffsetWriter(out, end.Add(info.Size)-info.Size), body, buffer)
					err = errors.Join(err, body.Close())
				}
				failures[w] = err
			}
		})
	}
	all.Wait()
	took := time.Since(began)
	check(r, errors.Join(append(failures, out.Close())...))
	return took
}

// manyFiles compares mounts of 100,000 and 10,000 small files.
func manyFiles(r *run) {
	c := r.cluster()
	dir := testbed.Mountpoint(r)
	counts := []int{10_000, 100_000}
	for _, count := range counts {
		m := c.Mount(fmt.Sprint("log", count), dir, "--checkpoints", "--cache-size", "1GiB")
		for i := range count {
			check(r, os.WriteFile(m.Path(fmt.Sprintf("%024d", i)), fmt.Appendf(nil, "%0200d", i), 0o644))
		}
		m.Checkpoint()
		m.Stop()
	}
	var seconds, memory [2][]float64
	for i := range 2 * rounds {
		began := time.Now()
		m := c.Mount(fmt.Sprint("log", counts[i%2]), dir, "--force")
		seconds[i%2] = append(seconds[i%2], time.Since(began).Seconds())
		m.Checkpoint()
		memory[i%2] = append(memory[i%2], r.peakMiB(m))
		m.Stop()
	}
	fmt.Printf("%d files: seconds to mount %.2f, peak MiB %.0f\n", counts, seconds, memory)
	r.rows.AtMost("time to mount, 100,000 files over 10,000", stats.Compare(seconds[1], seconds[0]), 10, 0)
	r.rows.AtMost("memory, 100,000 files over 10,000", stats.Compare(memory[1], memory[0]), 10, 0)
}

func (r *run) peakMiB(m *testbed.Mount) (kib float64) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.Pid))
	check(r, err)
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	_, err = fmt.Sscan(peak, &kib)
	check(r, err)
	return kib / 1024
}
