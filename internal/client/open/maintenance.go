package open

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// GentleAttempts is how often a deletion or a discard fences as maintenance does, and so lets a
// busy writer take its log back.
const GentleAttempts = 8

// CanFenceGently reports whether maintenance may open a log.
func CanFenceGently(rec *meta.LogRecord) bool { return rec.Ensemble != "" }

// Reclaimed reports whether the log's last open was a reopen by its writer.
func (c *Client) Reclaimed(ctx context.Context, name string) bool {
	log, err := c.Catalog.Load(ctx, name)
	return err == nil && strings.HasPrefix(log.Record.OpenNonce, meta.ReopenNonce)
}

// takeoverAsUser is takeover for a new writer. If maintenance fences the open, the open starts
// over. No other user has opened the log in that case, so the open has not lost a race.
func (c *Client) takeoverAsUser(ctx context.Context, op, name string, o Options) (*Result, error) {
	for {
		res, err := c.Takeover(ctx, op, name, &o, nil)
		if kind, _, _ := failure.KindOf(err); kind != failure.ErrFenced || o.acquired == (meta.Owner{}) ||
			o.AcceptLoss != nil {
			return res, err
		}
		log, failed := c.Catalog.Load(ctx, name)
		if failed != nil || log.Record.Displaced.Nonce != o.acquired.Nonce {
			return nil, err
		}
		o.IfSilentFor, o.from, o.acquired = 0, log.Record.Owner(), meta.Owner{}
	}
}

// allTargetsWithin returns how long an open waits for nodes beyond the write quorum. When one node
// is replaced, the other nodes already form a quorum. A move that did not wait could therefore end
// without the copy that it was made for. A rescue does not wait, because appends have stopped.
func (o *Options) allTargetsWithin() protocol.Time {
	if len(o.Nodes)+len(o.Replace) == 0 || o.rescues || !o.Automatic {
		return 0
	}
	return protocol.Time(2 * time.Second)
}

// noncePrefix returns the mark by which the nodes recognize an open that brings no new writer.
func (o *Options) noncePrefix() string {
	switch {
	case o.Maintenance && o.loses != nil:
		return meta.DiscardNonce
	case o.Maintenance:
		return meta.MaintenanceNonce
	case o.OnlyPlaces:
		return meta.ReopenNonce
	case o.Resumes != 0:
		return fmt.Sprintf("resumes-%d-", o.Resumes)
	}
	return ""
}

// isResumed reports whether a user is the writer that the open resumes, or an earlier attempt of
// that open. Such an attempt may have got an epoch, and then failed.
func (o *Options) isResumed(user meta.User) bool {
	return user.Epoch <= o.Resumes || strings.HasPrefix(user.Nonce, o.noncePrefix())
}
