package node

import (
	"crypto/rand"
	"errors"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A session ties sealed packets to the caller of one TLS connection. It accepts datagrams only from
// that connection's host. The TCP handshake has shown that the caller receives at that address, so
// no reply can be directed at a third party.

const (
	// maxSessions bounds a node's sessions. It is a power of two. A client needs one session, and
	// briefly two while it renews its session.
	maxSessions = 1 << 14
	// replacedLife is how long a session stays valid after it has been replaced, so that packets in
	// flight are still accepted.
	replacedLife = 10 * time.Second
	// sessionMemory is the memory of a session for each shard that it uses, in bytes.
	sessionMemory = 8 << 10
)

type session struct {
	caller
	id   uint32
	host ring.Addr // with port 0
	// asked is where the client reaches this node, for replies to forwarded messages.
	asked ring.Addr

	// The table's lock guards these fields.
	expires time.Duration
	checked *proof
}

// holder is the unit by which sessions are shared fairly: a tenant, or a subject without a tenant.
func holder(id *auth.Identity) string {
	if id.Tenant != "" {
		return id.Tenant
	}
	return "/" + id.Subject
}

// sessionTable finds a session by the low bits of its id, without a lock. The other bits are random
// too, so a stranger must guess them.
type sessionTable struct {
	slots *[maxSessions]atomic.Pointer[session] // nil without credentials

	mu       sync.Mutex
	byHolder map[string]map[*session]struct{}
	total    atomic.Int32
}

func (t *sessionTable) init() {
	t.slots, t.byHolder = new([maxSessions]atomic.Pointer[session]), map[string]map[*session]struct{}{}
}

func (t *sessionTable) count() int { return int(t.total.Load()) }

func (t *sessionTable) get(id uint32) *session {
	if s := t.slots[id%maxSessions].Load(); s != nil && s.id == id {
		return s
	}
	return nil
}

// add gives s an id, calls derive to make its keys, and publishes it. If the table is full, the
// holder with the most sessions loses its oldest one. The client of that session continues over
// HTTP and gets a new session.
func (t *sessionTable) add(s *session, derive func() error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.count() == maxSessions {
		var most map[*session]struct{}
		for _, held := range t.byHolder {
			if len(held) > len(most) {
				most = held
			}
		}
		var oldest *session
		for o := range most {
			if oldest == nil || o.expires < oldest.expires {
				oldest = o
			}
		}
		t.remove(oldest)
	}
	s.id = uint32(random64())
	for t.slots[s.id%maxSessions].Load() != nil {
		s.id++
	}
	if err := derive(); err != nil {
		return err
	}
	h := holder(s.identity)
	if t.byHolder[h] == nil {
		t.byHolder[h] = map[*session]struct{}{}
	}
	t.byHolder[h][s] = struct{}{}
	t.total.Add(1)
	t.slots[s.id%maxSessions].Store(s)
	return nil
}

// remove ends a session if it still exists. The caller holds mu.
func (t *sessionTable) remove(s *session) {
	if t.slots[s.id%maxSessions].CompareAndSwap(s, nil) {
		h := holder(s.identity)
		if delete(t.byHolder[h], s); len(t.byHolder[h]) == 0 {
			delete(t.byHolder, h)
		}
		t.total.Add(-1)
	}
}

// has reports whether the identity's subject has a session, perhaps with an older credential.
func (t *sessionTable) has(id *auth.Identity) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for s := range t.byHolder[holder(id)] {
		if s.identity.Subject == id.Subject {
			return true
		}
	}
	return false
}

// named returns the session in a request's header, if it exists and belongs to the same client.
func (t *sessionTable) named(r *http.Request, by *caller) *session {
	id, err := strconv.ParseUint(r.Header.Get(wire.SessionHeader), 16, 32)
	if s := t.get(uint32(id)); err == nil && s != nil && s.client == by.client {
		return s
	}
	return nil
}

// sweepSessions ends the sessions that have expired, were revoked, or are no longer trusted.
func (n *Node) sweepSessions() {
	t, policy := &n.security.sessions, n.security.policy.Load()
	for i := range t.slots {
		s := t.slots[i].Load()
		if s == nil {
			continue
		}
		t.mu.Lock()
		p, expires := s.checked, s.expires
		t.mu.Unlock()
		p, err := n.verify(p) // slow only after the files have changed
		if err == nil && p.identity.Grant != s.identity.Grant {
			err = errors.New("the issuer's rules have changed")
		}
		if err == nil {
			err = policy.Admits(p.identity, time.Now())
		}
		t.mu.Lock()
		if s.checked = p; err != nil || n.clock() >= expires {
			t.remove(s)
		}
		t.mu.Unlock()
	}
}

func (n *Node) serveSession(w http.ResponseWriter, r *http.Request) {
	by := callerOf(r)
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if by == nil || err != nil {
		n.deny(w, r, auth.Refuse(auth.NoCredentials, "a session needs TLS and credentials"))
		return
	}
	reply := wire.Session{
		Incarnation: n.dir.Inc, Nonce: []byte(rand.Text()),
		Life: min(n.cfg.SessionLife, time.Until(by.identity.Expires)),
	}
	for _, t := range n.threads {
		reply.Ports = append(reply.Ports, t.published)
	}
	table := &n.security.sessions
	s := &session{caller: *by, host: ring.AddrFrom(from).Host(), expires: n.clock() + reply.Life, checked: by.proof}
	s.asked = askedBy(r)
	if err := table.add(s, func() (err error) {
		s.channels, err = seal.Export(r.TLS, reply.KeyContext(n.cluster), seal.Node, s.id, len(n.threads))
		return err
	}); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if old := table.named(r, by); old != nil {
		table.mu.Lock()
		old.expires = min(old.expires, n.clock()+replacedLife)
		table.mu.Unlock()
	}
	reply.ID = s.id
	respond.JSON(w, reply)
}

// unseal authenticates a packet and returns its plain form and its sender. The sender is nil for an
// anonymous packet that the node accepts. A dropped packet is only counted, and gets no reply.
func (t *thread) unseal(now protocol.Time, p *ring.Packet) (packet []byte, by *caller, ok bool) {
	s := t.node.security
	if s.files == nil {
		return p.Data, nil, true
	}
	id, _, sealed := seal.Peek(p.Data)
	if !sealed && s.mode == AuthTransitional {
		t.counters.anonymous.Add(1)
		return p.Data, nil, true
	}
	drop, stream := seal.Unsealed, p.From.IsStream()
	if sealed {
		switch from := s.sessions.get(id); {
		case from == nil:
			drop = seal.UnknownSession
		case !stream && p.From.Host() != from.host:
			drop = seal.WrongAddress
		default:
			if packet, drop = from.channels[t.index].Open(p.Data, stream, time.Duration(now)); drop == seal.OK {
				return packet, &from.caller, true
			}
		}
	}
	t.counters.dropped[drop].Add(1)
	if stream && drop != seal.Replayed {
		t.socket.Detach(p.From) // a revoked client must not keep its stream
	}
	return nil, nil, false
}
