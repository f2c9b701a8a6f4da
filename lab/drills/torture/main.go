//go:build linux

// Command torture injects faults into a cluster of real processes. The cluster has nine log nodes
// in three zones, an object store and two clients. Each process runs in its own network namespace,
// and a user-space switch connects them.
//
// A seed determines the faults, which alternate with fault-free periods. At the end, the command
// checks the clients' histories, and the cluster's assessment against them. See docs/TESTING.md.
//
//	make torture DURATION=10m
//
// The command needs Linux and root. It exits with 0 on success, 1 after a violation or an
// incomplete run, and 2 for a usage error.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lab/drills/torture/history"
)

type options struct {
	duration          time.Duration
	seed              uint64
	binary            string
	dir, name         string
	json, keep, dry   bool
	secure, handovers bool
}

var errUsage = errors.New("wrong command line")

func main() {
	err := dispatch(os.Args[1:])
	switch {
	case err == nil:
	case errors.Is(err, flag.ErrHelp):
	case errors.Is(err, errUsage):
		fmt.Fprintln(os.Stderr, "torture:", err)
		os.Exit(2)
	default:
		fmt.Fprintln(os.Stderr, "torture: failed:", err)
		os.Exit(1)
	}
}

// dispatch selects this process's role. The clients and the store run the same binary.
func dispatch(args []string) error {
	if len(args) > 0 {
		switch args[0] {
		case "worker":
			return runWorker(args[1:])
		case "store":
			return runStore(args[1:])
		}
	}
	fs := flag.NewFlagSet("torture", flag.ContinueOnError)
	var o options
	fs.DurationVar(&o.duration, "duration", time.Minute,
		"length of the fault schedule, excluding startup and the final checks")
	fs.Uint64Var(&o.seed, "seed", 0, "seed for the schedule and the switch; 0 picks one and prints it")
	fs.StringVar(&o.binary, "btrlog", "bin/btrlog", "the btrlog binary (make build)")
	fs.StringVar(&o.dir, "dir", ".cache/torture", "data directory, on the disk to test")
	fs.StringVar(&o.name, "name", "bt",
		"name of the run and of its directory; concurrent runs need different names")
	fs.BoolVar(&o.json, "json", false,
		"print the result as one JSON object on standard output, and the rest on standard error")
	fs.BoolVar(&o.keep, "keep", false, "keep data, histories and process logs even if the run passes")
	fs.BoolVar(&o.secure, "secure", false, "run with short-lived certificates and tokens, and rotate the CA")
	fs.BoolVar(&o.handovers, "handovers", false, "give each node two shards, which hand logs over at any load")
	only := fs.String("only", "", "comma-separated kinds of faults to inject (default: all)")
	fs.BoolVar(&o.dry, "plan", false, "print the schedule and exit; needs neither root nor nodes")
	if err := fs.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return err
		}
		return fmt.Errorf("%w: %v", errUsage, err)
	}
	if fs.NArg() > 0 {
		return fmt.Errorf("%w: %q is no flag", errUsage, fs.Arg(0))
	}
	if !regexp.MustCompile(`^[a-z0-9]{1,8}$`).MatchString(o.name) {
		return fmt.Errorf("%w: --name is 1 to 8 lower-case letters and digits", errUsage)
	}
	if least := controlTime + mostWindow + settleTime; o.duration < least {
		return fmt.Errorf("%w: --duration is at least %v, one fault", errUsage, least)
	}
	if o.seed == 0 {
		o.seed = uint64(time.Now().UnixNano()) % 1_000_000
	}
	var named []string
	if *only != "" {
		named = strings.Split(*only, ",")
	}
	from, err := kindsOf(named, clockMoves, o.secure)
	if err != nil {
		return fmt.Errorf("%w: --only: %v", errUsage, err)
	}
	p := makePlan(o.seed, o.duration, from)
	if o.dry {
		p.print(os.Stdout)
		return nil
	}
	return torture(&o, p)
}

// slack returns how long a run may take in addition to its schedule.
func slack(duration time.Duration) time.Duration { return 3*time.Minute + duration }

