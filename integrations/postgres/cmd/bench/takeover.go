package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// fault disables a receiver until heal is called.
type fault func(ctx context.Context, site *drill.Site, receiver int) (heal func() error, err error)

func kill(_ context.Context, site *drill.Site, receiver int) (func() error, error) {
	return site.Receivers[receiver].Start, drill.Kill(site.Receivers[receiver])
}

func freeze(_ context.Context, site *drill.Site, receiver int) (func() error, error) {
	p := site.Receivers[receiver].Process
	return func() error { return p.Signal(syscall.SIGCONT) }, p.Signal(syscall.SIGSTOP)
}

// cutOff drops the receiver's packets in both directions. It drops them on arrival, because a drop
// on departure would return an error to the sender. The mark catches sockets that are opened later.
func cutOff(ctx context.Context, site *drill.Site, receiver int) (func() error, error) {
	sockets, err := tool(ctx, "ss", "--tcp", "--udp", "--all", "--numeric", "--processes")
	if err != nil {
		return nil, err
	}
	rules := fmt.Sprintf(`add table ip cut
		add chain ip cut out { type filter hook output priority 0; }
		add chain ip cut in { type filter hook input priority 0; }
		add rule ip cut out meta skgid %d meta mark set 1
		add rule ip cut in meta mark 1 drop`, drill.ReceiverGroup(receiver))
	for line := range strings.Lines(sockets) {
		if strings.Contains(line, fmt.Sprintf("pid=%d,", site.Receivers[receiver].Process.Pid)) {
			fields := strings.Fields(line)
			protocol, port := fields[0], fields[4][strings.LastIndexByte(fields[4], ':')+1:]
			for _, end := range []string{"sport", "dport"} {
				rules += fmt.Sprintf("\nadd rule ip cut in %s %s %s drop", protocol, end, port)
			}
		}
	}
	_, err = tool(ctx, "nft", rules)
	return func() error {
		_, err := tool(ctx, "nft", "delete table ip cut")
		return err
	}, err
}

func takeovers(receivers ...*drill.Program) (n int) {
	for _, receiver := range receivers {
		n += strings.Count(receiver.Output(), "took over the log")
	}
	return n
}

func (b *bench) takeover(ctx context.Context, site *drill.Site) error {
	fmt.Printf("4 clients commit without a pause; %d faults of each kind, including the receiver's return\n", b.faults)
	var ledger drill.Clients
	defer ledger.Start(ctx, site.Server, 4)()
	for _, kind := range []struct {
		name    string
		fault   fault
		seconds float64
	}{{"killed", kill, 1}, {"cut off", cutOff, 2}, {"stopped by SIGSTOP", freeze, 3}} {
		var waits []float64
		for range b.faults {
			if err := survive(ctx, site, &ledger, kind.fault); err != nil {
				return fmt.Errorf("receiver %s: %w", kind.name, err)
			}
			waits = append(waits, ledger.TakeLongest().Seconds())
		}
		fmt.Printf("receiver %s: the median of the longest commit waits is %.2f s\n", kind.name, stats.Median(waits))
		b.atMost("seconds of the longest commit wait, receiver "+kind.name, slices.Max(waits), kind.seconds)
	}
	return nil
}

// survive disables the active receiver until the other one confirms commits, and brings it back.
func survive(ctx context.Context, site *drill.Site, ledger *drill.Clients, inject fault) error {
	// The random pause varies where the fault falls between two heartbeats.
	if err := retry.Sleep(ctx, 300*time.Millisecond+rand.N(300*time.Millisecond)); err != nil {
		return err
	}
	active, err := site.Active(ctx)
	if err != nil {
		return err
	}
	other := site.Receivers[1-active]
	before := takeovers(other)
	heal, err := inject(ctx, site, active)
	if err != nil {
		return err
	}
	err = pgtest.Poll(ctx, "a takeover", func() (bool, error) { return takeovers(other) > before, site.Check() })
	if err != nil {
		return err
	}
	if err := errors.Join(ledger.AwaitMore(ctx, site, 100), heal()); err != nil {
		return err
	}
	if _, err := site.Active(ctx); err != nil {
		return err
	}
	return ledger.AwaitMore(ctx, site, 100)
}

func (b *bench) calm(ctx context.Context, site *drill.Site) (err error) {
	fmt.Printf("two receivers; the server is alternately loaded and idle; %d busy loops started here\n", b.busyLoops)
	for range b.busyLoops {
		loop := drill.NewProgram("busy loop", func() *exec.Cmd {
			return pgserver.Command(ctx, "/bin/sh", "-c", "while :; do :; done")
		})
		if err := loop.Start(); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, loop.Check(), drill.Kill(loop)) }()
	}
	before := takeovers(site.Receivers...)
	ledger := drill.Clients{Pause: 5 * time.Millisecond}
	used, err := usageDuring(func() error {
		const cycles = 10
		for range cycles {
			stop := ledger.Start(ctx, site.Server, 4)
			err := errors.Join(retry.Sleep(ctx, b.calmFor/cycles/2), ledger.AwaitMore(ctx, site, 1))
			stop()
			if err := errors.Join(err, retry.Sleep(ctx, b.calmFor/cycles/2)); err != nil {
				return err
			}
		}
		return site.Check()
	})
	if err != nil {
		return err
	}
	fmt.Printf("the CPUs were %.0f%% busy; %d commits; the longest waited %d ms\n",
		used.percentBusy(), ledger.Acknowledged(), ledger.TakeLongest().Milliseconds())
	n := takeovers(site.Receivers...) - before
	b.rows.None(fmt.Sprint("takeovers in ", b.calmFor), int64(n))
	return nil
}
