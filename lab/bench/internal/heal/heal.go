// Package heal shows how a cluster of real node processes gets through failures and maintenance.
// Run it as root in the bench directory:
//
//	go run . heal [-only outage,replace,drain,idle]
//
// Writers are processes of their own, and append records of 8 KiB. Each part ends by reading back
// every acknowledged record. The command fails with a list of the targets that were missed.
// docs/OPERATIONS.md describes the parts.
package heal

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/network"
)

// patience bounds every wait.
const patience = 5 * time.Minute

// bench holds the flags, and collects the missed targets.
type bench struct {
	binary, dir                         string
	logs, busy, drainLogs, zipf, idlers int
	replaceAfter, phase, every          time.Duration

	part   string
	missed []error
}

var partNames = []string{"outage", "replace", "drain", "idle"}

// Child runs this process in a role that the subcommand starts, if args names one.
func Child(args []string) (mine bool, err error) {
	if len(args) != 3 || args[0] != workerRole {
		return false, nil
	}
	return true, serve(args[1], args[2])
}

// Main runs the subcommand.
func Main(args []string) error {
	var b bench
	f := flag.NewFlagSet("heal", flag.ExitOnError)
	only := f.String("only", strings.Join(partNames, ","), "the parts to run")
	cluster.Flag(f, &b.binary)
	f.StringVar(&b.dir, "dir", "/dev/shm", "directory for the nodes and the store; 1,000 logs need about 6 GB")
	f.IntVar(&b.logs, "logs", 1000, "replace: logs of 1 MiB; half of them have a living writer")
	f.IntVar(&b.busy, "busy", 20, "replace: living writers that keep appending")
	f.IntVar(&b.drainLogs, "drain-logs", 40, "drain: logs; half of them have a busy writer")
	f.IntVar(&b.zipf, "zipf-logs", 100, "drain: logs to rebalance")
	f.IntVar(&b.idlers, "idle-logs", 10, "idle: logs of the idle process, and of the suspended one")
	f.DurationVar(&b.replaceAfter, "replace-after", 3*time.Second, "replace, idle: the nodes' --replace-after")
	f.DurationVar(&b.phase, "phase", 12*time.Second, "outage: how long the load runs after each failure")
	f.DurationVar(&b.every, "every", 20*time.Millisecond, "a busy writer's pause between appends")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if min(b.logs, b.drainLogs, b.zipf, b.idlers) < 2 || b.busy < 0 || b.busy > b.logs/2 {
		return errors.New("each number of logs must be at least 2, and -busy at most half of -logs")
	}
	chosen := strings.Split(*only, ",")
	for _, name := range chosen {
		if !slices.Contains(partNames, name) {
			return fmt.Errorf("-only: there is no part %q; the parts are %s", name, strings.Join(partNames, ", "))
		}
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if err := cluster.Build(&b.binary); err != nil {
		return err
	}
	parts := map[string][]func() error{
		"outage": {b.outage}, "replace": {b.replace}, "drain": {b.drain, b.rebalance}, "idle": {b.idle},
	}
	for _, b.part = range chosen {
		began := time.Now()
		for _, step := range parts[b.part] {
			err := step()
			b.require(err == nil, "it could not finish: %v", err)
		}
		fmt.Printf("%s took %v\n\n", b.part, time.Since(began).Round(time.Second))
	}
	if len(b.missed) > 0 {
		return fmt.Errorf("missed targets:\n%w", errors.Join(b.missed...))
	}
	fmt.Println("all targets are met")
	return nil
}

// require notes a missed target unless ok is true.
func (b *bench) require(ok bool, format string, args ...any) {
	if !ok {
		b.missed = append(b.missed, fmt.Errorf("  %s: %s", b.part, fmt.Sprintf(format, args...)))
	}
}

// requireUnharmed demands that no append has failed and no writer has ended.
func (b *bench) requireUnharmed(who string, logs tallies) {
	t := logs.sum()
	fmt.Printf("%s: %d appends, %d failed, %d writers ended, longest pause %v\n",
		who, t.Appends, t.Failed, t.Ended, ms(t.Pause))
	b.require(t.Failed+t.Ended == 0, "%s: %d appends failed and %d writers ended: %s", who, t.Failed, t.Ended, t.Error)
}

// await polls until done returns true.
func await(what string, every time.Duration, done func() (bool, error)) error {
	for began := time.Now(); ; time.Sleep(every) {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if time.Since(began) > patience {
			return fmt.Errorf("waited %v for %s", patience, what)
		}
	}
}

func ms(d time.Duration) time.Duration { return d.Round(time.Millisecond) }
