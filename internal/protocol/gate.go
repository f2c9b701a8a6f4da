package protocol

import "reflect"

// RecordState says whether a log exists, according to its record.
type RecordState uint8

const (
	// RecordAbsent: this object store has no record of a log with that id.
	RecordAbsent RecordState = iota
	RecordLive
	RecordDeleted
)

// OnRecord is what a node has read about a log in its own object store. Epoch and Nonce are those
// of the last open that acquired the log. New says that no epoch was ever installed, so that nobody
// has written to the log yet.
type OnRecord struct {
	State RecordState
	Epoch Epoch
	Nonce Nonce
	New   bool
}

// Lookup asks the driver of a Gate to read the record of a log. Name is where to look first; it may
// be empty or wrong. Want is what the first waiting request claims to be on record.
type Lookup struct {
	Log  LogID
	Name string
	Want OnRecord
}

// Kept is a request that waits for a lookup, and its sender.
type Kept[P comparable] struct {
	From  P
	Msg   Request
	claim claim
}

// claim is what a request says is on record about its log.
type claim struct {
	kind  claimKind
	epoch Epoch
	nonce Nonce
	name  string // of the log; the record is looked for there first
}

type claimKind uint8

const (
	// claimNone: nothing. Also for a request that the shard would refuse anyway, or that only
	// confirms the promise.
	claimNone claimKind = iota
	// claimOpen: the open with this epoch and nonce acquired the log.
	claimOpen
	// claimActivation: likewise, by the open that now activates its epoch.
	claimActivation
	// claimDeletion: the log was deleted.
	claimDeletion
	// claimBehindOpen: nothing by itself, but the request waits while an Open of its epoch does.
	claimBehindOpen
)

// Gate stands in front of a Shard. It lets a request raise a promise or delete a log only after the
// node has read, in its own object store, that the deletion or the open with this epoch and nonce
// is on record. An epoch number alone proves nothing: a client that opens the log in a copy of the
// bucket wins the same numbers there, and reaches the same nodes.
//
// A request that needs a lookup waits in the gate, and the recovery read that follows it waits too.
// To the Shard, such a request looks like a message that was delayed; to its sender, a refusal is a
// lost request with a reason. So everything that holds for a network that delays and loses messages
// also holds with a Gate in front. What was once on record remains true, so an old answer may let a
// request pass. An answer may refuse only requests that had arrived before the read began.
//
// The driver calls Hold for each request, starts the reads that Lookups returns, and passes each
// answer to Found. P is the type by which it identifies a sender. A Gate belongs to the same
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

// Bounds of the requests that wait in a Gate, in all and per log.
const (
	maxKept    = 4096
	maxKeptLog = 64
)

// NewGate returns a gate in which nothing waits.
func NewGate[P comparable](rules Rules) *Gate[P] {
	return &Gate[P]{waits: make(map[LogID]*wait[P]), rules: rules}
}

// Held says what a Gate did with a request.
type Held uint8

const (
	// HeldNot: the request need not wait. Pass it to the shard.
	HeldNot Held = iota
	// HeldHere: the request waits. Found will pass it on.
	HeldHere
	// HeldFull: too many requests wait. Refuse this one with StatusOverloaded.
	HeldFull
)

// Hold keeps m if the shard must not process it yet. The gate then owns m.
func (g *Gate[P]) Hold(s *Shard, from P, m Request) Held {
	c := m.claim(s)
	if c.kind == claimNone {
		return HeldNot
	}
	log := m.LogID()
	if c.kind == claimBehindOpen {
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
			return HeldHere // a retransmission: one answer serves both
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
		g.look(log, w)
	}
	return HeldHere
}

// look starts a read for all requests that wait for a log now.
func (g *Gate[P]) look(log LogID, w *wait[P]) {
	w.asked = len(w.kept)
	l := Lookup{Log: log, Name: w.name}
	if c := &w.kept[0].claim; c.kind == claimOpen || c.kind == claimActivation {
		l.Want = OnRecord{State: RecordLive, Epoch: c.epoch, Nonce: c.nonce}
	}
	g.lookups = append(g.lookups, l)
}

// Lookups appends to dst the reads that the driver must start now, and clears the list. The driver
// must answer each with exactly one call of Found, even if the read fails.
func (g *Gate[P]) Lookups(dst []Lookup) []Lookup {
	dst = append(dst, g.lookups...)
	g.lookups = g.lookups[:0]
	return dst
}

// Waiting returns the number of waiting requests.
func (g *Gate[P]) Waiting() int { return g.kept }

// Holds reports whether a request of the log is waiting.
func (g *Gate[P]) Holds(log LogID) bool { return g.waits[log] != nil }

// Verdict says what to do with a request that has waited. With StatusOK, the driver passes it to
// the shard now. Any other status is a refusal, to be sent with Shard.Refuse; Epoch is the promise
// that it names.
type Verdict struct {
	Status Status
	Epoch  Epoch
}

// Found ends a read. r is the result; failed means that the store could not be read. Found calls
// visit, in the order of arrival, for each request that no longer has to wait.
func (g *Gate[P]) Found(log LogID, r OnRecord, failed bool, visit func(Kept[P], Verdict)) {
	w := g.waits[log]
	if w == nil {
		return
	}
	rest := &wait[P]{name: w.name}
	// The last visited Open and its verdict, which also applies to the recovery read behind it.
	var opened Epoch
	var outcome Verdict
	for i, k := range w.kept {
		v := judge(&r, &k.claim)
		if failed {
			v = Verdict{Status: StatusUnavailable}
		}
		stay := i >= w.asked && (failed || v.Status == StatusNotOnRecord)
		switch k.claim.kind {
		case claimOpen:
			if !stay {
				opened, outcome = k.claim.epoch, v
			}
		case claimBehindOpen:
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
	g.look(log, rest)
}

// Drain removes and returns all waiting requests, for a driver that stops.
func (g *Gate[P]) Drain() (all []Kept[P]) {
	for _, w := range g.waits {
		all = append(all, w.kept...)
	}
	clear(g.waits)
	g.kept, g.lookups = 0, nil
	return all
}

// awaits reports whether an Open of epoch e is waiting. A recovery read at that epoch must wait
// behind it.
func (w *wait[P]) awaits(e Epoch) bool {
	for i := range w.kept {
		if c := &w.kept[i].claim; c.kind == claimOpen && c.epoch == e {
			return true
		}
	}
	return false
}

// judge compares a claim with the log's record.
func judge(r *OnRecord, c *claim) Verdict {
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
		// Nobody can tell any more whether this open was ever on record. It does not matter: it has
		// lost either way.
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

// Refuse answers a request that the gate did not let pass. It does not change the shard's state.
func (s *Shard) Refuse(from Peer, m Request, v Verdict, out *Out) {
	switch r := m.Refusal(v.Status, v.Epoch, s.inc).(type) {
	case *Ack:
		out.Acks = append(out.Acks, AckOut{from, *r})
	default:
		out.Replies = append(out.Replies, ReplyOut{To: from, Msg: r, Log: m.LogID()})
	}
}
