package open

import (
	"context"
	"errors"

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
		if err != errAbstained {
			return res, err
		}
		if live == nil { // the next epoch must not fence an open that has come in between
			o.IfSilentFor, o.from = 0, o.acquired
		}
	}
}

// abstentions counts the nodes of the new ensemble that abstain.
type abstentions struct {
	target protocol.Ensemble // nil if the open waits for them anyway
	spare  int               // how many of the nodes the open can do without
	nodes  protocol.Members
}

// note recognizes an abstention: the node has promised the open's epoch, but refuses the open.
func (a *abstentions) note(r *protocol.OpenReply) {
	i := a.target.Index(r.Incarnation)
	if i >= 0 && r.Status == protocol.StatusUnavailable && r.Promised == r.Epoch && !a.nodes.Has(i) {
		a.nodes, a.spare = a.nodes|1<<i, a.spare-1
	}
}

func (a *abstentions) tooMany() bool { return a.spare < 0 }
