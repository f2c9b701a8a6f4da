package takeover

import (
	"sync"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// An open that resumes an epoch must fence nobody who has opened the log since. Its own earlier
// attempts do not count, because the program may not have learned their outcome. An attempt of
// another client does not count until it is installed. From then on it may be a live writer.

// resuming remembers which resumptions of this client may have been installed. Later attempts say
// so in their nonces. Another client would otherwise see only a failed attempt, and overlook the
// writer before it.
type resuming struct {
	mu     sync.Mutex
	client string
	spent  map[protocol.LogID]protocol.Epoch
}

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

func (r *resuming) spend(log protocol.LogID, epoch protocol.Epoch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.spent[log] = epoch
}

func (r *resuming) isSpent(log protocol.LogID, epoch protocol.Epoch) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.spent[log] == epoch
}

func (c *Client) admitResumption(epoch protocol.Epoch, rec *meta.LogRecord) error {
	r := c.resumption(epoch)
	return rec.RequireUser("resume", func(user meta.User) bool {
		// After a move, the history no longer shows whether the user was installed before it.
		neverInstalled := rec.History.Last().Epoch < user.Epoch
		return user.Epoch <= epoch || r.Made(user.Nonce) || r.IsUnspent(user.Nonce) && neverInstalled
	})
}
