package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/bench/dbhost"
	"github.com/btrlog/btrlog/torture/fabric"
)

const (
	mtu       = 1500
	roundTrip = 40 * time.Millisecond
	// rigAddress is this process's own. It has a cable without delay into each region, and forwards
	// nothing, so the regions reach each other only through the link.
	rigAddress = "10.215.0.1"
)

// world is two regions and the link between them.
type world struct {
	*options
	dir        string
	east, west *region
	network    *fabric.Network
	random     *rand.Rand // for the main goroutine only
	began      time.Time
	mountFlags []string // for a new mount

	mu    sync.Mutex
	sites []*site // that are not destroyed
}

func newWorld(ctx context.Context, o *options) (*world, error) {
	dir, err := dbhost.TempDir(o.dir)
	if err != nil {
		return nil, err
	}
	w := &world{options: o, dir: dir, random: rand.New(rand.NewPCG(o.seed, 0)), began: time.Now()}
	w.east = newRegion(w, "east", "10.215.1.1")
	w.west = newRegion(w, "west", "10.215.2.1")
	w.east.other = w.west
	w.west.other = w.east
	if err := w.start(ctx); err != nil {
		return nil, errors.Join(err, w.close())
	}
	return w, nil
}

func (w *world) regions() []*region { return []*region{w.east, w.west} }

func (w *world) start(ctx context.Context) (err error) {
	if w.network, err = fabric.Connect(ctx, w.seed, []*fabric.Host{w.east.host, w.west.host}); err != nil {
		return err
	}
	w.mendLink()
	return together(ctx, w.regions(), func(ctx context.Context, r *region) error {
		return inOrder(ctx, r.plugIn, r.limitRate, r.startCluster)
	})
}

func (r *region) limitRate(ctx context.Context) error {
	if r.linkRate == "" {
		return nil
	}
	return r.host.Run(ctx, "", "tc", "qdisc", "add", "dev", fabric.Between, "root",
		"tbf", "rate", r.linkRate, "burst", "256kb", "latency", "50ms")
}

// plugIn lays the cable from this process into a region.
func (r *region) plugIn(ctx context.Context) error {
	var thread int
	_ = r.host.In(func() error { // it cannot fail
		thread = syscall.Gettid()
		return nil
	})
	here := exec.CommandContext(ctx, "ip", "-batch", "-")
	here.Stdin = strings.NewReader(fmt.Sprintf(`link add %[1]s type veth peer name rig netns %[2]d
		address add %[3]s/32 dev %[1]s
		link set %[1]s up
		route add %[4]s dev %[1]s
		`, r.name, thread, rigAddress, r.host.IP))
	if out, err := here.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", here, err, out)
	}
	there := fmt.Sprintf("link set lo mtu %d\nlink set rig up\nroute add %s dev rig\n", mtu, rigAddress)
	return r.host.Run(ctx, there, "ip", "-batch", "-")
}

func (w *world) cutLink()  { w.setLink(fabric.Conditions{Cut: true}) }
func (w *world) mendLink() { w.setLink(fabric.Conditions{Delay: roundTrip / 2}) }

func (w *world) setLink(c fabric.Conditions) {
	w.network.Set(w.east.host, w.west.host, c)
	w.network.Set(w.west.host, w.east.host, c)
}

func (w *world) say(format string, args ...any) {
	fmt.Printf("%6.1fs  %s\n", time.Since(w.began).Seconds(), fmt.Sprintf(format, args...))
}

// output returns the last lines of all long-running programs.
func (w *world) output() string {
	var text strings.Builder
	for _, r := range w.regions() {
		for _, n := range r.nodes.Nodes {
			fmt.Fprintf(&text, "=== node %s\n%s\n", n.ID, n.Tail())
		}
		if r.mirror != nil {
			fmt.Fprintf(&text, "=== the mirror in the %s\n%s\n", r.name, r.mirror.Tail())
		}
	}
	for _, s := range w.liveSites() {
		fmt.Fprintf(&text, "=== %s\n%s\n", s.Path(), s.output())
	}
	return text.String()
}

func (w *world) close() (err error) {
	for _, s := range w.liveSites() {
		err = errors.Join(err, s.destroy())
	}
	for _, r := range w.regions() {
		r.close()
	}
	if w.network != nil {
		w.network.Close()
	}
	return errors.Join(err, os.RemoveAll(w.dir))
}
