package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Whoever the source refuses must not read its records from the copies. A failure here never holds
// up a record, because a leak to one client must not cost all logs their protection.

const (
	// receiptEvery is how often a mirror renews a receipt that has not changed.
	receiptEvery = time.Hour
	// firstCarryPatience is how long the first records wait for the revocations.
	firstCarryPatience = 2 * time.Second
	// deniedPause spares the audit log, which has each refusal.
	deniedPause = time.Minute
)

// unheardProblem is a problem although the revocations arrive. If the mirror stopped, a revocation
// would succeed and leave the copies readable.
const unheardProblem = "the source refuses the mirror's receipts, so a revocation there does not wait for it; " +
	"give the mirror a credential with the right mirror there"

// carrier brings the source's revocations to the cluster of the copies.
type carrier struct {
	link *link
	// deniedAt is when the other cluster has last refused a change of its policy.
	deniedAt time.Time

	// left is the last receipt, which needs no new attempt before renewAt.
	left    meta.Receipt
	renewAt time.Time
	// unheard means that the source has refused that receipt.
	unheard bool
}

// carried is the result of one attempt.
type carried struct {
	revision int64  // of the source's policy; zero if it has none, or does not show it
	problem  string // why the copies may admit whom the source refuses, or ""
}

// carry returns an error if it cannot tell, as while the source is silent.
func (c *carrier) carry(ctx context.Context) (carried, error) {
	from, to := c.link.from, c.link.to
	source, err := limited(ctx, from.catalog.LoadRevocations)
	if errors.Is(err, btrlog.ErrDenied) {
		return carried{problem: "the source does not show the mirror its revocations; check the mirror's credentials " +
			"there"}, nil
	}
	if err != nil || source.Revision == 0 {
		return carried{}, err
	}

	way := auth.Carriage{From: from.id, To: to.id, Now: time.Now().UTC().Truncate(time.Second)}
	target, err := limited(ctx, to.catalog.LoadRevocations)
	if err != nil && !errors.Is(err, btrlog.ErrDenied) {
		return carried{}, err
	}
	isOpen := err == nil && target.Revision == 0
	wanted := target.Clone()
	missing := way.Carry(&source.Policy, &wanted)

	var why string
	switch {
	case len(wanted.Changes(&target.Policy)) == 0:
	case isOpen:
		why = "it checks no credentials; give its nodes some"
	default:
		why = c.change(ctx, func(p *auth.Policy) { way.Carry(&source.Policy, p) })
	}
	if why == "" || len(missing) == 0 {
		return carried{revision: source.Revision}, nil
	}
	problem := fmt.Sprintf("the copies' cluster does not refuse %s, because %s", firstAndMore(missing), why)
	return carried{revision: source.Revision, problem: oneLine(problem)}, nil
}

// change returns why the other cluster's policy was not changed, or "".
func (c *carrier) change(ctx context.Context, update func(*auth.Policy)) string {
	const denied = "the mirror lacks the right admin there; give it that right, or repeat the revocation there"
	if time.Since(c.deniedAt) < deniedPause {
		return denied
	}
	_, err := limited(ctx, func(ctx context.Context) (meta.PolicyRecord, error) {
		return c.link.to.catalog.UpdatePolicy(ctx, func(p *auth.Policy) error {
			update(p)
			return nil
		})
	})
	switch {
	case errors.Is(err, btrlog.ErrDenied):
		c.deniedAt = time.Now()
		return denied
	case err != nil:
		return "its policy cannot be changed: " + err.Error()
	}
	return ""
}

// leave stores a receipt of the mirror whose own log has the given id, if one is due.
func (c *carrier) leave(ctx context.Context, id protocol.LogID, receipt meta.Receipt) error {
	if receipt == c.left && time.Now().Before(c.renewAt) {
		return nil
	}
	err := limitedStep(ctx, func(ctx context.Context) error {
		return c.link.from.catalog.StoreReceipt(ctx, id, receipt)
	})
	switch {
	case err == nil:
		c.left, c.renewAt, c.unheard = receipt, time.Now().Add(receiptEvery), false
	case errors.Is(err, btrlog.ErrDenied):
		c.left, c.renewAt, c.unheard = receipt, time.Time{}, true
	}
	return err
}

func firstAndMore(all []string) string {
	if len(all) == 1 {
		return all[0]
	}
	return fmt.Sprintf("%s and %d more", all[0], len(all)-1)
}

// keepCarrying calls tried after each attempt.
func (l *leader) keepCarrying(ctx context.Context, tried func()) {
	c := carrier{link: l.link}
	for {
		result, err := c.carry(ctx)
		tried()
		if result.revision != 0 {
			receipt := meta.Receipt{Mirror: l.cfg.Name, Target: l.link.to.id, Place: l.link.to.home,
				Revision: result.revision, Problem: result.problem}
			if err := c.leave(ctx, l.id, receipt); err != nil {
				l.warn(ctx, "receipt", "cannot tell the source which revocations have reached the copies", err)
			}
		}
		if c.unheard {
			result.problem = cmp.Or(result.problem, unheardProblem)
		}
		if err == nil {
			l.noteCarried(result)
		}

		pause := min(meta.MirrorReportEvery, l.cfg.ScanEvery)
		if err == nil && result.revision == 0 { // there is nothing to carry, or no way to see it
			pause = l.cfg.ScanEvery
		}
		if retry.Sleep(ctx, pause) != nil {
			return
		}
	}
}

func (l *leader) noteCarried(result carried) {
	if before := l.unrevoked.Swap(&result.problem); result.problem != "" && result.problem != *before {
		l.log.Warn("a revocation has not reached the copies", "why", result.problem)
	}
}
