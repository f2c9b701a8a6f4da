package scale

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	// logNodes leaves one node to which the logs of another can move.
	logNodes = 4
	// speedUp makes an hour of the collector and of the healer's scans take a minute.
	speedUp = 60
	// replaceAfter is short, but lets the other nodes agree that one is down.
	replaceAfter = 15 * time.Second
	// never is an interval of garbage collection that does not end during a measurement.
	never = "8760h"
	// healWindow is how long the moves are counted.
	healWindow = 20 * time.Second
)

// figures describes a cluster with some number of logs.
type figures struct {
	requests, cpuSeconds float64 // of an idle hour
	status, restart      time.Duration
	restartReads         float64 // of logs' records, until the restarted node is done with them
	residentMiB          float64 // of the largest node
	firstMove            time.Duration
	movesPerSecond       float64
}

func (o *options) compareLogs(ctx context.Context, rows *stats.Rows) error {
	idle, deleted := slices.Contains(o.only, "idle"), slices.Contains(o.only, "deleted")
	if !idle && !deleted {
		return nil
	}
	few, err := o.measure(ctx, o.few, 0)
	if err != nil {
		return err
	}
	rows.Printed(fmt.Sprintf("%d logs: requests of an idle hour", o.few), few.requests)
	rows.Printed(fmt.Sprintf("%d logs: CPU seconds of an idle hour", o.few), few.cpuSeconds)
	rows.Printed(fmt.Sprintf("%d logs: seconds until the first move", o.few), few.firstMove.Seconds())
	if idle {
		many, err := o.measure(ctx, o.many, 0)
		if err != nil {
			return err
		}
		what := fmt.Sprintf("%d logs: ", o.many)
		rows.AtMost(what+"idle requests, over few", over(many.requests, few.requests), 10, 0)
		rows.AtMost(what+"idle CPU time, over few", over(many.cpuSeconds, few.cpuSeconds), 10, 0)
		rows.AtMost(what+"seconds for cluster status", over(many.status.Seconds(), 1), 5, 0)
		rows.AtMost(what+"seconds for a node's restart", over(many.restart.Seconds(), 1), 30, 0)
		rows.Printed(what+"records read after that restart", many.restartReads)
		rows.AtMost(what+"time until the first move, over few",
			over(many.firstMove.Seconds(), few.firstMove.Seconds()), 2, 0)
		rows.Printed(what+"moves per second", many.movesPerSecond)
		rows.Printed(what+"resident MiB of the largest node", many.residentMiB)
	}
	if deleted {
		after, err := o.measure(ctx, o.few, o.many)
		if err != nil {
			return err
		}
		what := fmt.Sprintf("%d deleted logs: ", o.many)
		rows.AtMost(what+"idle requests, over none", over(after.requests, few.requests), 5, 0)
		rows.AtMost(what+"idle CPU time, over none", over(after.cpuSeconds, few.cpuSeconds), 5, 0)
		rows.Printed(what+"seconds for cluster status", after.status.Seconds())
		rows.Printed(what+"seconds until the first move", after.firstMove.Seconds())
	}
	return nil
}

func (o *options) measure(ctx context.Context, idle, deleted int) (f figures, _ error) {
	s, err := o.filled(ctx, idle, deleted)
	defer s.close()
	steps := []func() error{
		func() error { return s.restart(ctx, "--collect-every", never) },
		func() error { return s.timeRestart(ctx, &f) },
		func() error { return s.timeStatus(ctx, &f, idle) },
		func() error { return s.idleHour(ctx, &f) },
		func() error {
			return s.restart(ctx, "--collect-every", never, "--replace-after", replaceAfter.String())
		},
		func() error { return s.timeHealing(ctx, &f) },
	}
	for i := 0; err == nil && i < len(steps); i++ {
		err = steps[i]()
	}
	progress("%+v", f)
	return f, err
}

// follower returns a node that does not lead the healing, and the one that does.
func (s *site) follower(ctx context.Context) (follower, leader *process.Node, _ error) {
	leader, err := s.awaitScan(ctx)
	if leader == s.Nodes[0] {
		return s.Nodes[1], leader, err
	}
	return s.Nodes[0], leader, err
}

