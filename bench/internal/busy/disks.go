package busy

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/process"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// diskRate is the limit of each device, in bytes per second.
const diskRate = 20_000_000

// Disks runs the subcommand that compares nodes with two disks and with one. Each of three nodes
// has loop devices of its own, whose writes a cgroup limits. Their images and the object store are
// in -dir. The nodes get no flag but their directories.
func Disks(args []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := cluster.Config{Nodes: 3}
	f := flag.NewFlagSet("disks", flag.ExitOnError)
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "dir", "/dev/shm", "directory of the devices' images and the store")
	p := plan{Clients: 1, Bytes: 8 << 10}
	f.DurationVar(&p.Length, "length", 6*time.Second, "length of a run")
	f.DurationVar(&p.Settle, "settle", 5*time.Second, "time under load before a run, while the nodes zero files")
	f.IntVar(&p.Logs, "logs", 16, "busy logs")
	rounds := f.Int("rounds", 3, "runs of each kind")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if *rounds < 1 || p.Logs < 1 || p.Length <= 0 {
		return errors.New("-rounds, -logs and -length must be positive")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	var slow slowDisks
	defer func() { err = errors.Join(err, slow.remove()) }()
	if err := slow.create(cfg.Dir, 2*cfg.Nodes); err != nil {
		return err
	}
	var rates [2][]float64
	var failed int64
	for range *rounds {
		for extra := range rates {
			cfg.Configure = func(i int, n *process.Node) {
				n.Dir = slow.dirs[2*i]
				n.Wrapper = slow.wrapper()
				if extra > 0 {
					n.Flags = append(n.Flags, "--extra-dir", slow.dirs[2*i+1])
				}
			}
			o, err := measure(ctx, cfg, p)
			for _, dir := range slow.dirs {
				err = errors.Join(err, os.RemoveAll(dir))
			}
			if err != nil {
				return err
			}
			fmt.Fprintf(os.Stderr, "%d disk(s): %.1f MB/s, %d failed calls %s\n", 1+extra, o.Rate, o.Failed,
				o.FirstError)
			rates[extra] = append(rates[extra], o.Rate)
			failed += o.Failed
		}
	}
	var rows stats.Rows
	rows.Printed("MB/s with one disk of 20 MB/s", stats.Median(rates[0]))
	rows.AtLeast("two such disks over one", stats.Compare(rates[1], rates[0]), 1.8, 1.8)
	rows.None("failed calls", failed)
	fmt.Printf("%s\n\n%s", load.Here(cfg.Dir), rows.Table())
	return rows.Missed()
}

// slowDisks is a set of mounted loop devices, and the cgroup that limits them.
type slowDisks struct {
	dirs   []string // a data directory on each
	cgroup string
	undo   []func() error
}

func (s *slowDisks) create(parent string, count int) error {
	root := "/sys/fs/cgroup/blkio"
	file := "blkio.throttle.write_bps_device"
	limit := "%s %d"
	if _, err := os.Stat(root); err != nil { // version 2
		root = "/sys/fs/cgroup"
		file = "io.max"
		limit = "%s wbps=%d"
	}
	var err error
	if s.cgroup, err = s.mkdir(root, os.Remove); err != nil {
		return err
	}
	top, err := s.mkdir(parent, os.RemoveAll)
	if err != nil {
		return err
	}
	for i := range count {
		dir := filepath.Join(top, fmt.Sprint(i))
		// Unmounting also detaches the device.
		out, err := exec.Command("sh", "-ec", `mkdir "$0"; truncate -s 1G "$0.img"; mkfs.ext4 -q "$0.img"
			mount -o loop "$0.img" "$0"; mountpoint -d "$0"`, dir).CombinedOutput()
		if err != nil {
			return fmt.Errorf("make a loop device: %w: %s", err, out)
		}
		s.undo = append(s.undo, exec.Command("umount", dir).Run)
		s.dirs = append(s.dirs, filepath.Join(dir, "node"))
		device := strings.TrimSpace(string(out))
		rule := fmt.Appendf(nil, limit, device, diskRate)
		if err := os.WriteFile(filepath.Join(s.cgroup, file), rule, 0); err != nil {
			return fmt.Errorf("limit device %s: %w", device, err)
		}
	}
	return nil
}

func (s *slowDisks) mkdir(parent string, remove func(string) error) (string, error) {
	dir, err := os.MkdirTemp(parent, "btrlog-disks-")
	if err == nil {
		s.undo = append(s.undo, func() error { return remove(dir) })
	}
	return dir, err
}

// wrapper returns a command that runs its arguments in the cgroup.
func (s *slowDisks) wrapper() []string {
	return []string{"sh", "-ec", `echo $$ >"$0/cgroup.procs"; exec "$@"`, s.cgroup}
}

func (s *slowDisks) remove() (err error) {
	for _, undo := range slices.Backward(s.undo) {
		err = errors.Join(err, undo())
	}
	return err
}
