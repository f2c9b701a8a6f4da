package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// This file decides whether a server's bindings admit a log, for receivers, Doctor and Promote.

// yielding returns a function that selects the bindings which this log may replace.
//
// A server that has started its timeline by this log's seal, or with the operator's consent,
// belongs to the log whichever binding it has inherited. It may have been restored from a copy of
// its former log.
func (s *Snapshot) yielding(ctx context.Context, server, accepted Timeline) func(binding) bool {
	var own Timeline
	if server == accepted && !slices.Contains(s.Timelines(), server) {
		own = server
	} else if server >= s.end.Seal.Next {
		own = s.end.Seal.Next
	}
	client := s.client
	return func(b binding) bool { return b.Timeline < own || b.isVoid(ctx, client) }
}

// isVoid reports whether the binding's log is known to be deleted.
func (b binding) isVoid(ctx context.Context, client *btrlog.Client) bool {
	id, err := strconv.ParseUint(b.LogID, 16, 64)
	if err != nil {
		return false
	}
	deleted, _ := client.IsDeleted(ctx, btrlog.LogID(id)) // Without an answer, the binding stands.
	return deleted
}

// bindingCheck is a receiver's knowledge of its server's binding.
type bindingCheck struct {
	receiver *Receiver
	host     host
	wanted   binding
	yields   func(binding) bool

	rival   binding // that has refused the receiver, or zero
	missing bool    // the server has yet to store the wanted binding
	// blind means that the server has not answered. The receiver then streams, and asks again. It
	// cannot wait, because a commit that waits for it may hold the lock that keeps it out of the
	// database, as that of CREATE DATABASE does.
	blind bool
}

func (r *resumption) newBindingCheck(ctx context.Context) *bindingCheck {
	return &bindingCheck{
		receiver: r.Receiver,
		host:     r.conn.host,
		wanted:   newBinding(Source{Slot: r.config.Slot, Name: r.config.Name}, &r.log.Snapshot, r.server.timeline),
		yields:   r.log.yielding(ctx, r.server.timeline, r.config.AcceptTimeline),
	}
}

func (b *bindingCheck) ask(ctx context.Context, f func(context.Context, *conn) error) error {
	if b.blind {
		return nil
	}
	brief, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	c, err := b.host.connect(brief, modeControl, toolName)
	if err == nil {
		defer c.close()
		err = f(brief, c)
	}
	if isLoginError(err) || sqlState(err) == stateNoDatabase {
		return fmt.Errorf("cannot tell whether the server is bound to another log: %w; "+
			"admit the role to the DSN's database, as 'btrlog pg doctor' shows", err)
	}
	if b.blind = (errors.Is(err, context.DeadlineExceeded) || pgconn.Timeout(err)) && ctx.Err() == nil; b.blind {
		b.receiver.warn("cannot tell whether the server is bound to another log; run 'btrlog pg doctor'", "error", err)
		return nil
	}
	return err
}

// look refuses a server that belongs to another log.
func (b *bindingCheck) look(ctx context.Context) error {
	return b.ask(ctx, func(ctx context.Context, c *conn) error {
		all, err := c.bindings(ctx)
		if err != nil {
			return err
		}
		b.missing = !all.has(b.wanted)
		b.rival, _ = all.rival(b.wanted, b.yields)
		if b.isLeft() {
			return fmt.Errorf("%w: the server was moved from this log, and is bound to another log, %q with the "+
				"ID %s; run the receivers of that one", ErrWrongServer, b.rival.Log, b.rival.LogID)
		}
		return all.admit(b.wanted, b.yields)
	})
}

func (b *bindingCheck) isLeft() bool { return b.rival.From == b.wanted.LogID }

// bind is for a server that has passed all checks.
func (b *bindingCheck) bind(ctx context.Context) error {
	if !b.missing {
		return nil
	}
	return b.ask(ctx, func(ctx context.Context, c *conn) error { return c.setBinding(ctx, b.wanted, "", b.yields) })
}

// insist repeats a blind check until the server answers. It returns only a refusal.
func (b *bindingCheck) insist(ctx context.Context) error {
	pauses := retry.Backoff{First: tickEvery, Longest: protectionEvery}
	for b.blind && retry.Sleep(ctx, pauses.Next()) == nil {
		b.blind = false
		err := b.look(ctx)
		if err == nil {
			err = b.bind(ctx)
		}
		if isRefusal(err) {
			return err
		}
		b.blind = b.blind || err != nil
	}
	return nil
}

// checkBinding reports a primary that the receivers of the log refuse.
func (e *serverExam) checkBinding(ctx context.Context, c *conn, log *Snapshot) {
	const check = "binding"
	server, err := c.identify(ctx)
	var all bindings
	if err == nil {
		all, err = c.bindings(ctx)
	}
	if err != nil {
		e.add(Unchecked, check, "%v", err)
		return
	}
	wanted := newBinding(e.Source, log, server.timeline)
	if err := all.admit(wanted, log.yielding(ctx, server.timeline, 0)); err != nil {
		reason, remedy, _ := strings.Cut(err.Error(), "; ")
		e.add(Problem, check, "%s", reason).fix("%s", remedy)
	}
}

// checkBinding refuses a log that the candidate's primary has left. That log lacks the later
// commits, so it cannot tell whether the candidate has them all.
func (p *promoter) checkBinding(ctx context.Context, s *Snapshot) error {
	if _, end := s.End(); p.candidate.replayed <= end {
		return s.checkNotLeft() // What the candidate knows may be out of date.
	}
	all, err := p.candidate.bindings(ctx)
	if b, found := all.rival(newBinding(p.Source, s, 0), s.yielding(ctx, 0, 0)); found {
		return fmt.Errorf("%w: this server is ahead of log %q, and is bound to another log, %q with the ID %s; "+
			"repeat this command with that log and its cluster", ErrWrongServer, p.Log, b.Log, b.LogID)
	}
	return cmp.Or(err, s.checkNotLeft())
}
