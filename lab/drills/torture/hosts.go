//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
)

// network is all hosts. They share one zone of the fabric, so each has one interface; the faults
// decide what the nodes' zones mean.
type network struct{ *fabric.Network }

// run executes a tool and makes its output part of the error.
func run(ctx context.Context, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// newNetwork creates the namespaces and starts the switch.
func newNetwork(ctx context.Context, names []string, seed uint64) (*network, error) {
	var hosts []*fabric.Host
	for i, name := range names {
		hosts = append(hosts, &fabric.Host{Name: name, IP: fmt.Sprintf("10.213.7.%d", i+1)})
	}
	n, err := fabric.Connect(ctx, seed, hosts)
	if err != nil {
		return nil, err
	}
	// One chain per direction. Both accept everything until a fault adds rules.
	const table = "table ip torture {\n chain in { type filter hook input priority 0; policy accept; }\n" +
		" chain out { type filter hook output priority 0; policy accept; }\n}\n"
	for _, h := range hosts {
		if err := h.Run(ctx, table, "nft", "-f", "-"); err != nil {
			n.Close()
			return nil, err
		}
	}
	return &network{n}, nil
}

// cut makes the host's firewall drop incoming packets, outgoing packets, or both.
func (n *network) cut(ctx context.Context, h *fabric.Host, in, out bool) error {
	var b strings.Builder
	b.WriteString("flush chain ip torture in\nflush chain ip torture out\n")
	if in {
		b.WriteString("add rule ip torture in iif " + fabric.Inside + " drop\n")
	}
	if out {
		b.WriteString("add rule ip torture out oif " + fabric.Inside + " drop\n")
	}
	return h.Run(ctx, b.String(), "nft", "-f", "-")
}

// set changes the conditions of the links from and to a host, or of all links if the host is nil.
func (n *network) set(h *fabric.Host, c fabric.Conditions) {
	for _, a := range n.Hosts {
		for _, b := range n.Hosts {
			if a != b && (h == nil || a == h || b == h) {
				n.Set(a, b, c)
			}
		}
	}
}

// unmountBelow removes the file systems that are mounted below dir.
func unmountBelow(dir string) error {
	text, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return err
	}
	var errs []error
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) > 1 && strings.HasPrefix(fields[1], dir+"/") {
			if err := syscall.Unmount(fields[1], unix.MNT_DETACH); err != nil {
				errs = append(errs, fmt.Errorf("unmount %s: %w", fields[1], err))
			}
		}
	}
	return errors.Join(errs...)
}
