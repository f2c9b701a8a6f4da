package heal

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Verb is an operator's request. Every verb is idempotent.
type Verb string

// The verbs.
const (
	Drain     Verb = "drain"
	Undrain   Verb = "undrain"
	Replace   Verb = "replace"
	Retire    Verb = "retire"
	Plan      Verb = "plan" // like Rebalance, but it moves nothing
	Rebalance Verb = "rebalance"
	Cancel    Verb = "cancel-rebalance"
)

// Request is the body of a POST to VerbPath.
type Request struct {
	Verb      Verb            `json:"verb"`
	Node      protocol.NodeID `json:"node,omitempty"`
	Successor protocol.NodeID `json:"successor,omitempty"`
	Reason    string          `json:"reason,omitempty"`
	// Force begins a drain even if some logs have nowhere to go yet.
	Force bool `json:"force,omitempty"`

	resumes bool // the leader itself asks, to continue an earlier leader's rebalance
}

// Reply answers a Request. At most one of its first three fields is set.
type Reply struct {
	// Refused says which precondition does not hold. Nothing was changed.
	Refused string `json:"refused,omitempty"`
	// Retry says why the request should be repeated shortly.
	Retry string `json:"retry,omitempty"`
	// Leader is the address to which the request must be sent instead.
	Leader string `json:"leader_address,omitempty"`

	// LeaseLeftMS qualifies Leader: if that node is dead, its lease ends within this time.
	LeaseLeftMS int64 `json:"lease_left_ms,omitempty"`
	// Invalid qualifies Refused: the request names the wrong node, so waiting would not help.
	Invalid bool     `json:"invalid,omitempty"`
	Status  Status   `json:"status,omitzero"`
	Balance *Balance `json:"balance,omitempty"`
}

// refusal is a precondition that does not hold.
type refusal string

func (r refusal) Error() string { return string(r) }

// Invalid is a refusal of a request that names the wrong node.
type Invalid string

func (i Invalid) Error() string { return string(i) }

func refuse(format string, args ...any) error { return refusal(fmt.Sprintf(format, args...)) }

// do carries out any verb except Retire.
func (l *leader) do(ctx context.Context, r *Request) (*Balance, error) {
	if len(r.Reason) > 256 || meta.CheckOpener(r.Reason) != nil {
		return nil, refuse("the reason must be one line of at most 256 bytes")
	}
	select {
	case l.verbs <- struct{}{}:
		defer func() { <-l.verbs }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r.resumes && l.replanned() { // a cancellation came first
		return nil, nil
	}
	if r.Verb == Cancel {
		l.cancelRebalance()
		return nil, nil
	}
	if err := l.refresh(ctx); err != nil {
		return nil, err
	}
	peers := l.host.Peers()
	if r.Verb == Plan || r.Verb == Rebalance {
		return l.rebalance(ctx, r.Verb == Rebalance)
	}
	p, err := lookUp(peers, r.Node)
	if err != nil {
		return nil, err
	}
	if r.Successor != "" {
		next, err := lookUp(peers, r.Successor)
		if err != nil {
			return nil, err
		}
		if next.State != meta.Active || !next.Answers {
			return nil, refuse("node %s cannot take over: it must be active and answer", next.ID)
		}
	}
	switch r.Verb {
	case Drain:
		return nil, l.drain(ctx, p, r)
	case Undrain:
		return nil, l.undrain(ctx, p)
	case Replace:
		return nil, l.replace(ctx, p, r)
	}
	return nil, refuse("%.40q is not a verb that this node knows", r.Verb)
}

func lookUp(peers []Peer, id protocol.NodeID) (Peer, error) {
	var known []string
	for _, p := range peers {
		if p.ID == id {
			return p, nil
		}
		known = append(known, string(p.ID))
	}
	return Peer{}, Invalid(fmt.Sprintf("node %.128q is not registered; %s are", id, strings.Join(known, " ")))
}

func (l *leader) drain(ctx context.Context, p Peer, r *Request) error {
	if r.Successor == p.ID {
		return refuse("node %s cannot take over from itself", p.ID)
	}
	if p.State == meta.Active && !r.Force {
		if err := l.checkRoom(ctx, p); err != nil {
			return err
		}
	}
	err := l.change(ctx, p.ID, func(n *meta.NodeRecord) {
		n.State, n.Successor, n.Reason = meta.Draining, cmp.Or(r.Successor, n.Successor), cmp.Or(r.Reason, n.Reason)
	})
	if err == nil && p.State != meta.Draining {
		l.host.Record(events.Event{Kind: events.Drain, Node: string(p.ID),
			Reason: "the drain has begun: " + cmp.Or(r.Reason, "no reason was given")})
	} else if err == nil {
		l.rescan()
	}
	return err
}

// rescan makes the leader look at every log again, so that a repeated verb reports the truth.
func (l *leader) rescan() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wantedScan++
	l.nudge()
}

