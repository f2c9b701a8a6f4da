// Package zones compares forwarded and direct appends to a log with six nodes in three zones. Run
// it as root in the bench directory:
//
//	go run . zones
//
// Two writers in zone a take turns, and each appends one record at a time. The first table shows
// the bytes that cross zones for each byte appended, as captured at the hosts' interfaces.
// "Payload" counts only the records' own bytes. "Frames" also counts all headers, acks and
// heartbeats. The second table shows the latency of an append. The command fails if a target is
// missed.
package zones

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/zones"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	// writerRole is the argument that makes a process run as a writer.
	writerRole = "zones-writer"
	// mark is the value of every byte of a record.
	mark = 0xA5

	// The targets.
	payloadTolerance = 0.03
	mostLatencyRatio = 1.1
)

var sizes = []int{1 << 10, 8 << 10}

// order asks a writer to append records. The reply lists the time that each step took: an append,
// and the wait until fewer than Depth records are in flight.
type order struct{ Records, Bytes, Depth int }

// writer is a process that writes one log.
type writer struct {
	name      string
	crossings float64 // the expected number for each record
	process   *load.Process
}

func (w *writer) append(o order) (took []time.Duration, err error) {
	err = w.process.Ask(o, &took)
	return took, err
}

// Child runs this process in a role that the subcommand starts, if args names one.
func Child(args []string) (mine bool, err error) {
	if len(args) != 4 || args[0] != writerRole {
		return false, nil
	}
	return true, serve(args[1], args[2], args[3])
}

// Main runs the subcommand.
func Main(args []string) (err error) {
	cfg := zones.Config{Zones: 3, NodesPerZone: 2}
	f := flag.NewFlagSet("zones", flag.ExitOnError)
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "dir", "/dev/shm", "directory for the nodes; six nodes on one disk would delay each other")
	f.DurationVar(&cfg.Between, "between", 10*time.Millisecond, "round trip between zones")
	f.DurationVar(&cfg.Inside, "inside", 2*time.Millisecond, "round trip within a zone")
	quorum := f.Int("quorum", 4, "write quorum; above 4, a commit needs a forwarder's peer")
	depth := f.Int("depth", 1, "appends in flight while bytes are counted")
	records := f.Int("records", 500, "records for each writer, size and table; at least 50")
	if err := f.Parse(args); err != nil {
		return err
	}
	if *records < blockRecords || *depth < 1 {
		return fmt.Errorf("-records must be at least %d, and -depth at least 1", blockRecords)
	}
	c, err := zones.Start(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	writers := []*writer{{name: "forwarded", crossings: 2}, {name: "direct", crossings: 4}}
	for _, w := range writers {
		w.process, err = load.StartWith(c.Clients["a"].Launch,
			load.Self(context.Background(), writerRole, c.StoreURL(), w.name, strconv.Itoa(*quorum)))
		if err != nil {
			return err
		}
		defer w.process.Stop()
		for _, size := range sizes { // opens the streams, and lets the nodes find each other
			if _, err := w.append(order{200, size, 1}); err != nil {
				return err
			}
		}
	}
	fmt.Printf("6 nodes in 3 zones, write quorum %d, MTU 1500; round trips: %v between zones, %v inside\n",
		*quorum, cfg.Between, cfg.Inside)
	return errors.Join(traffic(c, writers, *records, *depth), latency(writers, *records))
}

func traffic(c *zones.Cluster, writers []*writer, records, depth int) (missed error) {
	fmt.Printf("\nbytes across zones for each byte appended\n%8s  %-10s %8s %8s %8s\n",
		"record", "sends", "payload", "target", "frames")
	for _, size := range sizes {
		for _, w := range writers {
			t, err := c.Count(mark, func() error {
				_, err := w.append(order{records, size, depth})
				return err
			})
			if err != nil {
				return err
			}
			appended := float64(records * size)
			payload := float64(t.Marked) / appended
			fmt.Printf("%8d  %-10s %8.3f %8.1f %8.3f\n", size, w.name, payload, w.crossings, float64(t.Bytes)/appended)
			if math.Abs(payload/w.crossings-1) > payloadTolerance {
				missed = errors.Join(missed, fmt.Errorf("missed: %s records of %d bytes cross %.3f times, not %.1f",
					w.name, size, payload, w.crossings))
			}
		}
	}
	return missed
}

// blockRecords is how many records a writer appends before the other one has its turn.
const blockRecords = 50

// mostTimed limits the records of the second table, which are appended one at a time.
const mostTimed = 500

func latency(writers []*writer, records int) (missed error) {
	records = min(records, mostTimed)
	fmt.Printf("\nlatency of an append, in ms\n%8s  %14s %14s %14s %14s %10s\n",
		"record", "forwarded p50", "direct p50", "forwarded p99", "direct p99", "p50 ratio")
	for _, size := range sizes {
		var took [2][]time.Duration
		for range records / blockRecords {
			for i, w := range writers {
				block, err := w.append(order{blockRecords, size, 1})
				if err != nil {
					return err
				}
				took[i] = append(took[i], block...)
			}
		}
		ms := func(i int, percent float64) float64 { return stats.At(took[i], percent/100).Seconds() * 1000 }
		ratio := ms(0, 50) / ms(1, 50)
		fmt.Printf("%8d  %14.2f %14.2f %14.2f %14.2f %10.3f\n", size, ms(0, 50), ms(1, 50), ms(0, 99), ms(1, 99), ratio)
		if ratio > mostLatencyRatio {
			missed = errors.Join(missed, fmt.Errorf("missed: the p50 ratio for %d bytes is %.3f, above %.1f",
				size, ratio, mostLatencyRatio))
		}
	}
	return missed
}

// serve runs a writer process, which carries out the orders on its standard input.
func serve(store, name, quorum string) error {
	qw, err := strconv.Atoi(quorum)
	if err != nil {
		return err
	}
	ctx := context.Background()
	client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: store, Zone: "a", NoForwarding: name == "direct"})
	if err != nil {
		return err
	}
	defer client.Close()
	if _, err := client.Create(ctx, name, btrlog.LogOptions{Replicas: 6, WriteQuorum: qw, Zones: 3}); err != nil {
		return err
	}
	w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	return load.Answer(func(o order) ([]time.Duration, error) {
		record, sent := bytes.Repeat([]byte{mark}, o.Bytes), 0
		return loadgen.ClosedLoop(o.Records, func() error {
			lsn, err := w.Append(ctx, record)
			if sent++; err == nil && sent == o.Records {
				err = w.Sync(ctx, lsn)
			} else if err == nil && sent >= o.Depth {
				err = w.Sync(ctx, lsn-btrlog.LSN(o.Depth-1))
			}
			return err
		})
	})
}
