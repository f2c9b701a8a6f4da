package scale

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/memory"
	_ "github.com/btrlog/btrlog/objstore/s3" // s3://
)

// site is a cluster whose store is first in memory, and then in versitygw.
type site struct {
	*cluster.Cluster
	*options
	dir    string
	memory *memory.Store // nil once the store has moved
	url    string        // of the store
	proxy  *bucket.Proxy // nil until the store has moved
	stops  []func()
}

// counts has the requests to the S3 server by method and directory, such as "LIST logs".
type counts map[string]float64

func (c counts) sum() (all float64) {
	for _, n := range c {
		all += n
	}
	return all
}

// nodeFlags are those of every start.
var nodeFlags = []string{"--json", "--buffered"}

// start starts the nodes on a store in memory. The caller must close the site, even after an error.
func (o *options) start(nodes int, configure func(int, *process.Node)) (s *site, err error) {
	s = &site{options: o, memory: memory.New(memory.Options{Now: time.Now})}
	if s.dir, err = os.MkdirTemp(o.dir, "btrlog-scale-"); err != nil {
		return s, err
	}
	server := httptest.NewServer(httpstore.Handler(s.memory, "", httpstore.HandlerOptions{}))
	s.stops = append(s.stops, server.Close)
	s.url = server.URL
	s.Cluster, err = cluster.Start(cluster.Config{Binary: o.binary, Dir: s.dir, Nodes: nodes, Store: s.url,
		Flags: []string{"--buffered", "--collect-every", "10s", "--pack-every", "5s"}, Configure: configure})
	return s, err
}

func (s *site) close() {
	if s.Cluster != nil {
		s.Close()
	}
	for _, stop := range slices.Backward(s.stops) {
		stop()
	}
	_ = os.RemoveAll(s.dir) // the figures count, also if a file stays behind
}

// moveStore stops the nodes, and moves the objects to versitygw.
func (s *site) moveStore(ctx context.Context) error {
	if err := s.Group.Stop(); err != nil {
		return err
	}
	address, err := s.startVersitygw(ctx)
	if err != nil {
		return err
	}
	direct, err := objstore.Open(ctx, cluster.S3URL("http://"+address))
	if err != nil {
		return err
	}
	for o, err := range objstore.All(ctx, s.memory, "") {
		if err == nil {
			err = s.copyObject(ctx, o.Key, direct, filepath.Join(s.Dir, s3Dir, cluster.Bucket))
		}
		if err != nil {
			return errors.Join(err, direct.Close())
		}
	}
	s.memory = nil
	unix.Sync() // or writing the files back would fall into a measurement
	s.serveProxy(address)
	return direct.Close()
}

// copyObject writes the many small records as the files that versitygw would make of them.
func (s *site) copyObject(ctx context.Context, key string, server objstore.Store, dir string) error {
	body, info, err := objstore.ReadAll(ctx, s.memory, key, 1<<31)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, key)
	_, missing := os.Stat(filepath.Dir(path))
	if missing != nil || !strings.HasPrefix(key, "logs/") && !strings.HasPrefix(key, "ids/") {
		_, err := server.Put(ctx, key, body, info.Metadata, objstore.Always())
		return err
	}
	if err := os.WriteFile(path, body, 0o644); err != nil {
		return err
	}
	return unix.Setxattr(path, "user.etag", []byte(`"`+info.ETag+`"`), 0)
}

func (s *site) serveProxy(address string) {
	s.proxy = bucket.NewS3Proxy(address)
	s.proxy.SetDistance(bucket.Distance{Request: s.delay})
	s.stops = append(s.stops, s.proxy.Close)
	s.url = cluster.S3URL(s.proxy.URL)
}

// takeCounts returns the requests since the last call.
func (s *site) takeCounts() counts {
	taken := counts{}
	for _, r := range s.proxy.Take() {
		dir, _, _ := strings.Cut(r.Key, "/")
		taken[r.Method+" "+dir]++
	}
	return taken
}

// restart starts all nodes anew with further flags, and waits for the healer's first scan.
func (s *site) restart(ctx context.Context, flags ...string) error {
	if err := s.Group.Stop(); err != nil {
		return err
	}
	for _, n := range s.Nodes {
		n.Store = s.url
		zone := slices.Index(n.Flags, "--zone")
		var own []string
		if zone >= 0 {
			own = n.Flags[zone : zone+2]
		}
		n.Flags = slices.Concat(nodeFlags, own, flags)
		if err := n.Launch(); err != nil {
			return err
		}
	}
	for _, n := range s.Nodes {
		if err := n.Ready(ctx); err != nil {
			return err
		}
	}
	_, err := s.awaitScan(ctx)
	return err
}

// awaitScan waits until a node leads the healing and is not scanning, and returns that node.
func (s *site) awaitScan(ctx context.Context) (leader *process.Node, _ error) {
	err := await(ctx, "the healer's scan", func() (bool, error) {
		for _, n := range s.Running() {
			if status, err := healStatus(ctx, n); err != nil || string(status.Leader) == n.ID {
				leader = n
				return !status.Scanning, err
			}
		}
		return false, nil
	})
	return leader, err
}

func healStatus(ctx context.Context, n *process.Node) (status heal.Status, _ error) {
	err := cluster.GetJSON(ctx, "http://"+n.Address+heal.StatusPath, &status)
	return status, err
}

// await asks twice a second, for at most a quarter of an hour.
func await(ctx context.Context, what string, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	return wait.Poll(ctx, what, func() (bool, error) {
		if is, err := done(); is || err != nil {
			return is, err
		}
		return false, retry.Sleep(ctx, time.Second/2)
	})
}

// awaitQuiet waits for five seconds in which no record of a log is read or listed.
func (s *site) awaitQuiet(ctx context.Context) (reads float64, _ error) {
	err := await(ctx, "the nodes to stop reading the logs' records", func() (bool, error) {
		err := retry.Sleep(ctx, 5*time.Second)
		c := s.takeCounts()
		reads += c["GET logs"]
		return c["GET logs"]+c["LIST logs"] == 0, err
	})
	return reads, err
}

func (c counts) String() string {
	var parts []string
	for _, kind := range slices.Sorted(maps.Keys(c)) {
		parts = append(parts, fmt.Sprintf("%s %.0f", kind, c[kind]))
	}
	return strings.Join(parts, ", ")
}
