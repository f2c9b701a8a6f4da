//go:build linux

package fabric

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// These are the interfaces of a host, both with an MTU of 1,500. Inside reaches the hosts of its
// own zone. Between reaches the other zones, and exists only if there are any.
const (
	Inside  = "eth0"
	Between = "eth1"
)

// Host is a network namespace. It has no name, so it disappears with this process, and so do the
// programs that run in it.
type Host struct {
	Name, Zone, IP string

	index int
	jobs  chan func()
}

// Network is hosts, and the switch that delays or drops their frames.
type Network struct {
	Hosts []*Host
	sw    *Switch
}

// Connect creates the namespaces of at most 256 hosts, and starts the switch. It needs root,
// /dev/net/tun and iproute2.
func Connect(ctx context.Context, seed uint64, hosts []*Host) (_ *Network, err error) {
	n := &Network{Hosts: hosts}
	interfaces := []string{Inside}
	if slices.ContainsFunc(hosts, func(h *Host) bool { return h.Zone != hosts[0].Zone }) {
		interfaces = append(interfaces, Between)
	}
	for i, h := range hosts {
		h.index = i
	}
	taps := make([]Tap, len(interfaces)*len(hosts))
	for _, h := range hosts {
		if err := h.create(); err != nil {
			return nil, err
		}
		var b strings.Builder
		b.WriteString("link set lo up\n")
		for side, name := range interfaces {
			tap := &taps[n.port(h, side)]
			tap.MAC = [6]byte(h.mac(side))
			if err := h.In(func() (err error) { tap.File, err = OpenTap(name); return err }); err != nil {
				return nil, err
			}
			fmt.Fprintf(&b, "link set %s address %v mtu 1500 addrgenmode none\nlink set %[1]s txqueuelen 10000 up\n",
				name, h.mac(side))
		}
		fmt.Fprintf(&b, "address add %s/32 dev %s\n", h.IP, Inside)
		for _, other := range hosts {
			// Neighbours are static, because lost ARP packets would be a fault of their own.
			side := h.side(other)
			if other != h {
				to := other.IP + " dev " + interfaces[side]
				fmt.Fprintf(&b, "route add %s src %s\nneighbour add %[1]s lladdr %[3]v nud permanent\n",
					to, h.IP, other.mac(side))
			}
		}
		if err := h.Run(ctx, b.String(), "ip", "-batch", "-"); err != nil {
			return nil, err
		}
	}
	if n.sw, err = Start(New(seed, len(taps), Conditions{}), taps); err != nil {
		return nil, err
	}
	return n, nil
}

// Host returns the host with the given name, or nil.
func (n *Network) Host(name string) *Host {
	if i := slices.IndexFunc(n.Hosts, func(h *Host) bool { return h.Name == name }); i >= 0 {
		return n.Hosts[i]
	}
	return nil
}

// Set changes the conditions of the frames from one host to another.
func (n *Network) Set(from, to *Host, c Conditions) {
	side := from.side(to)
	n.sw.Set(n.port(from, side), n.port(to, side), c)
}

// Counts returns the frame counters of the switch.
func (n *Network) Counts() Counts { return n.sw.Counts() }

// Close stops the switch.
func (n *Network) Close() { n.sw.Close() }

func (n *Network) port(h *Host, side int) int { return side*len(n.Hosts) + h.index }

// side returns 0 if h reaches the other host through Inside, and 1 for Between.
func (h *Host) side(other *Host) int {
	if h.Zone == other.Zone {
		return 0
	}
	return 1
}

func (h *Host) mac(side int) net.HardwareAddr {
	return []byte{2, 0, 0x5e, 0, byte(side), byte(h.index)}
}

// Address returns the host's IP address with BtrLog's default port.
func (h *Host) Address() string { return h.IP + ":4460" }

// create makes the namespace on a thread of its own. The thread lives as long as the process,
// because the programs that it has started would end with it.
func (h *Host) create() error {
	h.jobs = make(chan func())
	go func() {
		runtime.LockOSThread() // and never unlocked: no other goroutine may run in this namespace
		for job := range h.jobs {
			job()
		}
	}()
	if err := h.In(func() error { return unix.Unshare(unix.CLONE_NEWNET) }); err != nil {
		return fmt.Errorf("make a network namespace, which needs root: %w", err)
	}
	return nil
}

// In runs f on the host's thread, and so in its namespace.
func (h *Host) In(f func() error) error {
	done := make(chan error)
	h.jobs <- func() { done <- f() }
	return <-done
}

// Launch starts a command on the host.
func (h *Host) Launch(cmd *exec.Cmd) error { return h.In(cmd.Start) }

// Run runs a program on the host until it ends. An error includes the program's output.
func (h *Host) Run(ctx context.Context, stdin, program string, args ...string) error {
	var out strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &out
	cmd.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGKILL}
	err := h.Launch(cmd)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return fmt.Errorf("%s on host %s: %w: %s", cmd, h.Name, err, strings.TrimSpace(out.String()))
	}
	return nil
}
