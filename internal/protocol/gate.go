package protocol

import "reflect"

// RecordState indicates whether a log exists according to its metadata record.
type RecordState uint8

const (
	// RecordAbsent means that the object store has no metadata for the log's ID.
	RecordAbsent RecordState = iota
	RecordLive
	RecordDeleted
)

// OnRecord is a log's metadata, as a node has read it from its own object store. Epoch and Nonce
// identify the last open that acquired the log. The field New means that no epoch was ever
// installed, so the log has never been written.
type OnRecord struct {
	State  RecordState
	Epoch  Epoch
	Nonce  Nonce
	New    bool
	Reopen bool   // the previous writer itself has acquired Epoch; no decision depends on this
	Name   string // of a live log
	Opener string // describes the client that has acquired Epoch; no decision depends on this

	// Installed is the last entry of the history. No epoch between it and Epoch can ever follow.
	Installed HistoryEntry
}

// Lookup is a Gate's request that its driver read a log's metadata. Name is the log name to try
// first; it may be empty or wrong. Want is the metadata that would let the gate admit the first
// waiting request.
type Lookup struct {
	Log  LogID
	Name string
	Want OnRecord
}

// Kept holds a request and its sender while the request waits for a lookup.
type Kept[P comparable] struct {
	From  P
	Msg   Request
	claim claim
}

// claim is a request's assertion about its log's metadata.
type claim struct {
	kind  claimKind
	epoch Epoch
	nonce Nonce
	name  string // the log name to try first in the lookup
}

type claimKind uint8

const (
	// claimNone needs no lookup. It is also used for requests that the shard would refuse anyway or
	// that only repeat the current promise.
	claimNone claimKind = iota
	// claimOpen asserts that the open with this epoch and nonce acquired the log.
	claimOpen
	// claimActivation is the same assertion, made by an Activate.
	claimActivation
	// claimDeletion asserts that the log was deleted.
	claimDeletion
	// claimAfterOpen asserts nothing, but the request must not overtake a waiting Open of its
	// epoch.
	claimAfterOpen
)

// Gate checks requests against the log's metadata before they reach a Shard. A request may raise a
// promise only if the node's own object store shows the request's epoch and nonce. A request may
// delete a log only if that store shows the deletion. An epoch number alone proves nothing: a
// client that uses a copy of the bucket can acquire the same epoch numbers there and then contact
// the same nodes.
//
// A request that needs a lookup waits in the gate, as does any recovery read that follows it. To
// the protocol, a waiting request looks like a delayed message, and a refused request looks like a
// lost one. The protocol tolerates both, so the Gate does not weaken any guarantee. A fact that was
// once on record stays true, so a lookup may admit a request even if the lookup is old. But to
// refuse a request as "not on record", the lookup must have begun after the request arrived.
//
// The driver calls Hold for each request, starts the reads that Lookups returns, and passes each
// result to Found. P is the driver's type for identifying a sender. A Gate must be used on the same
// goroutine as its Shard.
type Gate[P comparable] struct {
	waits   map[LogID]*wait[P]
	kept    int
	lookups []Lookup
	rules   Rules
}

type wait[P comparable] struct {
	kept  []Kept[P]
	asked int // kept[:asked] had arrived when the current read began
	name  string
}

// Limits on the number of requests waiting in a Gate, in total and per log.
const (
	maxKept    = 4096
	maxKeptLog = 64
)

// NewGate returns an empty gate.
func NewGate[P comparable](rules Rules) *Gate[P] {
	return &Gate[P]{waits: make(map[LogID]*wait[P]), rules: rules}
}

// Held is the result of Gate.Hold.
type Held uint8

const (
	// HeldNot means that the request need not wait. Pass it to the shard.
	HeldNot Held = iota
	// HeldHere means that the request waits in the gate until Found releases it.
	HeldHere
	// HeldFull means that too many requests are waiting. Refuse this one with StatusOverloaded.
	HeldFull
)

// Hold makes m wait in the gate if the shard must not process it yet. In that case, the gate owns
// m.
func (g *Gate[P]) Hold(s *Shard, from P, m Request) Held {
	c := m.claim(s)
	if c.kind == claimNone {
		return HeldNot
	}
	log := m.LogID()
	if c.kind == claimAfterOpen {
		if w := g.waits[log]; w == nil || !w.awaits(c.epoch) {
			return HeldNot
		}
	} else if Mutated(g.rules.PromiseByNumber) {
		return HeldNot
	}
	w := g.waits[log]
	if w == nil {
		w = &wait[P]{}
	}
	for i := range w.kept {
		if w.kept[i].From == from && reflect.DeepEqual(w.kept[i].Msg, m) {
			return HeldHere // a retransmission; one reply serves both
		}
	}
	if g.kept == maxKept || len(w.kept) == maxKeptLog {
		return HeldFull
	}
	name := c.name
	if name == "" {
		name = s.nameOf(log)
	}
	w.kept = append(w.kept, Kept[P]{from, m, c})
	g.kept++
	if w.name == "" {
		w.name = name
	}
	if len(w.kept) == 1 {
		g.waits[log] = w
		g.startLookup(log, w)
	}
	return HeldHere
}

