// Package selfcheck checks 'btrlog bench' against the benchmarks' own client. It adds a delay to
// the network of one cluster, and then to the disks of another. On each, the two take turns.
package selfcheck

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	nodes, quorum = 3, 2
	recordBytes   = 128
	loneAppends   = 400
	rate          = 1000
	length        = time.Second
	tolerance     = 0.15
)

// Main runs the subcommand.
func Main(args []string) error {
	cfg := cluster.Config{Nodes: nodes}
	f := flag.NewFlagSet("selfcheck", flag.ExitOnError)
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "disk", "/var/tmp", "directory for the nodes")
	rounds := f.Int("rounds", 7, "turns of each client")
	delay := f.Duration("delay", 2*time.Millisecond, "added to each round trip, and then to each write")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if *rounds < 1 || *delay <= 0 {
		return errors.New("-rounds and -delay must be positive")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if err := cluster.Build(&cfg.Binary); err != nil {
		return err
	}

	machine := load.Here(cfg.Dir)
	far, slow := cfg, cfg
	far.RTT = slices.Repeat([]time.Duration{*delay}, nodes)
	slow.Delay = *delay
	var rows stats.Rows
	if err := errors.Join(compare(&rows, "network", far, *rounds), compare(&rows, "disk", slow, *rounds)); err != nil {
		return err
	}
	fmt.Printf("%s\n\n%s", machine, rows.Table())
	return rows.Missed()
}

// report is what the comparison needs of the command's JSON.
type report struct {
	Lone struct {
		loadgen.Quantiles
		Split struct {
			Network float64 `json:"network_us"`
			Disk    float64 `json:"disk_us"`
			Cause   string
		}
	}
	Load loadgen.Quantiles
}

func runCommand(c *cluster.Cluster) (r report, err error) {
	cmd := exec.Command(c.Program, "bench", "--store", c.StoreURL(), "--json", "--only", "lone,load",
		"--size", fmt.Sprint(recordBytes), "--rate", fmt.Sprint(rate), "--for", length.String())
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return r, fmt.Errorf("btrlog bench: %w", err)
	}
	return r, json.Unmarshal(out, &r)
}

// compare adds the rows of a cluster in which the given cause is slow.
func compare(rows *stats.Rows, cause string, cfg cluster.Config, rounds int) (err error) {
	c, err := cluster.Start(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	client, err := c.Client("all", "own", quorum, "disk")
	if err != nil {
		return err
	}
	defer client.Stop()

	var lone, ownLone, loaded, ownLoaded, inNetwork, onDisk []float64
	var wrong int64
	for round := range rounds {
		r, err := runCommand(c)
		if err != nil {
			return err
		}
		lone, loaded = append(lone, r.Lone.P50), append(loaded, r.Load.P50)
		inNetwork, onDisk = append(inNetwork, r.Lone.Split.Network), append(onDisk, r.Lone.Split.Disk)
		if r.Lone.Split.Cause != cause {
			wrong++
		}

		took, err := client.Closed(loneAppends, recordBytes)
		if err != nil {
			return err
		}
		plan := loadgen.Plan{Rate: rate, Logs: 1, RecordBytes: recordBytes, Length: length, Seed: uint64(round)}
		p, err := client.Run(plan)
		if err != nil {
			return err
		}
		ownLone, ownLoaded = append(ownLone, loadgen.Micros(stats.Median(took))), append(ownLoaded, p.P50)
	}

	name := "slow " + cause + ": "
	rows.None(name+"runs that name another cause", wrong)
	rows.Printed(name+"ms that it calls network", stats.Median(inNetwork)/1000)
	rows.Printed(name+"ms that it calls disk", stats.Median(onDisk)/1000)
	within := func(what string, ratio stats.Ratio) {
		rows.AtMost(name+what, ratio, 1+tolerance, 0)
		rows.AtLeast(name+what, ratio, 1-tolerance, 0)
	}
	within("relative p50 of a lone commit", stats.Compare(lone, ownLone))
	within("relative p50 under load", stats.Compare(loaded, ownLoaded))
	return nil
}
