package open

import (
	"context"
	"errors"
	"math/bits"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A node that may have lost data abstains from an open whose epoch it finds in the metadata, and
// joins the next open (D6). An open that needs this node cannot succeed. Its epoch has already
// stopped the writer, so waiting for the deadline would only prolong the outage.

// errAbstained means that too many nodes of the new ensemble abstain from an open.
var errAbstained = errors.New("nodes that have lost data abstain from this epoch")

// abstainRetries is the number of further epochs that an open tries. The last one waits until its
// deadline.
const abstainRetries = 2

// Takeover acquires a new epoch (P1) and runs the opener, which fences the nodes and repairs the
// tail. It then installs the ensemble in the metadata (P7) and waits until a quorum has activated
// the epoch.
//
// For a Reopen, live is the existing writer. That writer must still own the log, and it learns the
// new epoch before any node does.
func (c *Client) Takeover(
	ctx context.Context, op, name string, o *Options, live Live,
) (*Result, error) {
	for try := 0; ; try++ {
		// Consent to a loss holds only for the epoch that it was checked against.
		res, err := c.takeoverOnce(ctx, op, name, o, live, try < abstainRetries && o.AcceptLoss == nil)
		if err != errAbstained && err != errStranded {
			return res, err
		}
		if live == nil { // the next epoch must not fence an open that has come in between
			o.IfSilentFor, o.from = 0, o.acquired
		}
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
