package databases

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/dbhost"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// way is how a database reaches its log.
type way int

const (
	localDisk way = iota
	mount
	client
	bookKeeper
	injected
)

// place is where a database has its log.
type place struct {
	name    string
	way     way
	onTmpfs bool          // for mount and client: where the log nodes keep their files
	latency time.Duration // for injected: the duration of a sync
}

var places = []place{
	{name: "local disk", way: localDisk},
	{name: "BtrLog client", way: client},
	{name: "BtrLog mount", way: mount},
	{name: "BtrLog client, nodes on tmpfs", way: client, onTmpfs: true},
	{name: "BtrLog mount, nodes on tmpfs", way: mount, onTmpfs: true},
	{name: "BookKeeper", way: bookKeeper},
	// This is the best median that the paper measured on io2.
	{name: "injected 318 µs, as EBS io2", way: injected, latency: 318 * time.Microsecond},
	// This is the low end of the "single-digit millisecond latency" that is published for gp3.
	{name: "injected 1 ms, as EBS gp3", way: injected, latency: time.Millisecond},
}

// testbed holds what the databases of one workload share.
type testbed struct {
	*options
	diskDir, tmpfsDir     string
	diskNodes, tmpfsNodes *cluster.Cluster
	hosts                 int
	notes                 []string
	cleanups              []func() error
}

func (t *testbed) atEnd(f func() error) { t.cleanups = append(t.cleanups, f) }

func (t *testbed) close() (err error) {
	for _, f := range slices.Backward(t.cleanups) {
		err = errors.Join(err, f())
	}
	return err
}

func (t *testbed) start() (err error) {
	if t.diskDir, t.diskNodes, err = t.startNodes(t.disk); err != nil {
		return err
	}
	t.tmpfsDir, t.tmpfsNodes, err = t.startNodes(t.tmpfs)
	return err
}

func (t *testbed) startNodes(parent string) (string, *cluster.Cluster, error) {
	dir, err := dbhost.TempDir(parent)
	if err != nil {
		return "", nil, err
	}
	t.atEnd(func() error { return os.RemoveAll(dir) })
	nodes, err := cluster.Start(cluster.Config{Binary: t.binary, Dir: dir, Nodes: 3})
	if err == nil {
		t.atEnd(nodes.Stop)
	}
	return dir, nodes, err
}

// nodes returns the addresses of the place's log nodes.
func (t *testbed) nodes(p place) []string {
	if p.onTmpfs {
		return t.tmpfsNodes.Addresses()
	}
	return t.diskNodes.Addresses()
}

// host creates the host of one database, and returns it with the directory for its log.
func (t *testbed) host(ctx context.Context, p place) (h *dbhost.Host, logDir string, err error) {
	t.hosts++
	name := fmt.Sprint("host", t.hosts)
	if h, err = dbhost.New(filepath.Join(t.diskDir, name)); err != nil {
		return nil, "", err
	}
	t.atEnd(h.Destroy)
	switch p.way {
	case mount:
		if err := h.Mount(ctx, t.binary, name, t.nodes(p)); err != nil {
			return nil, "", fmt.Errorf("%w\n%s", err, h.Output())
		}
		logDir = h.Path("log", "wal")
	case injected:
		logDir = filepath.Join(t.tmpfsDir, name) // A sync costs nothing there.
	default:
		logDir = h.Path("wal")
	}
	return h, logDir, dbhost.Mkdir(logDir)
}

// sleep blocks the thread in the kernel, as a device would. Go's timers are too coarse.
func sleep(d time.Duration) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
	for left := syscall.NsecToTimespec(int64(d)); syscall.Nanosleep(&left, &left) == syscall.EINTR; {
	}
}

// calibrate returns how long to sleep so that the sleep and the wake-up together equal the place's
// latency.
func (t *testbed) calibrate(p place) time.Duration {
	median := func(d time.Duration) time.Duration {
		took := make([]float64, 200)
		for i := range took {
			began := time.Now()
			sleep(d)
			took[i] = float64(time.Since(began))
		}
		return time.Duration(stats.Median(took))
	}
	d := max(0, p.latency-(median(p.latency)-p.latency))
	t.notes = append(t.notes, fmt.Sprintf("Without load, the injected %v took %v at the median.",
		p.latency, median(d).Round(time.Microsecond)))
	return d
}
