package region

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

	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
)

const (
	mtu       = 1500
	roundTrip = 40 * time.Millisecond
	// rigAddress is this process's own. It has a cable without delay into each region, and forwards
	// nothing, so the regions reach each other only through the link.
	rigAddress = "10.215.0.1"
)

// Rig is two regions and the link between them.
type Rig struct {
	*options
	dir        string
	East, West *Region
	Network    *fabric.Network
	random     *rand.Rand // for the main goroutine only
	began      time.Time
	mountFlags []string // for a new mount

	mu    sync.Mutex
	sites []*site // that are not destroyed
}

func newRig(ctx context.Context, o *options) (*Rig, error) {
	dir, err := dbhost.TempDir(o.dir)
	if err != nil {
		return nil, err
	}
	rig := &Rig{options: o, dir: dir, random: rand.New(rand.NewPCG(o.seed, 0)), began: time.Now()}
	rig.East = newRegion(rig, "east", "10.215.1.1")
	rig.West = newRegion(rig, "west", "10.215.2.1")
	rig.East.other = rig.West
	rig.West.other = rig.East
	if err := rig.start(ctx); err != nil {
		return nil, errors.Join(err, rig.close())
	}
	return rig, nil
}

func (rig *Rig) regions() []*Region { return []*Region{rig.East, rig.West} }

func (rig *Rig) start(ctx context.Context) (err error) {
	if rig.Network, err = fabric.Connect(ctx, rig.seed, []*fabric.Host{rig.East.Host, rig.West.Host}); err != nil {
		return err
	}
	rig.MendLink()
	return Together(ctx, rig.regions(), func(ctx context.Context, r *Region) error {
		return inOrder(ctx, r.plugIn, r.limitRate, r.startCluster)
	})
}

func (r *Region) limitRate(ctx context.Context) error {
	if r.linkRate == "" {
		return nil
	}
	return r.Host.Run(ctx, "", "tc", "qdisc", "add", "dev", fabric.Between, "root",
		"tbf", "rate", r.linkRate, "burst", "256kb", "latency", "50ms")
}

// plugIn lays the cable from this process into a region.
func (r *Region) plugIn(ctx context.Context) error {
	var thread int
	_ = r.Host.In(func() error { // it cannot fail
		thread = syscall.Gettid()
		return nil
	})
	here := exec.CommandContext(ctx, "ip", "-batch", "-")
	here.Stdin = strings.NewReader(fmt.Sprintf(`link add %[1]s type veth peer name rig netns %[2]d
		address add %[3]s/32 dev %[1]s
		link set %[1]s up
		route add %[4]s dev %[1]s
		`, r.name, thread, rigAddress, r.Host.IP))
	if out, err := here.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", here, err, out)
	}
	there := fmt.Sprintf("link set lo mtu %d\nlink set rig up\nroute add %s dev rig\n", mtu, rigAddress)
	return r.Host.Run(ctx, there, "ip", "-batch", "-")
}

// CutLink drops every frame between the regions.
func (rig *Rig) CutLink() { rig.setLink(fabric.Conditions{Cut: true}) }

// MendLink undoes CutLink.
func (rig *Rig) MendLink() { rig.setLink(fabric.Conditions{Delay: roundTrip / 2}) }

func (rig *Rig) setLink(c fabric.Conditions) {
	rig.Network.Set(rig.East.Host, rig.West.Host, c)
	rig.Network.Set(rig.West.Host, rig.East.Host, c)
}

// Say prints a line with the time since the rig's start.
func (rig *Rig) Say(format string, args ...any) {
	fmt.Printf("%6.1fs  %s\n", time.Since(rig.began).Seconds(), fmt.Sprintf(format, args...))
}

// output returns the last lines of all long-running programs.
func (rig *Rig) output() string {
	var text strings.Builder
	for _, r := range rig.regions() {
		for _, n := range r.Nodes.Nodes {
			fmt.Fprintf(&text, "=== node %s\n%s\n", n.ID, n.Tail())
		}
		if r.Mirror != nil {
			fmt.Fprintf(&text, "=== the mirror in the %s\n%s\n", r.name, r.Mirror.Tail())
		}
	}
	for _, s := range rig.liveSites() {
		fmt.Fprintf(&text, "=== %s\n%s\n", s.Path(), s.output())
	}
	return text.String()
}

func (rig *Rig) close() (err error) {
	for _, s := range rig.liveSites() {
		err = errors.Join(err, s.destroy())
	}
	for _, r := range rig.regions() {
		r.close()
	}
	if rig.Network != nil {
		rig.Network.Close()
	}
	return errors.Join(err, os.RemoveAll(rig.dir))
}
