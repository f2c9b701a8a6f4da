// Package witness lets nodes tell each other that a disk has been rolled back.
//
// A node's registration exposes a copy of its directory that predates the last renewal (ID4). After
// a crash, a younger copy would pass for whole, and report acknowledged records as absent. So each
// heartbeat says how far the node's stores are synced, and its peers remember that. A node that
// starts with less has lost data of unknown extent (ID6).
//
// The memory is not durable, and nobody waits for it. It narrows the gap to the time since the last
// heartbeat, and cannot close it.
package witness

import (
	"cmp"
	"slices"
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Position is a place in the store of a shard.
type Position struct {
	// Loss names the store's latest loss of unknown extent. Only positions with the same one
	// compare, because such a loss has put all logs in doubt, and the store goes on from an earlier
	// place. The loss of particular records settles nothing about the others, so it does not count
	// here.
	Loss    uint32 `json:"loss,omitempty"`
	Segment uint32 `json:"segment"`
	Offset  int64  `json:"offset"`
}

func (p Position) precedes(q Position) bool {
	return p.Loss == q.Loss && cmp.Or(cmp.Compare(p.Segment, q.Segment), cmp.Compare(p.Offset, q.Offset)) < 0
}

// Claim says how far the stores of a process were synced. What is only in memory does not count,
// because a power failure may take that from the true directory too.
type Claim struct {
	Process uint64     `json:"process,string"`
	Shards  []Position `json:"shards"`
}

// Memory holds what a node has heard from its peers. The zero value is ready for concurrent use.
type Memory struct {
	mu    sync.Mutex
	nodes map[protocol.NodeID]heard
}

type heard struct {
	incarnation protocol.Incarnation
	// A new process may answer a heartbeat before it has asked about the one before it.
	latest, earlier Claim
}

// Note remembers a claim. The caller must not change it afterwards.
func (m *Memory) Note(node protocol.NodeID, incarnation protocol.Incarnation, c Claim) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.nodes[node]
	if h.incarnation != incarnation {
		h = heard{incarnation: incarnation}
	}
	if h.latest.Process != c.Process {
		h.earlier = h.latest
	}
	h.latest = c

	if m.nodes == nil {
		m.nodes = map[protocol.NodeID]heard{}
	}
	m.nodes[node] = h
}

// Of returns the last claims of an incarnation's last two processes.
func (m *Memory) Of(incarnation protocol.Incarnation) (claims []Claim) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, h := range m.nodes {
		if h.incarnation == incarnation {
			claims = append(claims, h.earlier, h.latest)
		}
	}
	return slices.DeleteFunc(claims, func(c Claim) bool { return len(c.Shards) == 0 })
}

// PeerClaims collects what the peers say about a node's earlier processes. It is safe for
// concurrent use.
type PeerClaims struct {
	process uint64
	news    chan struct{}

	mu      sync.Mutex
	answers map[protocol.NodeID][]Claim
}

// NewPeerClaims returns an empty collection for the given process.
func NewPeerClaims(process uint64) *PeerClaims {
	return &PeerClaims{process: process, news: make(chan struct{}, 1), answers: map[protocol.NodeID][]Claim{}}
}

// Awaits reports whether a peer has not answered yet.
func (p *PeerClaims) Awaits(peer protocol.NodeID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, hasAnswered := p.answers[peer]
	return !hasAnswered
}

// Add takes a peer's answer, which may be empty.
func (p *PeerClaims) Add(peer protocol.NodeID, claims []Claim) {
	isOwn := func(c Claim) bool { return c.Process == p.process }
	p.mu.Lock()
	p.answers[peer] = append(p.answers[peer], slices.DeleteFunc(claims, isOwn)...)
	p.mu.Unlock()

	select {
	case p.news <- struct{}{}:
	default:
	}
}

// News delivers a value after there have been new answers.
func (p *PeerClaims) News() <-chan struct{} { return p.news }

// Against returns a peer that has heard of more than a shard's store had when it was opened.
func (p *PeerClaims) Against(shard int, recovered Position) (peer protocol.NodeID, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for peer, claims := range p.answers {
		for _, c := range claims {
			if shard < len(c.Shards) && recovered.precedes(c.Shards[shard]) {
				return peer, true
			}
		}
	}
	return "", false
}
