package main

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

const commitsInBlock = 200

// sighting has the times of one commit, in nanoseconds of the monotonic clock.
type sighting struct{ began, returned, seen int64 }

// lags has the median of each block, in microseconds.
type lags struct{ commit, fromStart, fromReturn []float64 }

func (l *lags) addBlock(sight func() (sighting, error)) error {
	var commit, fromStart, fromReturn []float64
	for range commitsInBlock {
		x, err := sight()
		if err != nil {
			return err
		}
		commit = append(commit, float64(x.returned-x.began)/1e3)
		fromStart = append(fromStart, float64(x.seen-x.began)/1e3)
		fromReturn = append(fromReturn, float64(x.seen-x.returned)/1e3)
	}
	l.commit = append(l.commit, stats.Median(commit))
	l.fromStart = append(l.fromStart, stats.Median(fromStart))
	l.fromReturn = append(l.fromReturn, stats.Median(fromReturn))
	return nil
}

func (l *lags) report(rows *stats.Rows, what string, must float64) {
	const format = "%s, from the commit's %s, over the commit: %.0f and %.0f µs"
	r := stats.Compare(l.fromStart, l.commit)
	rows.AtMost(fmt.Sprintf(format, what, "start", r.A, r.B), r, must, 0)
	r = stats.Compare(l.fromReturn, l.commit)
	rows.AtMost(fmt.Sprintf(format, what, "return", r.A, r.B), r, 0, 0)
}

// pair is a writer and its replica. A commit begins only when the replica has seen the last one, so
// no later commit can carry the news of an earlier one.
type pair struct {
	writer, replica *host
	last            int64 // row
}

// polling is the case of a reader that knows nothing of the commit, and so reads again and again.
func (p *pair) polling() (sighting, error) {
	p.last++
	var seen []int64
	done := make(chan error, 1)
	go func() {
		var err error
		seen, err = p.replica.numbers(1, fmt.Sprint("see ", p.last))
		done <- err
	}()
	commit, err := p.writer.numbers(3, "commit")
	if err != nil {
		return sighting{}, err
	}
	if err = <-done; err != nil {
		return sighting{}, err
	}
	return sighting{began: commit[1], returned: commit[2], seen: seen[0]}, nil
}

// waiting is the case of a reader that is told the commit's LSN. Its time includes the telling.
func (p *pair) waiting() (sighting, error) {
	p.last++
	commit, err := p.writer.numbers(3, "commit")
	if err != nil {
		return sighting{}, err
	}
	if err = p.replica.catchUp(p.writer); err != nil {
		return sighting{}, err
	}
	seen, err := p.replica.numbers(1, fmt.Sprint("see ", p.last))
	if err != nil {
		return sighting{}, err
	}
	return sighting{began: commit[1], returned: commit[2], seen: seen[0]}, nil
}

// catchUp waits until a replica or a standby has the writer's last commit.
func (h *host) catchUp(writer *host) error {
	lsn, err := writer.Do("sql PRAGMA btrlog_lsn")
	if err != nil {
		return err
	}
	_, err = h.Do("sql PRAGMA btrlog_wait = " + lsn)
	return err
}

// wantRole also keeps an extension that ignores a parameter of the URI from being measured.
func (h *host) wantRole(want string) error {
	role, err := h.Do("sql PRAGMA btrlog_role")
	if err == nil && role != want {
		err = fmt.Errorf("a host has the role %q, want %s", role, want)
	}
	return err
}

// measureReplica gives the time until a replica in another process reads a commit.
func measureReplica(s *site, rows *stats.Rows) (err error) {
	var p pair
	if p.writer, err = createOnLog(s, "followed", ""); err != nil {
		return err
	}
	if p.replica, err = openOnLog(s, "followed", "&mode=ro&follow=true"); err != nil {
		return err
	}
	if err = p.replica.wantRole("replica"); err != nil {
		return err
	}
	var warmingUp, polling, waiting lags
	if err = warmingUp.addBlock(p.waiting); err != nil {
		return err
	}
	for range *blocks {
		if err = polling.addBlock(p.polling); err != nil {
			return err
		}
		if err = waiting.addBlock(p.waiting); err != nil {
			return err
		}
	}
	place := filepath.Dir(s.dir)
	polling.report(rows, "replica in "+place+", p50 until a read sees it", 3)
	waiting.report(rows, "replica in "+place+", the same after btrlog_wait", 0)
	return errors.Join(p.replica.lose(), p.writer.lose())
}
