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

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/stats"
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

// device is where the log nodes keep their files.
type device int

const (
	sharedDisk device = iota
	tmpfs
	// modelled is tmpfs with a sleep in each synced write, so each node has a device of its own.
	modelled
)

// These are the paper's times for a write to a local SSD and for a round trip in one zone. A
// commit waits for each once, so a modelled node sleeps for their sum. A relay that delayed the
// packets would cost more than the time that it models.
const (
	modelledWrite     = 30 * time.Microsecond
	modelledRoundTrip = 40 * time.Microsecond
)

// place is where a database has its log.
type place struct {
	name    string
	way     way
	device  device        // for mount and client
	latency time.Duration // for injected: the duration of a sync
}

// The names of the places that the paper compares.
const (
	clientOnDisk   = "BtrLog client"
	clientModelled = "BtrLog client, modelled devices"
	onBookKeeper   = "BookKeeper"
	onIO2          = "injected 318 µs, as EBS io2"
	onGP3          = "injected 1 ms, as EBS gp3"
)

var places = []place{
	{name: "local disk", way: localDisk},
	{name: clientOnDisk, way: client},
	{name: "BtrLog mount", way: mount},
	{name: "BtrLog client, nodes on tmpfs", way: client, device: tmpfs},
	{name: "BtrLog mount, nodes on tmpfs", way: mount, device: tmpfs},
	{name: clientModelled, way: client, device: modelled},
	{name: "BtrLog mount, modelled devices", way: mount, device: modelled},
	{name: onBookKeeper, way: bookKeeper},
	// This is the best median that the paper measured on io2.
	{name: onIO2, way: injected, latency: 318 * time.Microsecond},
	// This is the low end of the "single-digit millisecond latency" that is published for gp3.
	{name: onGP3, way: injected, latency: time.Millisecond},
}

// testbed holds what the databases of one workload share.
type testbed struct {
	*options
	diskDir, tmpfsDir string
	clusters          map[device]*cluster.Cluster
	hosts             int
	notes             []string
	cleanups          []func() error
}

func (t *testbed) atEnd(f func() error) { t.cleanups = append(t.cleanups, f) }

func (t *testbed) close() (err error) {
	for _, f := range slices.Backward(t.cleanups) {
		err = errors.Join(err, f())
	}
	return err
}

func (t *testbed) start() (err error) {
	if t.diskDir, err = t.tempDir(t.disk); err != nil {
		return err
	}
	if t.tmpfsDir, err = t.tempDir(t.tmpfs); err != nil {
		return err
	}

	model := cluster.Jitter{Constant: t.calibrate(modelledWrite + modelledRoundTrip)}
	t.clusters = map[device]*cluster.Cluster{}
	for device, cfg := range map[device]cluster.Config{
		sharedDisk: {Dir: t.diskDir},
		tmpfs:      {Dir: t.tmpfsDir},
		modelled:   {Dir: t.tmpfsDir, Jitter: model},
	} {
		cfg.Binary = t.binary
		cfg.Nodes = 3
		nodes, err := cluster.Start(cfg)
		if err != nil {
			return err
		}
		t.atEnd(nodes.Stop)
		t.clusters[device] = nodes
	}
	return nil
}

func (t *testbed) tempDir(parent string) (string, error) {
	dir, err := dbhost.TempDir(parent)
	if err == nil {
		t.atEnd(func() error { return os.RemoveAll(dir) })
	}
	return dir, err
}

// nodes returns the addresses of the place's log nodes.
func (t *testbed) nodes(p place) []string { return t.clusters[p.device].Addresses() }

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
		if err := dbhost.CreateLog(ctx, t.binary, name, t.nodes(p)); err != nil {
			return nil, "", err
		}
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

// calibrate returns how long to sleep so that the sleep and the wake-up together equal the given
// latency.
func (t *testbed) calibrate(latency time.Duration) time.Duration {
	median := func(d time.Duration) time.Duration {
		took := make([]float64, 200)
		for i := range took {
			began := time.Now()
			sleep(d)
			took[i] = float64(time.Since(began))
		}
		return time.Duration(stats.Median(took))
	}
	d := max(1, latency-(median(latency)-latency))
	t.notes = append(t.notes, fmt.Sprintf("Without load, the injected %v took %v at the median.",
		latency, median(d).Round(time.Microsecond)))
	return d
}
