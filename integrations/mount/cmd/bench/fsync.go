package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	// envEmpty makes this program serve the empty file system at the given directory.
	envEmpty = "BTRLOG_BENCH_EMPTY"
	// The measured paths take turns in blocks of operations, so that noise affects them equally.
	blockSamples = 100
	segmentSize  = 16 << 20
)

var random = rand.NewChaCha8([32]byte{})

// emptyFS has one file under every name, and discards what is written. It runs on go-fuse's own
// server, in a process of its own.
type emptyFS struct{ fuse.RawFileSystem }

func (emptyFS) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	if out.Mode, out.Size = syscall.S_IFREG|0o644, segmentSize; in.NodeId == fuse.FUSE_ROOT_ID {
		out.Mode = syscall.S_IFDIR | 0o755
	}
	out.SetTimeout(time.Hour)
	return fuse.OK
}

func (emptyFS) Lookup(_ <-chan struct{}, _ *fuse.InHeader, _ string, out *fuse.EntryOut) fuse.Status {
	out.NodeId, out.Mode, out.Size = 2, syscall.S_IFREG|0o644, segmentSize
	out.SetAttrTimeout(time.Hour)
	return fuse.OK
}

func (emptyFS) Open(_ <-chan struct{}, _ *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_DIRECT_IO
	return fuse.OK
}

func (emptyFS) Write(_ <-chan struct{}, _ *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	return uint32(len(data)), fuse.OK
}

func (emptyFS) Fsync(<-chan struct{}, *fuse.FsyncIn) fuse.Status { return fuse.OK }

func serveEmpty(dir string) {
	server, err := fuse.NewServer(emptyFS{fuse.NewDefaultRawFileSystem()}, dir,
		&fuse.MountOptions{DirectMountStrict: true})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("ready")
	server.Serve()
	os.Exit(0)
}

func (r *run) mountEmpty() string {
	dir, cmd := testbed.Mountpoint(r), exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), envEmpty+"="+dir)
	p := testbed.Start(r, cmd)
	testbed.Await(r, "the empty file system", func() bool { return strings.Contains(p.Output(), "ready") })
	return dir
}

// segment returns a function that writes and syncs like a database: in sequence, into a file that
// was filled before and is reused.
func (r *run) segment(path string) func([]byte) error {
	fd, err := syscall.Open(path, syscall.O_RDWR|syscall.O_CREAT|syscall.O_CLOEXEC, 0o644)
	check(r, err)
	r.Cleanup(func() { _ = syscall.Close(fd) })
	_, err = syscall.Write(fd, make([]byte, segmentSize))
	check(r, errors.Join(err, syscall.Fsync(fd)))
	var offset int64
	return func(data []byte) error {
		if offset+int64(len(data)) > segmentSize {
			offset = 0
		}
		n, err := syscall.Pwrite(fd, data, offset)
		if offset += int64(n); err != nil {
			return err
		}
		return syscall.Fdatasync(fd)
	}
}

func fsync(r *run) {
	c, ctx := r.cluster(), context.Background()
	client := c.Client()
	_, err := client.Create(ctx, "alone", btrlog.LogOptions{})
	check(r, err)
	w, err := client.OpenWriter(ctx, "alone", btrlog.WriterOptions{})
	check(r, err)
	alone := func(data []byte) error {
		lsn, err := w.Append(ctx, data)
		if err != nil {
			return err
		}
		return w.Sync(ctx, lsn)
	}
	m, empty, local := c.Mount("log", testbed.Mountpoint(r), "--keep", "0"), r.mountEmpty(), testbed.TempDir(r)
	for _, size := range []int{512, 8192} {
		name := fmt.Sprint("/", size)
		names := []string{"client alone", "empty FUSE", "mount", "local disk"}
		paths := []func([]byte) error{alone, r.segment(empty + name), r.segment(m.Dir + name), r.segment(local + name)}
		times, data := make([][]time.Duration, len(paths)), make([]byte, size)
		for block := 0; block*blockSamples <= *samples; block++ {
			for _, i := range rand.Perm(len(paths)) {
				for range blockSamples {
					_, _ = random.Read(data) // It never fails.
					began := time.Now()
					check(r, paths[i](data))
					if block > 0 { // The first block warms up.
						times[i] = append(times[i], time.Since(began))
					}
				}
			}
		}
		fmt.Printf("write and fdatasync of %d bytes, %d samples, nodes in %s\n", size, len(times[0]), *nodesDir)
		for i, name := range names {
			fmt.Printf("  %-12s  p50 %5d µs  p99 %5d µs\n", name,
				stats.At(times[i], 0.5).Microseconds(), stats.At(times[i], 0.99).Microseconds())
		}
		for i, q := range []float64{0.5, 0.99} {
			ratio := float64(stats.At(times[2], q)) / float64(stats.At(times[0], q)+stats.At(times[1], q))
			r.atMost(fmt.Sprintf("%d bytes, p%.0f, mount over client plus empty FUSE", size, 100*q), ratio,
				[]float64{1.2, 1.5}[i])
		}
	}
}
