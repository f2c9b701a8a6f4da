package postgres

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// protectionEvery is how often a streaming receiver asks whether commits wait for it.
const protectionEvery = 10 * time.Second

// CheckProtection returns ErrUnprotected if the server as a whole does not make its commits wait
// for the log. Doctor also finds the roles, databases and subscriptions that do not.
//
// It asks the primary. If the DSN has none, a standby's settings stand in for the primary's. If
// source has no Name, the receivers' name is taken from the server's connections.
func CheckProtection(ctx context.Context, client *btrlog.Client, source Source) error {
	ctx = retry.HideCause(ctx)
	if err := source.Check(); err != nil || source.Asynchronous {
		return err
	}
	s, err := OpenSnapshot(ctx, client, source.Log)
	if err != nil {
		return err
	}
	latest := func() Timeline { return s.end.last().Timeline }
	c, err := connectBest(ctx, source.DSN, modePhysical, host.connectIfPrimary, latest)
	if err != nil {
		c, err = connectBest(ctx, source.DSN, modePhysical, host.connect, latest)
	}
	if err != nil {
		return err
	}
	c.close()
	view, err := c.host.commitView(ctx, source.withDefaults().Slot)
	if err != nil {
		return err
	}
	names := []string{source.Name}
	if source.Name == "" {
		names = view.possibleReceivers()
	}
	e := strictExam(view, c.host, source)
	if level := view.serverLevel(); !level.waits() {
		e.checkLevel(level)
	}
	for _, e.Name = range names {
		e.checkWaiting()
	}
	if problems := e.problems(); len(problems) > 0 {
		return fmt.Errorf("%w: %s", ErrUnprotected, describe(problems))
	}
	return nil
}

// possibleReceivers returns the default name, unless only clients of other names store WAL without
// applying it. Any of those may be the log's receiver.
func (v *serverView) possibleReceivers() (names []string) {
	for _, s := range v.Senders {
		if s.Stores {
			names = append(names, s.Name)
		}
	}
	if len(names) == 0 || slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, DefaultName) }) {
		return []string{DefaultName}
	}
	return names
}

// watchProtection keeps ReceiverStats.Unprotected true to the server from which the receiver
// streams. It only reads.
func (r *Receiver) watchProtection(ctx context.Context, h host) {
	defer r.update(func(s *ReceiverStats) { s.Unprotected = "" })
	source := Source{Slot: r.config.Slot, Name: r.config.Name}
	// The first pause keeps the query out of a takeover, during which commits wait.
	for pause := tickEvery; retry.Sleep(ctx, pause) == nil; pause = protectionEvery {
		view, err := h.commitView(ctx, r.config.Slot)
		if err != nil {
			if ctx.Err() == nil {
				r.logger.Repeat(slog.LevelWarn, "", "cannot tell whether commits wait for the log", "error", err)
			}
			continue
		}
		reason, before := describe(commitProblems(view, h, source)), r.Stats().Unprotected
		r.update(func(s *ReceiverStats) { s.Unprotected = reason })
		if reason != "" {
			r.warn("the server is not protected", "reason", reason)
		} else if before != "" {
			r.logger.Info("commits wait for the log", "server", h.address)
		}
	}
}
