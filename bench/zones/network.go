// Package zones runs a cluster in several zones on one machine, for benchmarks and outage drills.
// It needs root, /dev/net/tun and iproute2.
//
// Every node, and one client host in each zone, has its own network namespace with two interfaces
// at an MTU of 1,500. One interface reaches the host's zone, and the other reaches the other zones.
// A user-space switch connects the interfaces and delays or drops their frames.
//
// The namespaces have no names, so they disappear with the process. The object store is a
// directory, which every host can still reach while it is cut off.
package zones

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/torture/fabric"
)

// The interfaces of a host. Host i has the switch's ports 2i and 2i + 1.
const (
	inside = iota
	between
)

var interfaceNames = [...]string{inside: "inside", between: "between"}

// Host is a network namespace in a zone.
type Host struct {
	Name, Zone, IP string

	index int
	cut   bool
	jobs  chan func()
	node  *load.Process // nil if no node is running
}

func (h *Host) port(side int) int { return 2*h.index + side }

func (h *Host) mac(side int) [6]byte { return [6]byte{2, 0, 0x5e, 0, byte(side), byte(h.index)} }

// side returns the interface through which h reaches another host.
func (h *Host) side(other *Host) int {
	if h.Zone == other.Zone {
		return inside
	}
	return between
}

// enter creates the host's namespace on a thread of its own. The thread lives as long as the
// process, because the programs that it has started would end with it.
func (h *Host) enter() error {
	h.jobs = make(chan func())
	go func() {
		runtime.LockOSThread()
		for job := range h.jobs {
			job()
		}
	}()
	if err := h.in(func() error { return unix.Unshare(unix.CLONE_NEWNET) }); err != nil {
		return fmt.Errorf("make a network namespace, which needs root: %w", err)
	}
	return nil
}

// in runs f in the host's namespace.
func (h *Host) in(f func() error) error {
	done := make(chan error)
	h.jobs <- func() { done <- f() }
	return <-done
}

// Start starts a program on the host. Its standard error goes to that of this process. The caller
// must stop it.
func (h *Host) Start(program string, args ...string) (p *load.Process, err error) {
	err = h.in(func() error {
		p, err = load.Start(os.Stderr, "", nil, program, args...)
		return err
	})
	return p, err
}

// Run runs a program on the host until it ends, and returns its standard output and error.
func (h *Host) Run(stdin, program string, args ...string) (string, error) {
	var out strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &out
	err := h.in(cmd.Start)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		err = fmt.Errorf("%s on host %s: %w: %s", cmd, h.Name, err, strings.TrimSpace(out.String()))
	}
	return out.String(), err
}

// connect creates the host's interfaces. The switch drops broadcasts, so neighbours are static.
func (h *Host) connect(all []*Host) (taps []fabric.Tap, err error) {
	var b strings.Builder
	b.WriteString("link set lo up\n")
	for side, name := range interfaceNames {
		tap := fabric.Tap{MAC: h.mac(side)}
		if err := h.in(func() error { tap.File, err = fabric.OpenTap(name); return err }); err != nil {
			return nil, err
		}
		taps = append(taps, tap)
		fmt.Fprintf(&b, "link set %s address %v mtu 1500 addrgenmode none\nlink set %[1]s txqueuelen 10000 up\n",
			name, net.HardwareAddr(tap.MAC[:]))
	}
	fmt.Fprintf(&b, "address add %s/24 dev inside\nroute add 10.214.0.0/16 dev between src %[1]s\n", h.IP)
	for _, other := range all {
		if side := h.side(other); other != h {
			mac := other.mac(side)
			fmt.Fprintf(&b, "neighbour add %s lladdr %v dev %s nud permanent\n",
				other.IP, net.HardwareAddr(mac[:]), interfaceNames[side])
		}
	}
	_, err = h.Run(b.String(), "ip", "-batch", "-")
	return taps, err
}

// CutZone drops all frames between a zone and the other zones. The hosts of the zone still reach
// each other.
func (c *Cluster) CutZone(zone string) {
	c.dark[zone] = true
	c.setLinks()
}

// CutHost drops all frames to and from a host.
func (c *Cluster) CutHost(h *Host) {
	h.cut = true
	c.setLinks()
}

// Heal ends all cuts.
func (c *Cluster) Heal() {
	clear(c.dark)
	for _, h := range c.hosts {
		h.cut = false
	}
	c.setLinks()
}

func (c *Cluster) setLinks() {
	roundTrips := [...]time.Duration{inside: c.cfg.Inside, between: c.cfg.Between}
	for _, from := range c.hosts {
		for _, to := range c.hosts {
			side := from.side(to)
			c.sw.Set(from.port(side), to.port(side), fabric.Conditions{
				Delay: roundTrips[side] / 2,
				Cut:   from.cut || to.cut || side == between && (c.dark[from.Zone] || c.dark[to.Zone]),
			})
		}
	}
}
