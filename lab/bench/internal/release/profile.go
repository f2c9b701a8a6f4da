package release

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Profile runs the subcommand "profile". It writes the CPU profile of three nodes under the loads
// of the comparison, which guides the compiler when it builds the command. Lone appends get most of
// the time, because they gain the most.
func Profile(args []string) error {
	f := flag.NewFlagSet("profile", flag.ExitOnError)
	out := f.String("o", load.InCheckout("cmd/btrlog/default.pgo"), "file to write")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	var p programs
	var err error
	// A profile names its source files, and must not reveal where the checkout is.
	p.node, err = build.Binary(build.Options{Tags: build.Small, Flags: []string{"-trimpath"}})
	if err = errors.Join(err, p.buildClient()); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	return p.profile(*out,
		block{Sizes: []int{128}, InFlight: 1, Length: 30 * time.Second},
		block{Sizes: []int{128}, InFlight: 64, Length: 8 * time.Second},
		block{Sizes: []int{128}, Length: 4 * time.Second},
		block{Sizes: []int{8 << 10}, InFlight: 1, Length: 4 * time.Second},
		block{Sizes: []int{8 << 10}, Length: time.Second})
}

func (p programs) profile(out string, blocks ...block) (err error) {
	dir, err := os.MkdirTemp("", "btrlog-profile")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	var profiles []string
	nodes, err := cluster.Start(cluster.Config{Binary: p.node, Dir: "/dev/shm", Nodes: 3,
		Configure: func(i int, n *process.Node) {
			profiles = append(profiles, filepath.Join(dir, fmt.Sprint("cpu", i)))
			n.Flags = append(n.Flags, "--cpu-profile", profiles[i])
		}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, nodes.Stop()) }()
	client, err := load.Start(exec.Command(p.client, nodes.Nodes[0].Address))
	if err != nil {
		return err
	}
	defer client.Stop()
	for _, b := range blocks {
		fmt.Fprintf(os.Stderr, "records of %d bytes for %v\n", b.Sizes[0], b.Length)
		if err := client.Ask(b, new(outcome)); err != nil {
			return err
		}
	}
	for i := range profiles {
		if err := nodes.StopNode(i); err != nil {
			return err
		}
	}
	merge := exec.Command("go", append([]string{"tool", "pprof", "-proto", "-output", out}, profiles...)...)
	merge.Stderr = os.Stderr
	return merge.Run()
}
