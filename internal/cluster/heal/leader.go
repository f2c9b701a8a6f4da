package heal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// busyTick and idleTick are the intervals of the leader's loop while logs move, and otherwise.
	busyTick = 50 * time.Millisecond
	idleTick = 500 * time.Millisecond
	// callTimeout bounds a request to another node.
	callTimeout = 2 * time.Second
	// storeTimeout bounds a request for one metadata record.
	storeTimeout = 10 * time.Second
)

// leader does the work of one term.
type leader struct {
	*Healer
	ctx        context.Context
	stop       context.CancelFunc
	term       string
	work       sync.WaitGroup
	wake       chan struct{}
	opens      chan struct{} // slots for maintenance opens
	emptyOpens chan struct{} // the same for tasks that are empty
	verbs      chan struct{} // one slot, so that each verb checks its preconditions after the previous one
	// budget has a slot for each move that may swap within one second; see attempt.
	budget chan struct{}

	mu      sync.Mutex
	peers   []Peer
	nodes   []placement.Node // the peers, in the same order, and then the former disks
	former  map[protocol.Incarnation]protocol.Member
	states  string // the part of peers whose change calls for a scan
	waiting string
	joined  bool // a node has started, so peers is out of date
	// replanning means that an earlier leader has left a rebalance, which has no new plan yet.
	replanning bool
	replans    int    // see meta.LeaseRecord.Replans
	dropped    int    // see Status.Dropped
	cutShort   string // see Status.CutShort

	// Scans are numbered. One is due or running while scanned is below wantedScan.
	scanned, wantedScan int
	scanning            bool
	returned            bool           // a node has been silent and is back, so a scan is due soon
	scanAt              time.Time      // when the last scan ended
	opensSinceScan      uint64         // see Peer.Opens
	storing             slowlock.Mutex // held while the index is being stored
	told                uint64         // the index's changes that the nodes were told of; only the scan uses it

	tasks            map[string]*task
	doubts           map[protocol.LogID]*doubt
	outdated         []*task   // they were last considered under another view of the nodes
	queue            []*task   // some that were due, the most urgent first
	queueUntil       time.Time // see rest
	running          int
	unread           int       // tasks whose log has not been read yet
	nextMove         time.Time // the earliest time for the next move
	moves, byWriters uint64
	orders           []wire.Order                         // not yet sent
	left             map[protocol.NodeID][]protocol.LogID // logs that have left each node; not yet sent
	changed          map[protocol.NodeID][]Change         // of each node's logs; not yet sent
	summary          Status                               // of the tasks, as of the scan numbered summaryScan
	summaryScan      int
	summaryUntil     time.Time // see rest

	// Only run uses these.
	sent     string
	sentAt   time.Time
	reported map[protocol.NodeID]bool // nodes whose emptying is under way
}

func newLeader(h *Healer) *leader {
	l := &leader{
		Healer: h, term: h.catalog.Nonce()[:8], wake: make(chan struct{}, 1), opens: make(chan struct{}, opensAtOnce),
		verbs: make(chan struct{}, 1), budget: make(chan struct{}, max(h.cfg.SwapsPerSecond/swapsPerMove, 1)),
		former: map[protocol.Incarnation]protocol.Member{}, tasks: map[string]*task{}, joined: true, wantedScan: 1,
		left: map[protocol.NodeID][]protocol.LogID{}, reported: map[protocol.NodeID]bool{},
		changed: map[protocol.NodeID][]Change{}, emptyOpens: make(chan struct{}, emptyOpensAtOnce),
	}
	l.ctx, l.stop = context.WithCancel(h.ctx)
	return l
}

func (l *leader) run() {
	defer l.work.Wait()
	l.host.Record(events.Event{Kind: events.HealLeading, Node: string(l.self.Holder),
		Reason: "this node now leads the healing of the cluster"})
	l.work.Go(l.resumeRebalance)
	l.work.Go(l.noteEnd)
	l.work.Go(l.watchDoubts)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-l.ctx.Done():
			return
		case <-l.wake:
		case <-timer.C:
		}
		l.watchNodes()
		tick := min(idleTick, max(l.cfg.ReplaceAfter.Abs()/10, busyTick))
		if l.dispatch() {
			tick = busyTick
		}
		l.publish()
		timer.Reset(tick)
	}
}

func (l *leader) nudge() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// watchNodes gives up overdue nodes and takes back those that have returned.
func (l *leader) watchNodes() {
	l.mu.Lock()
	joined := l.joined
	l.joined = false
	l.mu.Unlock()
	v := l.cfg.judge(l.host.Peers())
	if joined || len(v.overdue)+len(v.returned) > 0 {
		if err := l.settle(); err != nil && l.ctx.Err() == nil {
			l.log.Repeat(slog.LevelWarn, "", "the healer cannot read or update the nodes' records", "error", err)
			l.mu.Lock()
			l.joined = true
			l.mu.Unlock()
			_ = retry.Sleep(l.ctx, time.Second)
		}
	}
	l.look()
}

