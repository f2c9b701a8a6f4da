package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// round is one failover. All its choices are drawn first, so they depend only on the seed.
type round struct {
	*demo
	replica, primaryFault, alsoKilled, winnerFault string
	victim                                         int
	pauses                                         [3]time.Duration

	old      *pgtest.Server
	standbys []*pgtest.Server // the first is the candidate
	stopped  []int            // processes that must continue after the seal
}

func (d *demo) draw(random *rand.Rand) *round {
	pick := func(options ...string) string { return options[random.IntN(len(options))] }
	r := &round{demo: d, old: d.site.Server, victim: random.IntN(6),
		replica: pick("behind", "behind", "ahead"), primaryFault: pick("killed", "frozen", "cut off", "alive"),
		alsoKilled:  pick("nothing", "receiver", "node"),
		winnerFault: pick("lives", "lives", "killed", "promoted and killed")}
	for i := range r.pauses {
		r.pauses[i] = time.Duration(random.Int64N(int64(time.Second)))
	}
	return r
}

func (d *demo) runRounds(ctx context.Context) (err error) {
	options := pgtest.Options{Parent: d.dir, Settings: []string{"wal_keep_size = 64MB"}}
	if d.site.Server, err = drill.StartServer(ctx, options); err != nil {
		return err
	}
	for d.site.Ports = []int{d.site.Server.Port}; len(d.site.Ports) < 3; {
		port, err := pgtest.FreePort()
		if err != nil {
			return err
		}
		d.site.Ports = append(d.site.Ports, port)
	}
	if err := d.site.Protect(ctx, 2); err != nil {
		return err
	}
	for random := rand.New(rand.NewPCG(d.seed, 0)); d.failovers < d.rounds; {
		r := d.draw(random)
		began := time.Now()
		before := d.ledger.Acknowledged()
		faults := fmt.Sprintf("replica %s, primary %s, %s killed too, winner %s",
			r.replica, r.primaryFault, r.alsoKilled, r.winnerFault)
		if err := r.run(ctx); err != nil {
			return fmt.Errorf("round %d with seed %d (%s): %w", d.failovers+1, d.seed, faults, err)
		}
		d.failovers++
		fmt.Printf("round %3d  %4.1f s  acknowledged=%-5d lost=0  %s\n", d.failovers, time.Since(began).Seconds(),
			d.ledger.Acknowledged()-before, faults)
	}
	return nil
}

func (r *round) run(ctx context.Context) (err error) {
	defer func() {
		r.resume()
		for _, server := range append(r.standbys, r.old) {
			if server != r.site.Server {
				err = errors.Join(err, server.Close())
			}
		}
	}()
	if err := r.addStandbys(ctx); err != nil {
		return err
	}
	stopOld := r.ledger.Start(ctx, r.old, ledgerClients)
	defer stopOld()
	var probe chan error
	err = inOrder(
		func() error { return r.ledger.AwaitMore(ctx, r.site, 20) },
		func() error { return r.misalign(ctx) },
		func() error { return r.strike(ctx) },
		func() error { return r.promote(ctx) },
		func() error { // The old primary and the receivers get their chance to go on.
			r.resume()
			probe = r.probe(ctx)
			return errors.Join(r.startAll(r.site.Receivers), retry.Sleep(ctx, r.pauses[1]+r.pauses[2]))
		},
		func() error { return r.replaceWinner(ctx) },
		func() error { return r.standbys[0].Promote(ctx) },
	)
	if err != nil {
		return err
	}
	r.site.Server = r.standbys[0]
	stopNew := r.ledger.Start(ctx, r.site.Server, ledgerClients)
	err = r.ledger.AwaitMore(ctx, r.site, 20)
	stopNew()
	if err := errors.Join(err, r.old.Kill()); err != nil {
		return err
	}
	stopOld()
	if <-probe == nil {
		return errors.New("the old primary has acknowledged a commit that began after the seal")
	}
	return errors.Join(r.checkLedger(ctx, r.site.Server), r.startAll(r.site.Nodes), r.site.AwaitNodes(ctx))
}

func (r *round) startAll(programs []*drill.Program) (err error) {
	for _, p := range programs {
		err = errors.Join(err, p.Start())
	}
	return err
}