// checkRoom refuses to drain a node if some of its logs would have to stay. Such a drain would
// never end, and it would keep new logs from being created meanwhile.
func (l *leader) checkRoom(ctx context.Context, p Peer) error {
	l.mu.Lock()
	nodes := slices.Clone(l.nodes)
	l.mu.Unlock()
	for i := range nodes {
		if nodes[i].Node == p.ID {
			nodes[i].Condition = max(nodes[i].Condition, placement.Leaving)
		}
	}
	var stay []string
	logs, err := l.currentLogs(ctx)
	for _, s := range logs {
		if s.Ensemble.Index(p.Incarnation) < 0 {
			continue
		}
		to := placement.Improve(s.id, s.goal, s.Layout, nodes)
		if to.Ensemble.Index(p.Incarnation) >= 0 {
			stay = append(stay, fmt.Sprintf("%s (%s)", s.name, s.goal))
		}
	}
	if err != nil || len(stay) == 0 {
		return err
	}
	const most = 10
	list := strings.Join(stay[:min(len(stay), most)], ", ")
	if len(stay) > most {
		list += fmt.Sprintf(" and %d more", len(stay)-most)
	}
	return refuse("no other node can take these logs from %s: %s. Start another node first, "+
		"or use --force to begin the drain anyway", p.ID, list)
}

func (l *leader) undrain(ctx context.Context, p Peer) error {
	err := l.change(ctx, p.ID, func(n *meta.NodeRecord) { n.State, n.Successor, n.Reason = meta.Active, "", "" })
	if err == nil && p.State == meta.Draining {
		l.host.Record(events.Event{Kind: events.Drain, Node: string(p.ID),
			Reason: "the drain was ended, and the node takes logs again"})
	}
	return err
}

// replace gives up a node, or a node's former disk, without waiting for ReplaceAfter.
func (l *leader) replace(ctx context.Context, p Peer, r *Request) error {
	switch {
	case r.Successor == "":
		return refuse("the new node is not named")
	case r.Successor != p.ID && (p.Answers || l.othersHear(ctx, p)):
		return refuse("node %s answers, so it is not replaced; to move its logs, run "+
			"'btrlog cluster drain --to %s %[1]s'", p.ID, r.Successor)
	}
	err := l.change(ctx, p.ID, func(n *meta.NodeRecord) {
		if n.Successor = r.Successor; r.Successor != p.ID {
			n.State, n.Failed, n.Reason = meta.Draining, true, cmp.Or(r.Reason, n.Reason)
		}
	})
	if err == nil && p.Successor != r.Successor {
		l.host.Record(events.Event{Kind: events.Replacement, Node: string(p.ID),
			Reason: fmt.Sprintf("an operator has asked for its logs to move to %s", r.Successor)})
	} else if err == nil {
		l.rescan()
	}
	return err
}

// othersHear reports whether a node that the leader cannot reach still answers other nodes.
func (l *leader) othersHear(ctx context.Context, p Peer) bool {
	// The witnesses may have heard a node that has just died. Its next heartbeat is due by then.
	const margin = 1500 * time.Millisecond
	_ = retry.Sleep(ctx, 2*margin-p.Silence)
	longAgo := func(_ *Peer, ago time.Duration) bool { return ago > margin }
	return len(l.unheard(ctx, l.host.Peers(), []Peer{p}, longAgo)) == 0
}

// retire needs no leader, so it also works below the healing level.
func (h *Healer) retire(ctx context.Context, id protocol.NodeID) error {
	if err := h.host.Refresh(ctx); err != nil {
		return err
	}
	p, err := lookUp(h.host.Peers(), id)
	switch {
	case err != nil || p.State == meta.Retired:
		return err
	case p.Answers:
		return refuse("node %s answers at %s; nothing was changed. Drain it and stop it first", id, p.HTTP)
	}
	client, err := h.connect(ctx)
	if err != nil {
		return err
	}
	if err := client.RetireNode(ctx, string(id)); err != nil {
		return err
	}
	_ = h.notify(ctx, notice{Joined: true}) // or the leader finds out within a minute
	return nil
}