// settle acts on a verdict from fresh records and heartbeats.
func (l *leader) settle() error {
	ctx, cancel := context.WithTimeout(l.ctx, storeTimeout)
	defer cancel()
	if err := l.host.Refresh(ctx); err != nil {
		return err
	}
	peers := l.host.Peers()
	v := l.cfg.judge(peers)
	failed := l.unheard(ctx, peers, v.overdue, func(p *Peer, ago time.Duration) bool {
		return l.cfg.overdue(ago, p.Stopped)
	})
	var errs []error
	for _, p := range slices.Concat(failed, v.returned) {
		errs = append(errs, l.mark(ctx, p))
	}
	if len(failed) < len(v.overdue) {
		_ = retry.Sleep(ctx, time.Second) // another node hears it, so do not ask again at once
	}
	if len(errs) > 0 {
		errs = append(errs, l.host.Refresh(ctx))
	}
	return errors.Join(errs...)
}

// unheard returns those of the overdue nodes that no other node has heard from either. A broken
// link between this node and another must not remove that one. The function longAgo says whether a
// sign of life is too old to count. Without word from most witnesses, the result is empty.
func (h *Healer) unheard(
	ctx context.Context, peers, overdue []Peer, longAgo func(*Peer, time.Duration) bool,
) []Peer {
	if len(overdue) == 0 {
		return nil
	}
	var ask []protocol.Incarnation
	for _, p := range overdue {
		ask = append(ask, p.Incarnation)
	}
	heard := make([]atomic.Bool, len(ask))
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var wg sync.WaitGroup
	var asked, answered atomic.Int32
	for _, witness := range peers {
		if !witness.Answers || witness.ID == h.self.Holder {
			continue
		}
		asked.Add(1)
		wg.Go(func() {
			var ago []time.Duration
			if h.host.Call(ctx, witness.HTTP, heardPath, ask, &ago) != nil || len(ago) != len(ask) {
				return
			}
			answered.Add(1)
			for i, p := range overdue {
				if ago[i] >= 0 && !longAgo(&p, ago[i]) {
					heard[i].Store(true)
				}
			}
		})
	}
	wg.Wait()
	var out []Peer
	for i, p := range overdue {
		if !heard[i].Load() && 2*answered.Load() >= asked.Load() {
			out = append(out, p)
		}
	}
	return out
}

// mark records that a silent node has failed, or that a node which answers has not.
func (l *leader) mark(ctx context.Context, p Peer) error {
	n, err := l.catalog.UpdateNode(ctx, p.ID, func(r *meta.NodeRecord) error {
		if r.Start == p.Start { // otherwise the node has just given a sign of life
			r.Failed = !p.Answers
		}
		return nil
	})
	switch {
	case err != nil:
	case n.Record.Failed:
		l.host.Record(events.Event{Kind: events.Replacement, Node: string(p.ID),
			Reason: fmt.Sprintf("no sign of life for %v, so its logs move to other nodes", rounded(p.Silence))})
	case p.Answers:
		l.host.Record(events.Event{Kind: events.Replacement, Node: string(p.ID),
			Reason: "the node is back, and takes logs again"})
	}
	return err
}

// look updates the leader's view of the nodes. A change makes every task worth another try.
func (l *leader) look() {
	l.mu.Lock()
	defer l.mu.Unlock()
	peers := l.host.Peers() // under the lock, so that an older view never replaces a newer one
	var states strings.Builder
	var nodes []placement.Node
	before := make(map[protocol.NodeID]*Peer, len(l.peers))
	for i := range l.peers {
		before[l.peers[i].ID] = &l.peers[i]
	}
	for _, p := range peers {
		fmt.Fprintln(&states, p.ID, p.Incarnation, p.Zone, p.Host, p.State, p.Failed, p.Successor,
			l.cfg.stalledTooLong(&p))
		nodes = append(nodes, describe(p))
		if was := before[p.ID]; was != nil {
			l.returned = l.returned || p.Answers && !was.Answers && was.Silence > time.Second
			l.opensSinceScan += p.Opens - min(was.Opens, p.Opens) // a restart resets the count
		}
	}
	for _, inc := range slices.Sorted(maps.Keys(l.former)) {
		if slices.ContainsFunc(peers, func(p Peer) bool { return p.Incarnation == inc }) {
			delete(l.former, inc)
		} else if m := l.former[inc]; l.mayReturn(m, peers) {
			nodes = append(nodes, placement.Node{Member: m, Condition: placement.Away})
		}
	}
	changed := states.String() != l.states
	if changed {
		l.states = states.String()
		l.wantedScan++
	}
	changed = changed || !slices.Equal(nodes, l.nodes)
	if l.peers, l.nodes = peers, nodes; changed {
		l.reconsiderAll()
	}
	l.reconsiderSome()
	if waiting := l.cfg.judge(peers).waiting; waiting != l.waiting {
		if l.waiting = waiting; waiting != "" {
			l.host.Record(events.Event{Kind: events.HealWaiting, Reason: waiting})
		}
	}
}