// addStandbys puts a new standby on each free port of the receivers' DSN.
func (r *round) addStandbys(ctx context.Context) error {
	for _, port := range slices.DeleteFunc(slices.Clone(r.site.Ports), func(p int) bool { return p == r.old.Port }) {
		standby, err := r.old.Clone(ctx)
		if err != nil {
			return err
		}
		standby.Port = port
		standby.Env = r.site.Env
		r.standbys = append(r.standbys, standby)
		if err := errors.Join(standby.Follow(r.old.Port), standby.Start(ctx)); err != nil {
			return err
		}
	}
	return r.old.Await(ctx, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "3")
}

// stop freezes processes until resume.
func (r *round) stop(pids ...int) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGSTOP) // It may have exited.
	}
	r.stopped = append(r.stopped, pids...)
}

func (r *round) resume() {
	for _, pid := range r.stopped {
		_ = syscall.Kill(pid, syscall.SIGCONT) // It may have been killed.
	}
	r.stopped = nil
}

func (r *round) stopReceivers() {
	for _, p := range drill.Started(r.site.Receivers) {
		r.stop(p.Process.Pid)
	}
}

// stopSenders silences the old primary's streams to the clients whose names match a pattern.
func (r *round) stopSenders(ctx context.Context, pattern string) error {
	pids, err := r.old.Senders(ctx, pattern)
	r.stop(pids...)
	return err
}

// misalign lets the standbys fall behind the log, or run ahead of it.
func (r *round) misalign(ctx context.Context) error {
	const bulk = "SELECT pg_logical_emit_message(true, '', repeat('x', %d))"
	size := fmt.Sprintf(bulk, r.pauses[0]/time.Microsecond*3)
	if r.replica == "behind" {
		err := r.stopSenders(ctx, "standby")
		if err == nil {
			_, err = r.old.Query(ctx, size)
		}
		return errors.Join(err, r.ledger.AwaitMore(ctx, r.site, 20))
	}
	r.stopReceivers()
	end, err := r.old.Query(ctx, "SET synchronous_commit = local", size, "SELECT pg_current_wal_flush_lsn()")
	if err != nil {
		return err
	}
	return r.standbys[0].Await(ctx, "SELECT pg_last_wal_replay_lsn() >= '"+end+"'", "t")
}

func (r *round) strike(ctx context.Context) (err error) {
	switch r.primaryFault {
	case "killed":
		err = r.old.Kill()
	case "frozen":
		r.stopped = append(r.stopped, r.old.Freeze()...)
	case "cut off": // Only its clients still reach it.
		err = r.stopSenders(ctx, "%")
		r.stop(r.old.PID())
	}
	switch r.alsoKilled {
	case "receiver":
		err = errors.Join(err, drill.Kill(r.site.Receivers[r.victim%len(r.site.Receivers)]))
	case "node":
		err = errors.Join(err, drill.Kill(r.site.Nodes[r.victim%len(r.site.Nodes)]))
	}
	return err
}

func (r *round) promote(ctx context.Context, flags ...string) error {
	candidate := r.standbys[0]
	ports := append([]int{candidate.Port}, r.site.Ports...)
	_, err := r.site.Run(ctx, append([]string{"pg", "promote", candidate.Dir, pgtest.DSN(ports...) + " user=btrlog",
		fmt.Sprint("--candidate=", candidate.Port)}, flags...)...)
	return err
}

// probe starts a commit on the old primary. It must fail when that server is killed.
func (r *round) probe(ctx context.Context) chan error {
	result := make(chan error, 1)
	go func() {
		_, err := r.old.Query(ctx, "SELECT pg_logical_emit_message(true, '', '')")
		result <- err
	}()
	return result
}

// replaceWinner kills the candidate, and makes the other standby the candidate.
func (r *round) replaceWinner(ctx context.Context) error {
	winner := r.standbys[0]
	if r.winnerFault == "lives" {
		return nil
	}
	if strings.HasPrefix(r.winnerFault, "promoted") {
		defer r.resume()
		r.stopReceivers()
		if err := winner.Promote(ctx); err != nil {
			return err
		}
	}
	if err := winner.Kill(); err != nil {
		return err
	}
	slices.Reverse(r.standbys)
	if err := r.promote(ctx); err == nil || !strings.Contains(err.Error(), "exit status 10") {
		return fmt.Errorf("a second candidate was not refused because of the seal: %w", err)
	}
	return r.promote(ctx, fmt.Sprint("--replace=", winner.Port))
}
