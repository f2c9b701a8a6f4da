package conn

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// isRecent reports whether an answer of the nodes spares the client from asking again.
func isRecent(at *time.Time) bool { return at != nil && time.Since(*at) < 10*time.Second }

// CheckApart returns ErrInvalid if one machine would have a write quorum of a log that moves
// between two layouts, unless the nodes accept that. A log that is crowded already may move
// anywhere, because that may be the way out. For a log without nodes, from is zero.
func (c *Conn) CheckApart(ctx context.Context, from, to placement.Layout) error {
	records, err := c.NodeRecords(ctx)
	if err != nil || placement.Crowd(from, c.describe(records)) != nil {
		return err
	}
	return c.checkApart(ctx, to, records)
}

func (c *Conn) checkApart(ctx context.Context, l placement.Layout, records []meta.NodeRecord) error {
	crowd := placement.Crowd(l, c.describe(records))
	if crowd == nil || isRecent(c.crowdsAccepted.Load()) {
		return nil
	}
	names := make([]string, len(crowd))
	for i, id := range crowd {
		names[i] = string(id)
	}
	why := fmt.Sprintf("nodes %s share one machine, whose loss would lose committed records", strings.Join(names, " "))
	accepted, err := c.acceptsCrowds(ctx, records, crowd)
	switch {
	case err != nil:
		return &failure.Error{Kind: failure.ErrUnavailable, Retryable: true,
			Err: fmt.Errorf("%s, and no node there says whether it accepts that; start them: %w", why, err)}
	case !accepted:
		return failure.Invalid("", "", "%s; %s", why, hazard.OneMachine.Advice())
	}
	now := time.Now()
	c.crowdsAccepted.Store(&now)
	return nil
}

// acceptsCrowds reports whether any node on the crowd's machine consents. It fails if none answers.
func (c *Conn) acceptsCrowds(ctx context.Context, records []meta.NodeRecord, crowd []protocol.NodeID) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	type reply struct {
		id  identity
		err error
	}
	host := records[slices.IndexFunc(records, func(r meta.NodeRecord) bool { return r.ID == crowd[0] })].Host
	replies := make(chan reply, len(records))
	asked := 0
	for _, r := range records {
		if r.Host == host && r.State != meta.Retired {
			asked++
			go func() {
				id, err := c.askIdentity(ctx, "http://"+cmp.Or(r.HTTP, r.UDP))
				replies <- reply{id, err}
			}()
		}
	}
	var failed []error
	for range asked {
		if r := <-replies; r.err != nil {
			failed = append(failed, r.err)
		} else if !r.id.KeepsCopiesApart {
			return true, nil
		}
	}
	if len(failed) < asked {
		return false, nil
	}
	return false, failed[0]
}
