package takeover

import (
	"sync"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// An open that resumes an epoch must fence nobody who has opened the log since. These earlier opens
// with the same epoch do not count:
//
//   - Those of the same client, because the program may have missed their outcome.
//   - One that is known to have failed, because it has committed nothing.
//   - One that was never installed. Any later, another host's may be a live writer.
//
// The last two would hide a writer that came before them. So once a client has resumed an epoch, it
// marks the nonces of further such opens as spent.

// resuming is what a client remembers of its own resumptions.
type resuming struct {
	mu     sync.Mutex
	client string
	spent  map[protocol.LogID]protocol.Epoch
}

// FailedResumptions has the nonce of each log's last failed attempt to resume. The clients of one
// process share it, because a program may connect anew after a failure.
type FailedResumptions struct{ nonces sync.Map }

func (c *Client) resumption(epoch protocol.Epoch) meta.Resumption {
	r := &c.resuming
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client == "" {
		r.client = c.catalog.Nonce()
		r.spent = map[protocol.LogID]protocol.Epoch{}
	}
	return meta.Resumption{Epoch: epoch, Client: r.client}
}

func (r *resuming) isSpent(log protocol.LogID, epoch protocol.Epoch) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.spent[log] == epoch
}

// noteResumption remembers how an attempt has ended that may have acquired an epoch.
func (c *Client) noteResumption(p *plan, nonce string, err error) {
	if err != nil {
		c.Failed.nonces.Store(p.log, nonce)
		return
	}
	c.Failed.nonces.Delete(p.log)
	c.resuming.mu.Lock()
	defer c.resuming.mu.Unlock()
	c.resuming.spent[p.log] = p.resumes
}

func (c *Client) admitResumption(epoch protocol.Epoch, rec *meta.LogRecord) error {
	r := c.resumption(epoch)
	failed, _ := c.Failed.nonces.Load(rec.ID)
	return rec.RequireUser("resume", func(user meta.User) bool {
		// After a move, the history no longer shows whether the user was installed before it.
		neverInstalled := rec.History.Last().Epoch < user.Epoch
		return user.Epoch <= epoch || r.Made(user.Nonce) ||
			r.IsUnspent(user.Nonce) && (neverInstalled || failed == user.Nonce)
	})
}