func torture(o *options, p plan) (err error) {
	var out io.Writer = os.Stdout
	if o.json {
		out = os.Stderr
	}
	if err := prepare(o); err != nil {
		return err
	}
	limit := o.duration + slack(o.duration)
	ctx, cancel := context.WithTimeoutCause(context.Background(), limit,
		fmt.Errorf("the run took longer than %v", limit))
	defer cancel()
	ctx, interrupted := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer interrupted()
	ctx, fatal := context.WithCancelCause(ctx)
	defer fatal(nil)
	// Exit if the cleanup hangs. The children die with this process, and the next run with this
	// name removes the leftovers.
	time.AfterFunc(limit+time.Minute, func() {
		fmt.Fprintln(os.Stderr, "torture: failed: clean-up hangs")
		os.Exit(1)
	})

	dir := filepath.Join(o.dir, o.name)
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := clearDir(dir); err != nil {
		return err
	}
	p.print(out)
	fmt.Fprintln(out)
	hosts := append(append([]string{}, allNodes...), "store", operator)
	net, err := newNetwork(ctx, append(hosts, clients...), o.seed)
	if err != nil {
		return err
	}
	c := &cluster{dir: dir, binary: o.binary, net: net, fatal: fatal, handovers: o.handovers}
	defer func() {
		c.stop()
		net.Close()
		if err == nil && !o.keep {
			err = clearDir(dir)
		} else {
			fmt.Fprintf(out, "kept: %s\n", dir)
			err = errors.Join(err, unmountBelow(dir))
		}
	}()
	if c.self, err = os.Executable(); err != nil {
		return err
	}
	if o.secure {
		if c.authority, err = newAuthority(ctx, o.binary, filepath.Join(dir, "ca")); err != nil {
			return err
		}
		defer c.authority.keepRenewing(ctx, fatal)()
	}
	if err := c.start(ctx); err != nil {
		return err
	}
	t := &trial{plan: p, cluster: c, out: out}
	runErr := t.run(ctx)
	if ctx.Err() != nil && context.Cause(ctx) != nil {
		runErr = errors.Join(context.Cause(ctx), runErr)
	}
	if errors.Is(runErr, context.Canceled) {
		return fmt.Errorf("interrupted: %w", runErr)
	}
	return t.judge(o, runErr)
}

// judge checks the histories and prints the result. runErr is the error that ended the run early.
func (t *trial) judge(o *options, runErr error) error {
	t.say("the histories are judged")
	for _, ch := range t.cluster.clients {
		ch.kill() // after an error they still run, and one history would end before the other
	}
	var events [][]history.Event
	for _, path := range t.cluster.histories {
		e, err := history.Load(path)
		if err != nil {
			return err
		}
		events = append(events, e)
	}
	r := evaluate(t.plan, t.windows, t.logs, events, t.stalls)
	r.Frames, r.Secure = t.cluster.net.Counts(), o.secure
	r.activity = t.tally.sum()
	r.assessments(&t.watch, t.windows, progressOf(t.logs, events, t.cluster.historyHosts), t.began)
	r.covers(t.plan)
	if o.handovers && r.Handovers == 0 {
		r.violate("no log was ever handed over to another shard")
	}
	if runErr != nil {
		r.violate("the run did not go through: %v", runErr)
	}
	r.print(t.out)
	if o.json {
		if err := r.printJSON(os.Stdout); err != nil {
			return err
		}
	}
	if len(r.Violations) > 0 {
		return fmt.Errorf("%d violations; again with the same flags and --seed %d", len(r.Violations), o.seed)
	}
	return nil
}

// prepare checks the prerequisites of a run.
func prepare(o *options) error {
	if os.Geteuid() != 0 {
		return errors.New("network namespaces, tmpfs and SIGSTOP of nodes need root; run it as root")
	}
	for _, tool := range []string{"ip", "nft"} {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("%s is missing; install iproute2 and nftables", tool)
		}
	}
	if _, err := os.Stat("/dev/net/tun"); err != nil {
		return fmt.Errorf("the switch needs TAP devices: %w", err)
	}
	if _, err := os.Stat(o.binary); err != nil {
		return fmt.Errorf("the btrlog binary: %w; make build makes it", err)
	}
	var err error
	if o.dir, err = filepath.Abs(o.dir); err != nil {
		return err
	}
	o.binary, err = filepath.Abs(o.binary)
	return err
}

// lockDir creates and locks the directory of a run.
func lockDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(dir+".lock", os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("a run of this name is under way (%s); give this one another --name", dir)
	}
	return f, nil
}

// clearDir removes the files of an earlier run.
func clearDir(dir string) error {
	if err := unmountBelow(dir); err != nil {
		return err
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	return os.MkdirAll(dir, 0o755)
}
