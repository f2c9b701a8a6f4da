package takeover

import (
	"context"
	"errors"
	"math/bits"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// These errors end an attempt that a further epoch can help. Only an Observer sees them.
var (
	// ErrAbstained means that the open needs a node which may have lost data. Such a node abstains
	// from an open whose epoch it finds in the metadata, and joins the next one (D6). The epoch has
	// already stopped the writer, so waiting for the deadline would only prolong the outage.
	ErrAbstained = errors.New("nodes that have lost data abstain from this epoch")
	// ErrStranded means that the chosen nodes form no write quorum, although a rescue would find
	// some that do. A reply to the roll call was late, or a node has failed since.
	ErrStranded = errors.New("too few of the chosen nodes reply")
)

// furtherEpochs is the number of retries of an open. The last one waits until its deadline.
const furtherEpochs = 2

// open carries out a plan. It also returns the last epoch that it has acquired, even if it fails.
func (c *Client) open(ctx context.Context, p plan) (_ *Result, acquired meta.Owner, _ error) {
	for try := 0; ; try++ {
		// Consent to a loss holds only for the epoch that it was checked against.
		a := &attempt{Client: c, plan: p, mayRetry: try < furtherEpochs && p.consent == nil}
		res, err := a.run(ctx)
		if a.raised.Record.Epoch != 0 {
			acquired = a.raised.Record.Owner()
		}
		if !asksForRetry(err) {
			return res, acquired, err
		}
		p = p.following(acquired)
	}
}

func asksForRetry(err error) bool { return errors.Is(err, ErrAbstained) || errors.Is(err, ErrStranded) }

// following returns the plan for an epoch that follows the given one. That must not fence an open
// which has come in between, and need not wait for silence again.
func (p plan) following(owner meta.Owner) plan {
	p.from = owner
	p.silence = 0
	p.inherits = ""
	return p
}

// openAsUser is open for a new writer. If maintenance fences the open, it starts over. No other
// user has opened the log in that case, so the open has not lost a race.
func (c *Client) openAsUser(ctx context.Context, p plan) (*Result, error) {
	for {
		res, acquired, err := c.open(ctx, p)
		if !isFenced(err) || acquired == (meta.Owner{}) || p.consent != nil {
			return res, err
		}
		log, unread := c.catalog.Load(ctx, p.name)
		if unread != nil || log.Record.Displaced.Nonce != acquired.Nonce {
			return nil, err
		}
		p = p.following(log.Record.Owner())
	}
}

// abstainPatience is how long an open waits for silent nodes that could stand in for those that
// abstain.
const abstainPatience = protocol.Time(time.Second)

// abstentions counts the nodes of the new ensemble that abstain.
type abstentions struct {
	target protocol.Ensemble // nil if the open waits for them anyway
	quorum int
	nodes  protocol.Members
	joined protocol.Members // the nodes that take part
	since  protocol.Time    // of the first abstention
}

// note recognizes an abstention: the node has promised the open's epoch, but refuses the open.
func (a *abstentions) note(now protocol.Time, r *protocol.OpenReply) {
	switch i := a.target.Index(r.Incarnation); {
	case i < 0:
	case r.Status == protocol.StatusOK:
		a.joined |= 1 << i
	case r.Status == protocol.StatusUnavailable && r.Promised == r.Epoch:
		if a.nodes == 0 {
			a.since = now
		}
		a.nodes |= 1 << i
	}
}

// tooMany reports whether the open needs a node that abstains, because the others are too few or
// stay silent.
func (a *abstentions) tooMany(now protocol.Time) bool {
	if a.nodes == 0 {
		return false
	}
	return len(a.target)-bits.OnesCount(uint(a.nodes)) < a.quorum ||
		bits.OnesCount(uint(a.joined)) < a.quorum && now-a.since > abstainPatience
}
