package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A listing shows the versions of a thousand records, so a scan reads only those that have changed.
// It finds what no node reports: logs that were never opened, trims, holds, deletions, and roles.

// eagerScan is the least time between two scans while a log waits for an operator.
const eagerScan = 5 * time.Second

func (l *leader) keepScanning(ctx context.Context) {
	// A log that is checked before the nodes are watched would have to be checked again.
	brief, cancel := context.WithTimeout(ctx, pollTimeout)
	_ = l.table.until(brief, func(t *table) bool { return !t.coverage.heard.IsZero() })
	cancel()
	_ = retry.Sleep(ctx, pollEvery) // for the other nodes

	for ctx.Err() == nil {
		pause := l.cfg.ScanEvery
		if err := l.scan(ctx); err != nil {
			l.warn(ctx, "scan", "cannot list the logs", err)
			pause = min(pause, requestTimeout/3)
		}
		l.awaitScan(ctx, pause)
	}
}

// awaitScan ends the pause early while a log waits for an operator, who wants to see that a command
// has helped. It spends at most about one request a second on each listing for that.
func (l *leader) awaitScan(ctx context.Context, pause time.Duration) {
	for end := time.Now().Add(pause); time.Now().Before(end); {
		step := eagerScan + time.Duration(l.table.size()/meta.PageNames)*time.Second
		awaitsLog := len(*l.unmatched.Load())+len(l.widening.incompleteWholes()) > 0
		if retry.Sleep(ctx, min(step, time.Until(end))) != nil || awaitsLog || l.table.awaitsOperator() {
			return
		}
	}
}

func (l *leader) scan(ctx context.Context) error {
	prefix := l.reach().all().prefix()
	// A promotion must be noticed while the source is unreachable.
	copies := l.scanCopies(ctx, prefix)
	if err := l.scanOriginals(ctx, prefix); err != nil {
		return errors.Join(copies, err)
	}
	if copies == nil {
		l.lookForTypos(ctx)
	}

	l.table.noteScanned()
	return errors.Join(copies, l.takeLateParts(ctx))
}

func (l *leader) scanCopies(ctx context.Context, prefix string) error {
	for listed, err := range l.link.to.list(ctx, prefix) {
		if err != nil {
			return err
		}
		if l.reach().has(listed.Name) {
			l.table.noteListedCopy(listed)
		}
	}
	return nil
}

// scanOriginals brings the entries with a prefix up to date.
func (l *leader) scanOriginals(ctx context.Context, prefix string) error {
	// The time is taken before the listing, which proves nothing about later changes.
	began := time.Now()
	if err := l.scans.take(ctx); err != nil {
		return err
	}
	defer l.scans.give()

	var changed []*entry
	for listed, err := range l.link.from.list(ctx, prefix) {
		if err != nil {
			return err
		}
		if !l.reach().has(listed.Name) {
			continue
		}
		if e := l.table.noteListedOriginal(listed, began, quietScans*l.cfg.ScanEvery); e != nil {
			changed = append(changed, e)
		}
	}

	return each(ctx, changed, logsAtOnce, func(ctx context.Context, i int) error { return l.notice(ctx, changed[i]) })
}

// notice reads a record that has changed, and has its log checked if that concerns the mirror.
func (l *leader) notice(ctx context.Context, e *entry) error {
	_, err := l.readOriginal(ctx, e)
	switch {
	case meta.Unusable(err):
		l.table.noteUnusableOriginal(e)
	case err != nil:
		return err
	default:
		l.table.noteChangedOriginal(e)
	}
	return nil
}

// readOriginal reads a record of the source, and updates its entry.
func (l *leader) readOriginal(ctx context.Context, e *entry) (meta.Log, error) {
	began := time.Now()
	original, err := l.link.from.load(ctx, e.name)
	if err != nil {
		return original, err
	}
	return original, l.describe(ctx, e, &original, began)
}

func (l *leader) describe(ctx context.Context, e *entry, original *meta.Log, readAt time.Time) (err error) {
	var members protocol.Ensemble
	if id := original.Record.Ensemble; id != "" {
		members, err = limited(ctx, func(ctx context.Context) (protocol.Ensemble, error) {
			return l.link.from.catalog.LoadEnsemble(ctx, id)
		})
	}
	if err != nil {
		return err
	}
	l.table.noteOriginal(e, original, members, readAt)
	return nil
}
