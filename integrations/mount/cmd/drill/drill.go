//go:build linux

// Command databases destroys the host of an unmodified database under load, restores the database,
// and counts the acknowledged writes that were lost. "make drill-databases" runs it. It needs root.
//
// Each database keeps its log on "btrlog mount", with three log nodes. One round has these steps:
//
//  1. Clients write numbered values and remember those that the server acknowledged. The drill
//     kills them and a reader of the mount's files, and starts new clients. In some rounds, it does
//     so while the nodes are away, or also kills a backend of PostgreSQL.
//  2. The drill takes a backup, or keeps the previous one. It then makes the server delete
//     log files that the backup needs, if the server has a command for that.
//  3. It kills none, one, two or all of the log nodes.
//  4. It kills the server and the mount, and deletes the data directory and the mount's cache.
//  5. A new host mounts the log and restores the database. If step 3 killed any nodes, one of them
//     is still down during the restore.
//  6. The drill reads all values from the restored server, which is the next round's victim.
//
// A database whose whole directory is on the mount takes no backup, and just starts again.
//
// A control experiment repeats these steps with the database's log syncs turned off. That
// experiment passes only if writes are lost.
//
// The seed determines the faults, the number of clients and the number of writes between the steps.
// It does not determine how the processes are scheduled.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lab/rig/process"
)

type options struct {
	binary, dir string
	pageCache   string
	rounds      int
	seed        uint64
	json        bool
}

// result sums up the rounds of one database.
type result struct {
	Database     string `json:"database"`
	Version      string `json:"version"`
	Rounds       int    `json:"rounds"`
	Acknowledged int    `json:"acknowledged"`
	Lost         int    `json:"lost"`
	// FromHistory counts the log files that the restores read from the mount's history.
	FromHistory int `json:"files_from_history"`
	// TrimmedRecords counts the records that the mount has trimmed from its log.
	TrimmedRecords uint64 `json:"trimmed_records"`
	ControlLost    int    `json:"control_lost"`
	// DuringCheckpoint counts the hosts that died while their mount was writing a checkpoint.
	DuringCheckpoint int `json:"during_checkpoint"`
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "drill:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	var o options
	var names []string
	for _, k := range kinds {
		names = append(names, k.name)
	}
	f := flag.NewFlagSet("drill", flag.ExitOnError)
	f.StringVar(&o.binary, "btrlog", "bin/btrlog", "path of the btrlog binary")
	f.StringVar(&o.dir, "dir", os.TempDir(), "directory for nodes, hosts and backups; every user must reach it")
	f.IntVar(&o.rounds, "rounds", 20, "number of times that each database loses its host")
	f.Uint64Var(&o.seed, "seed", 1, "seed of the faults and the load")
	f.StringVar(&o.pageCache, "page-cache", "off", "the mounts' --page-cache")
	f.BoolVar(&o.json, "json", false, "print the results as JSON")
	only := f.String("only", strings.Join(names, ","), "comma-separated databases to run")
	if err := f.Parse(args); err != nil {
		return err
	}
	chosen := strings.Split(*only, ",")
	for _, name := range chosen {
		if !slices.Contains(names, name) {
			return fmt.Errorf("-only %s: choose from %s", name, strings.Join(names, ", "))
		}
	}
	if o.rounds < 1 {
		return fmt.Errorf("-rounds %d: at least one round is needed", o.rounds)
	}
	if os.Geteuid() != 0 {
		return errors.New("the drill needs root: it mounts file systems and creates namespaces")
	}
	// The namespace also lets etcd use its usual ports.
	if err := process.Isolate(1500); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for _, k := range kinds {
		if slices.Contains(chosen, k.name) {
			if err := o.drill(ctx, k); err != nil {
				return fmt.Errorf("%s, seed %d: %w", k.name, o.seed, err)
			}
		}
	}
	return nil
}

// drill runs the rounds and the control of one database, and prints the result.
func (o *options) drill(ctx context.Context, k kind) error {
	began := time.Now()
	k.flags += " --page-cache=" + o.pageCache
	r, err := o.series(ctx, k, synced, o.rounds)
	if err != nil {
		return err
	}
	// A server may happen to be waiting for a sync of its own when the nodes die, so allow several
	// tries.
	control, err := o.series(ctx, k, unsynced, 5)
	if err != nil {
		return fmt.Errorf("control: %w", err)
	}
	r.ControlLost = control.Lost
	if o.json {
		err = json.NewEncoder(os.Stdout).Encode(r)
	} else {
		_, err = fmt.Printf("drill: %s %s rounds=%d acknowledged=%d lost=%d from_history=%d trimmed_records=%d "+
			"during_checkpoint=%d control_lost=%d seconds=%.0f\n", r.Database, r.Version, r.Rounds, r.Acknowledged,
			r.Lost, r.FromHistory, r.TrimmedRecords, r.DuringCheckpoint, r.ControlLost, time.Since(began).Seconds())
	}
	switch {
	case r.Lost > 0:
		return violation.Errorf("%d acknowledged writes are lost", r.Lost)
	case r.ControlLost == 0:
		return errors.New("the control lost nothing, so the drill may be unable to detect a loss")
	}
	return err
}
