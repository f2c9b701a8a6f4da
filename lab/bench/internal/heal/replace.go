package heal

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lab/rig/process"
)

const (
	// logRecords makes 1 MiB.
	logRecords = 1 << 20 / recordBytes
	// protectedWithin is the target for the time from --replace-after to full protection.
	protectedWithin = 30 * time.Second
	// baseline is how long the bystander is measured before the failure.
	baseline = 3 * time.Second
)

// replace destroys a node that all logs name. It is the first node, so it also leads the healing.
func (b *bench) replace() error {
	fmt.Printf("replace: 6 nodes; %d logs of 1 MiB, %d with a living writer, %d of them busy; --replace-after %v\n",
		b.logs, b.logs/2, b.busy, b.replaceAfter)
	s, err := b.startSite(6, b.replaceAfter)
	if err != nil {
		return err
	}
	defer s.close()
	living := s.jobs("living", b.logs/2, logRecords, 0, 1, 2)
	orphans := s.jobs("orphan", b.logs-b.logs/2, logRecords, 0, 4, 5)
	aside := s.jobs("bystander", 1, 1, 3, 1, 5)
	aside[0].Every = time.Millisecond
	writers, _, err1 := s.worker(create, living)
	doomed, orphaned, err2 := s.worker(create, orphans)
	bystander, _, err3 := s.worker(create, aside)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	_, err1 = writers.do(keepBusy, living[:b.busy])
	_, err2 = bystander.do(keepBusy, aside)
	time.Sleep(baseline)
	before, err3 := bystander.do(report, aside)
	if err := errors.Join(err1, err2, err3, s.requireUnarchived()); err != nil {
		return err
	}
	doomed.Kill() // only now, because nodes archive the tail of a log whose writer is gone
	if _, err := bystander.do(report, aside); err != nil {
		return err
	}
	if err := s.timeReplacement(); err != nil {
		return err
	}
	during, err1 := bystander.do(halt, aside)
	busy, err2 := writers.do(halt, living)
	after, err3 := writers.do(appendOnce, living)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	name := aside[0].Log
	fmt.Printf("p99 of a bystander log: %v before, %v during\n",
		before[name].P99.Round(time.Microsecond), during[name].P99.Round(time.Microsecond))
	b.requireUnharmed("the bystander", during)
	b.requireUnharmed("busy writers", busy)
	b.requireUnharmed("all living writers afterwards", after)
	return s.verify(after, orphaned, during)
}

// requireUnarchived checks that the failure will hit as much data as the part claims.
func (s *site) requireUnarchived() error {
	p, err := s.protection()
	full := 0
	for _, l := range p.Logs {
		if l.Unarchived >= 1e6 && !strings.HasPrefix(l.Log, "bystander") {
			full++
		}
	}
	fmt.Printf("%d logs have at least 1 MB unarchived\n", full)
	s.require(full >= s.logs, "only %d of %d logs had 1 MB unarchived before the failure", full, s.logs)
	return err
}

// timeReplacement destroys node 0 and waits for full protection.
func (s *site) timeReplacement() error {
	swaps, err := watchSwaps(strings.TrimPrefix(s.StoreURL(), "file://"))
	if err != nil {
		return err
	}
	defer swaps.stop()
	due := time.Now().Add(s.replaceAfter)
	if err := s.destroy(0); err != nil {
		return err
	}
	status, err := s.awaitEmptied()
	if err != nil {
		return err
	}
	moved := time.Since(due)
	if err := s.awaitProtection(s.logs + 1); err != nil {
		return err
	}
	took, times := time.Since(due), swaps.stop()
	fmt.Printf("after --replace-after: all logs moved in %v, full protection in %v (target %v)\n",
		ms(moved), ms(took), protectedWithin)
	fmt.Printf("%d moves, %d of them by the logs' own writers; %d compare-and-swaps, at most %d in one second\n",
		status.Moves, status.ByWriters, len(times), peak(times, time.Second))
	s.require(took <= protectedWithin, "full protection took %v, more than %v", ms(took), protectedWithin)
	return nil
}

// idle replaces a node under writers that append nothing. One of their processes is suspended.
func (b *bench) idle() error {
	idleFor := 10 * b.replaceAfter
	fmt.Printf("idle: 4 nodes; %d idle and %[1]d suspended writers append nothing for %v\n", b.idlers, idleFor)
	s, err := b.startSite(4, b.replaceAfter)
	if err != nil {
		return err
	}
	defer s.close()
	awake, asleep := s.jobs("idle", b.idlers, 8, 0, 1, 2), s.jobs("suspended", b.idlers, 8, 0, 1, 2)
	idler, _, err1 := s.worker(create, awake)
	sleeper, _, err2 := s.worker(create, asleep)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	wake := time.Now().Add(idleFor)
	if err := errors.Join(process.Freeze(sleeper.Cmd.Process.Pid), s.destroy(0)); err != nil {
		return err
	}
	status, err := s.awaitEmptied()
	if err == nil {
		err = s.awaitProtection(2 * b.idlers)
	}
	if err != nil {
		return err
	}
	fmt.Printf("%d logs were moved by their writers, and %d by maintenance\n",
		status.ByWriters, status.Moves-status.ByWriters)
	time.Sleep(time.Until(wake))
	if err := sleeper.Cmd.Process.Signal(syscall.SIGCONT); err != nil {
		return err
	}
	resumed, err1 := sleeper.do(appendOnce, asleep)
	idled, err2 := idler.do(appendOnce, awake)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	b.requireUnharmed("idle writers", idled)
	b.requireUnharmed("suspended writers", resumed)
	return s.verify(idled, resumed)
}

// peak returns the highest number of the ascending times that any window contains.
func peak(times []time.Time, window time.Duration) (most int) {
	for i, t := range times {
		n, _ := slices.BinarySearchFunc(times[i:], t.Add(window), time.Time.Compare)
		most = max(most, n)
	}
	return most
}
