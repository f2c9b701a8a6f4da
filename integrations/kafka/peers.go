package kafka

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// A transaction involves several gateways: the coordinator's, and the leaders of its partitions and
// groups. This file passes their messages, which are JSON unless a gateway sends one to itself.

// message has either an order for some participants, or one request for the coordinator.
type message struct {
	// Cluster, Slot and Term say whom the sender means. After a promotion, the roster still has the
	// addresses of the other region's gateways.
	Cluster string `json:"cluster"`
	Slot    int    `json:"slot"`
	Term    int32  `json:"term"`

	Places []txn.Place `json:"places,omitempty"`
	Order  txn.Order   `json:"order,omitzero"`

	Enlist  *txn.Enlistment `json:"enlist,omitempty"`
	Abort   int64           `json:"abort,omitempty"`  // a serial
	Strays  []int64         `json:"strays,omitempty"` // the serials to examine
	Recover bool            `json:"recover,omitempty"`
}

type answer struct {
	// Failure is the text of an error. Refusal is its code, if it is one of Kafka's.
	Failure string `json:"failure,omitempty"`
	Refusal int16  `json:"refusal,omitempty"`

	Answers []txn.Answer `json:"answers,omitempty"`
	Serial  int64        `json:"serial,omitempty"`
	Strays  []int64      `json:"strays,omitempty"`
}

// errMoved is the refusal of a message whose slot has another owner or term by now.
var errMoved = kerr.CoordinatorNotAvailable

// tell sends a message to the owner of a slot.
func (g *gateway) tell(ctx context.Context, v *catalog.View, slot int, m message) (a answer, _ error) {
	m.Cluster = g.catalog.ID()
	m.Slot = slot
	m.Term = v.Terms[slot]
	owner := v.Owner(slot)
	switch owner.ID {
	case -1:
		return a, errMoved
	case g.cfg.ID:
		return g.obey(ctx, m)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go g.watchTerm(ctx, v, slot, cancel)
	body, err := json.Marshal(m)
	if err == nil {
		body, err = g.peers.Exchange(ctx, net.JoinHostPort(owner.Host, strconv.Itoa(int(owner.Port))), body)
	}
	if err == nil {
		err = json.Unmarshal(body, &a)
	}
	switch {
	case err != nil:
		return a, fmt.Errorf("gateway %d: %w", owner.ID, err)
	case a.Refusal != 0:
		return a, kerr.ErrorForCode(a.Refusal)
	case a.Failure != "":
		return a, fmt.Errorf("gateway %d: %s", owner.ID, a.Failure)
	}
	return a, nil
}

// watchTerm ends the wait for a gateway that hangs, as soon as it is replaced.
func (g *gateway) watchTerm(ctx context.Context, v *catalog.View, slot int, cancel context.CancelCauseFunc) {
	for term := v.Terms[slot]; v.Terms[slot] == term; v = g.catalog.View() {
		select {
		case <-v.Outdated:
		case <-ctx.Done():
			return
		}
	}
	cancel(errMoved)
}

func (g *gateway) tellCoordinator(ctx context.Context, m message) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, commitPatience)
	defer cancel()
	return g.tell(ctx, g.catalog.View(), catalog.CoordinatorSlot, m)
}

// envelope answers Envelope, version 0, which only other gateways may send. The work ends when the
// sender gives up and closes its connection.
func (c *call) envelope(req *kmsg.EnvelopeRequest) *kmsg.EnvelopeResponse {
	if err := c.conn.checkPeer(); err != nil {
		c.gateway.warn("refused a message that only a gateway may send", err)
		return &kmsg.EnvelopeResponse{ErrorCode: kerr.ClusterAuthorizationFailed.Code}
	}
	var m message
	if json.Unmarshal(req.RequestData, &m) != nil || m.Slot < 0 || m.Slot >= catalog.Slots {
		return &kmsg.EnvelopeResponse{ErrorCode: kerr.InvalidRequest.Code}
	}

	a, err := c.gateway.obey(c.ctx, m)
	if err != nil {
		a.Failure = err.Error()
	}
	if refusal, isRefusal := errors.AsType[*kerr.Error](err); isRefusal {
		a.Refusal = refusal.Code
	}
	body, err := json.Marshal(a)
	code, _ := c.gateway.explain(err, kerr.UnknownServerError)
	return &kmsg.EnvelopeResponse{ResponseData: body, ErrorCode: code}
}

// checkPeer looks at a connection's certificate once. A revocation then ends it like any other.
func (c *conn) checkPeer() error {
	secured, isSecured := c.socket.(*tls.Conn)
	if !isSecured || c.isPeer {
		return nil
	}
	err := c.gateway.guard.CheckPeer(secured.ConnectionState().PeerCertificates, c.gateway.catalog.Log())
	c.isPeer = err == nil
	return err
}

// obey does what a message asks.
func (g *gateway) obey(ctx context.Context, m message) (a answer, err error) {
	v := g.catalog.View()
	if m.Cluster != g.catalog.ID() || g.session.Load().Term(m.Slot) != m.Term || !v.HasTransactions {
		return a, errMoved
	}
	if len(m.Places) > 0 {
		a.Answers, err = g.carryOut(ctx, m.Places, m.Order)
		return a, err
	}

	co, err := g.awaitCoordinator(ctx)
	switch {
	case err != nil:
	case m.Enlist != nil:
		// The coordinator takes a topic that it does not know for a deleted one.
		for _, p := range m.Enlist.Places {
			if _, exists := slotOf(v, p); !exists {
				return a, errMoved
			}
		}
		a.Serial, err = co.Enlist(ctx, *m.Enlist)
	case m.Abort != 0:
		err = co.Abort(ctx, m.Abort)
	case m.Recover:
		err = co.Recover(ctx)
	default:
		a.Strays, err = co.Strays(ctx, m.Strays)
	}
	return a, err
}