// startLookup queues one lookup for all requests that are currently waiting for the log.
func (g *Gate[P]) startLookup(log LogID, w *wait[P]) {
	w.asked = len(w.kept)
	l := Lookup{Log: log, Name: w.name}
	if c := &w.kept[0].claim; c.kind == claimOpen || c.kind == claimActivation {
		l.Want = OnRecord{State: RecordLive, Epoch: c.epoch, Nonce: c.nonce}
	}
	g.lookups = append(g.lookups, l)
}

// Lookups removes the pending metadata reads from the gate's queue and appends them to dst. The
// driver must start them now and answer each with exactly one call of Found, even if the read
// fails.
func (g *Gate[P]) Lookups(dst []Lookup) []Lookup {
	dst = append(dst, g.lookups...)
	g.lookups = g.lookups[:0]
	return dst
}

// Waiting returns the number of waiting requests.
func (g *Gate[P]) Waiting() int { return g.kept }

// Holds reports whether a request for the log is waiting.
func (g *Gate[P]) Holds(log LogID) bool { return g.waits[log] != nil }

// Verdict is the gate's decision on a request that has waited. With StatusOK, the driver passes the
// request to the shard. With any other status, the driver calls Shard.Refuse, and the refusal
// reports the verdict's Epoch as the promised epoch.
type Verdict struct {
	Status Status
	Epoch  Epoch
}

// Found completes a lookup with the result r. Set "failed" if the store could not be read. Found
// calls visit, in order of arrival, for each request that no longer has to wait.
func (g *Gate[P]) Found(log LogID, r OnRecord, failed bool, visit func(Kept[P], Verdict)) {
	w := g.waits[log]
	if w == nil {
		return
	}
	rest := &wait[P]{name: w.name}
	// Remember the last visited Open and its verdict. The same verdict applies to the recovery read
	// that follows the Open.
	var opened Epoch
	var outcome Verdict
	for i, k := range w.kept {
		v := checkClaim(&r, &k.claim)
		if failed {
			v = Verdict{Status: StatusUnavailable}
		}
		stay := i >= w.asked && (failed || v.Status == StatusNotOnRecord)
		switch k.claim.kind {
		case claimOpen:
			if !stay {
				opened, outcome = k.claim.epoch, v
			}
		case claimAfterOpen:
			stay = rest.awaits(k.claim.epoch)
			if v = (Verdict{}); k.claim.epoch == opened {
				v = outcome
			}
		}
		if stay {
			rest.kept = append(rest.kept, k)
			continue
		}
		g.kept--
		visit(k, v)
	}
	if len(rest.kept) == 0 {
		delete(g.waits, log)
		return
	}
	g.waits[log] = rest
	g.startLookup(log, rest)
}

// Drain removes and returns all waiting requests. A driver calls it when shutting down.
func (g *Gate[P]) Drain() (all []Kept[P]) {
	for _, w := range g.waits {
		all = append(all, w.kept...)
	}
	clear(g.waits)
	g.kept, g.lookups = 0, nil
	return all
}

// awaits reports whether an Open of epoch e is waiting. A recovery read of that epoch must not
// overtake the Open.
func (w *wait[P]) awaits(e Epoch) bool {
	for i := range w.kept {
		if c := &w.kept[i].claim; c.kind == claimOpen && c.epoch == e {
			return true
		}
	}
	return false
}

// checkClaim compares a claim with the log's metadata.
func checkClaim(r *OnRecord, c *claim) Verdict {
	if c.kind == claimDeletion {
		if r.State != RecordDeleted {
			return Verdict{Status: StatusNotOnRecord}
		}
		return Verdict{}
	}
	switch {
	case r.State == RecordDeleted:
		return Verdict{Status: StatusDeleted}
	case r.State == RecordLive && r.Epoch == c.epoch && r.Nonce == c.nonce:
		return Verdict{}
	case r.State == RecordLive && r.Epoch > c.epoch:
		// The metadata no longer shows whether this open was genuine, but the open is fenced either
		// way.
		return Verdict{StatusFenced, r.Epoch}
	}
	return Verdict{Status: StatusNotOnRecord}
}

// mayRaise reports whether a request with this epoch and nonce would change the promise.
func (l *nodeLog) mayRaise(e Epoch, n Nonce) bool {
	return l == nil || !l.deleted && (e > l.promised || e == l.promised && n != l.nonce)
}

func (s *Shard) nameOf(log LogID) string {
	if l := s.logs[log]; l != nil {
		return l.settings.Name
	}
	return ""
}

// Refuse queues the reply to a request that the gate rejected. It does not change the shard's
// state.
func (s *Shard) Refuse(from Peer, m Request, v Verdict, out *Out) {
	switch r := m.Refusal(v.Status, v.Epoch, s.incarnation).(type) {
	case *Ack:
		out.Acks = append(out.Acks, AckOut{from, *r})
	default:
		out.Replies = append(out.Replies, ReplyOut{To: from, Msg: r, Log: m.LogID()})
	}
}