// timeRestart kills a node, so that its start includes a recovery.
func (s *site) timeRestart(ctx context.Context, f *figures) error {
	n, _, err := s.follower(ctx)
	if err != nil {
		return err
	}
	if _, err := s.awaitQuiet(ctx); err != nil {
		return err
	}
	began := time.Now()
	n.Kill()
	if err := n.Start(ctx); err != nil {
		return err
	}
	f.restart = time.Since(began)
	f.restartReads, err = s.awaitQuiet(ctx)
	return err
}

// timeStatus takes the median of three runs.
func (s *site) timeStatus(ctx context.Context, f *figures, logs int) error {
	var times []time.Duration
	for range 3 {
		began := time.Now()
		said, err := exec.CommandContext(ctx, s.binary, "cluster", "status", "--check",
			"--nodes", strings.Join(s.Addresses(), ",")).CombinedOutput()
		times = append(times, time.Since(began))
		if err != nil || !strings.Contains(string(said), fmt.Sprintf("%d logs, none under-protected", logs)) {
			return fmt.Errorf("cluster status does not show %d sound logs (%v):\n%s", logs, err, said)
		}
	}
	slices.Sort(times)
	f.status = times[1]
	progress("cluster status: %v; %v", times, s.takeCounts())
	return nil
}

// count returns the requests and the nodes' CPU seconds in a window.
func (s *site) count(ctx context.Context, window time.Duration) (requests counts, cpuSeconds float64, _ error) {
	s.takeCounts()
	before := s.CPUTime()
	err := retry.Sleep(ctx, window)
	c, cpu := s.takeCounts(), s.CPUTime()-before
	progress("in %v: %v of CPU time; %v", window, cpu.Round(time.Millisecond), c)
	return c, cpu.Seconds(), err
}

func (s *site) idleHour(ctx context.Context, f *figures) error {
	requests, cpu, err := s.count(ctx, s.window)
	if err != nil {
		return err
	}
	for _, pid := range s.Pids() {
		resident, _, err := load.Memory(pid)
		if err != nil {
			return err
		}
		f.residentMiB = max(f.residentMiB, float64(resident>>20))
	}
	const scaled = time.Hour / speedUp
	rest := float64(time.Hour-scaled) / float64(s.window)
	if err := s.restart(ctx, "--collect-every", (10 * time.Minute / speedUp).String()); err != nil {
		return err
	}
	// The window then has the next scan, and not the reads with which a start checks for moves.
	if err := retry.Sleep(ctx, scaled/2); err != nil {
		return err
	}
	hour, hourCPU, err := s.count(ctx, scaled)
	for kind, n := range requests {
		hour[kind] += rest * n
	}
	progress("an idle hour: %v", hour)
	f.requests = hour.sum()
	f.cpuSeconds = hourCPU + rest*cpu
	return err
}

// timeHealing kills a node for good. Its replacement time is replaceAfter past its last heartbeat,
// so it has come when the leader gives the node up, or at the latest replaceAfter past the kill.
func (s *site) timeHealing(ctx context.Context, f *figures) error {
	dead, leader, err := s.follower(ctx)
	if err != nil {
		return err
	}
	dead.Kill()
	due := time.Now().Add(replaceAfter)
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	var status heal.Status
	for status.Moves == 0 {
		if err := retry.Sleep(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("no log has moved: %w; the healer says %+v", err, status)
		}
		if status, err = healStatus(ctx, leader); err != nil {
			return err
		}
		if len(status.Emptying) > 0 && time.Now().Before(due) {
			due = time.Now()
		}
	}
	f.firstMove = time.Since(due)
	began, before := time.Now(), status.Moves
	for err == nil && time.Since(began) < healWindow && status.Logs > 0 {
		if err = retry.Sleep(ctx, time.Second/2); err == nil {
			status, err = healStatus(ctx, leader)
		}
	}
	f.movesPerSecond = float64(status.Moves-before) / time.Since(began).Seconds()
	return err
}

// unfinished counts a node's logs that have unarchived records or are deleted.
func (s *site) unfinished(ctx context.Context, address string) (logs int, _ error) {
	var status node.Status
	if err := cluster.GetJSON(ctx, "http://"+address+report.BriefStatusPath, &status); err != nil {
		return 0, err
	}
	for i := range status.Detail {
		if status.Detail[i].Problem != "" {
			logs++
		}
		for l := range status.Detail[i].All() {
			if l.Deleted || l.Committed > l.ArchivedThrough {
				logs++
			}
		}
	}
	return logs, nil
}