// nodesFor returns the nodes as one log must see them. A node on which that log is stalled is away,
// and dead once that has lasted as long as a node may be silent. Callers hold mu, and must not
// change the result.
func (l *leader) nodesFor(log protocol.LogID) []placement.Node {
	nodes := l.nodes
	for i := range l.peers {
		p := &l.peers[i]
		if !p.stalls(log) {
			continue
		}
		condition := placement.Away
		if l.cfg.stalledTooLong(p) {
			condition = placement.Dead
		}
		nodes = slices.Clone(nodes)
		nodes[i].Condition = max(nodes[i].Condition, condition)
	}
	return nodes
}

// mayReturn reports whether to keep waiting for a disk that its node no longer has. The node may
// have started while its volume was not mounted.
func (l *leader) mayReturn(m protocol.Member, peers []Peer) bool {
	silence, _ := l.host.Silence(m.Incarnation)
	return !l.cfg.overdue(silence, false) && slices.ContainsFunc(peers, func(p Peer) bool {
		return p.ID == m.Node && p.State == meta.Active && p.Successor == "" && !p.Failed
	})
}

// update is what the leader sends to another node.
type update struct {
	Status Status           `json:"status"`
	Orders []wire.Order     `json:"orders,omitempty"`
	Left   []protocol.LogID `json:"left,omitempty"` // logs that have left the receiving node
	// Changed lists logs of the receiving node whose records have changed.
	Changed []Change `json:"changed,omitempty"`
}

// Change says that a log's record has a new version.
type Change struct {
	Log     protocol.LogID `json:"log"`
	Version meta.Version   `json:"version"`
}

// publish sends new orders and the status to all nodes. A lost update costs only time: an order is
// repeated until its log has moved, and nodes also find out by themselves which logs have left.
func (l *leader) publish() {
	l.mu.Lock()
	orders, left, peers := l.orders, l.left, l.peers
	changed := l.changed
	quiet := len(orders) == 0 && time.Since(l.sentAt) < idleTick/2
	if !quiet {
		l.orders, l.left = nil, map[protocol.NodeID][]protocol.LogID{}
		l.changed = map[protocol.NodeID][]Change{}
	}
	l.mu.Unlock()
	if quiet {
		return
	}
	s := l.status()
	l.report(&s, peers)
	text := fmt.Sprint(s)
	if len(orders)+len(left)+len(changed) == 0 && text == l.sent && time.Since(l.sentAt) < l.cfg.term()/3 {
		return
	}
	l.sent, l.sentAt = text, time.Now()
	for _, p := range peers {
		u := &update{Status: s, Orders: orders, Left: left[p.ID], Changed: changed[p.ID]}
		if p.ID == l.self.Holder {
			l.receive(u)
		} else if p.Answers {
			l.work.Go(func() {
				ctx, cancel := context.WithTimeout(l.ctx, callTimeout)
				defer cancel()
				_ = l.host.Call(ctx, p.HTTP, updatePath, u, nil)
			})
		}
	}
}

func (h *Healer) receive(u *update) {
	if h.board.post(u); len(u.Left) > 0 {
		h.host.ReviewLogs(u.Left...)
	}
	for _, c := range u.Changed {
		h.host.LogChanged(c)
	}
}

// report records an event for each node that has become empty.
func (l *leader) report(s *Status, peers []Peer) {
	was := l.reported
	l.reported = map[protocol.NodeID]bool{}
	for _, e := range s.Emptying {
		l.reported[e.Node] = !e.Done && (e.Logs > 0 || was[e.Node])
	}
	for _, p := range peers {
		i := slices.IndexFunc(s.Emptying, func(e Emptying) bool { return e.Node == p.ID })
		if i < 0 || !s.Emptying[i].Done {
			continue
		}
		if kind := events.Replacement; was[p.ID] {
			if p.State == meta.Draining && !p.Failed {
				kind = events.Drain
			}
			l.host.Record(events.Event{Kind: kind, Node: string(p.ID), Reason: "all logs have moved"})
		}
		if p.Successor == p.ID { // the logs have adopted the new disk, and the next one must wait again
			ctx, cancel := context.WithTimeout(l.ctx, storeTimeout)
			_ = l.change(ctx, p.ID, func(r *meta.NodeRecord) { r.Successor = "" }) // or at the next tick
			cancel()
		}
	}
}

// change updates a node's record and the leader's view of it.
func (l *leader) change(ctx context.Context, id protocol.NodeID, update func(*meta.NodeRecord)) error {
	_, err := l.catalog.UpdateNode(ctx, id, func(r *meta.NodeRecord) error {
		if r.State == meta.Retired {
			return refuse("node %s is retired", id)
		}
		update(r)
		return nil
	})
	if err != nil {
		return err
	}
	defer l.nudge()
	return l.refresh(ctx)
}

func (l *leader) refresh(ctx context.Context) error {
	err := l.host.Refresh(ctx)
	l.look()
	return err
}
