package explore

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lab/sim/simkit"
)

// Options sets the bounds of the world that Run explores. Network faults are unbounded: a message
// may be delivered at any later time, any number of times, or never.
type Options struct {
	Nodes, Qw int
	Writers   int // number of opens, which may overlap; a writer continues until it is fenced
	Records   int // number of appends, over all writers
	Crashes   int // number of node restarts that keep the disk
	Wipes     int // number of wiped disks, within the failure model
	Damages   int // damaged records, 0 or 1; counts as a lost disk and excludes a wipe
	Reopens   int // how many of the opens may be reopens by a live writer
	Maintains int // how many of the opens may be maintenance (P16)
	Flights   int // sends in flight before a writer holds records back; 0 means no limit
	Rules     protocol.Rules
	// Opened makes the search start with a log that the first writer has opened and every node has
	// activated. The search then does not explore faults during the first open, so the same effort
	// covers one additional open.
	Opened bool
	// Tails makes each opener read the tail along with its Open request, as the real client does.
	// This adds many states.
	Tails bool
	// Forwarder puts the clients and the first node into one zone, and the other nodes into a
	// second zone. One of those then forwards messages to the rest. Node names influence which one,
	// so this option implies NoSymmetry.
	Forwarder bool
	// NoSymmetry makes the search treat states as distinct even if they differ only in the names of
	// nodes.
	NoSymmetry bool
	// classes, if not nil, collects the states that are distinct when node names are ignored. It is
	// used to test the symmetry reduction.
	classes *fingerprintSet
	// MaxStates stops the search early after this many states. 0 means no limit.
	MaxStates int
	// Progress, if not nil, is called periodically.
	Progress func(states, frontier, depth int)
}

// Check returns an error if the options are out of range.
func (o *Options) Check() error {
	switch {
	case o.Nodes < 1 || o.Nodes > 5 || o.Qw < 1 || o.Qw > o.Nodes:
		return fmt.Errorf("%d nodes with write quorum %d: 1 to 5 nodes, and a quorum of them", o.Nodes, o.Qw)
	case o.Writers < 1 || o.Writers > 6:
		return fmt.Errorf("%d opens: 1 to 6", o.Writers)
	case o.Records < 0 || o.Records > 6:
		return fmt.Errorf("%d records: 0 to 6", o.Records)
	case o.Damages < 0 || o.Damages > 1:
		return fmt.Errorf("%d damaged records: 0 or 1", o.Damages)
	case o.Maintains < 0 || o.Maintains > o.Writers:
		return fmt.Errorf("%d opens for maintenance: 0 to the number of opens", o.Maintains)
	case o.Flights < 0 || o.Flights > maxFlights:
		return fmt.Errorf("%d flights: 0 to %d", o.Flights, maxFlights)
	case min(o.Crashes, o.Wipes, o.Reopens, o.MaxStates) < 0 || max(o.Crashes, o.Wipes, o.Reopens) > 15:
		return fmt.Errorf("%d crashes, %d wipes, %d re-opens: 0 to 15", o.Crashes, o.Wipes, o.Reopens)
	}
	return nil
}

// zone returns the zone of node i. The clients are in the zone of node 0.
func (o *Options) zone(i int) string {
	switch {
	case !o.Forwarder:
		return ""
	case i == 0:
		return "near"
	}
	return "far"
}

// Result is the outcome of an exploration.
type Result struct {
	States    int           `json:"states"`  // distinct states, ignoring node names
	Steps     int           `json:"steps"`   // transitions examined
	Depth     int           `json:"depth"`   // steps to the deepest state
	Parts     int           `json:"parts"`   // distinct states of individual parts
	Messages  int           `json:"letters"` // distinct messages
	Opens     int           `json:"opens"`   // transitions that completed an open
	Commits   int           `json:"commits"`
	Takeovers int           `json:"takeovers"`
	Exhausted bool          `json:"exhausted"`
	Rule      string        `json:"rule,omitempty"` // the violated rule
	Message   string        `json:"message,omitempty"`
	Trace     []string      `json:"trace,omitempty"` // a shortest path to the violation
	Elapsed   time.Duration `json:"elapsed_ns"`
	CPU       time.Duration `json:"cpu_ns"`
}

const (
	logID      protocol.LogID = 7
	maxLSN     protocol.LSN   = 6
	maxFlights                = 7 // more than there are records
	maxFetches                = 6 // limit on one open's recovery reads, so that retries end
)

// record is the log's metadata record (P1, P7).
type record struct {
	epoch     protocol.Epoch
	user      protocol.Epoch // the last epoch that was not maintenance (P16)
	maintains int            // opens for maintenance so far
	owner     int
	ensemble  protocol.Ensemble
	history   protocol.History
	prints    []fingerprint
}

// state is one state of the whole world.
type state struct {
	nodes                                            []int32 // part states
	clients                                          []int32
	record                                           int32
	inFlight                                         []uint32 // sent messages that can still have an effect, ascending
	opens, appends, crashes, wipes, reopens, damages uint8
	// These fields hold the clients' observations: the content seen at each LSN, the epoch in which
	// each content value was appended, and, for each completed open, its tail plus 1.
	observed   [maxLSN + 1]byte
	appendedIn [8]uint8
	tails      [8]uint8
}

type explorer struct {
	options   Options
	renamings []renaming
	buf       []byte

	parts     []partState
	partOf    map[fingerprint]int32
	messages  []message
	messageOf map[fingerprint]uint32
	effects   map[uint64]*effect
	starts    []start
	startOf   map[fingerprint]uint32
	records   []record
	recordOf  map[fingerprint]int32

	seen    fingerprintSet
	parents []uint32
	actions []action
	result  *Result
}

// action is a step of the world.
type action struct {
	kind actionKind
	part uint8
	arg  uint32
}

type actionKind uint8

const (
	actToken actionKind = iota
	actReopen
	actMaintain
	actDeliver
	actInstall
	actAppend
	actTick
	actCrash
	actWipe
	actDamage
)

// Run visits every reachable state of a small world in breadth-first order, and checks S1 to S6 in
// each. It stops at the first violation and returns a shortest path to it.
func Run(o Options) *Result {
	o.NoSymmetry = o.NoSymmetry || o.Forwarder
	begun, cpu := time.Now(), simkit.CPUTime()
	x := &explorer{
		options:   o,
		renamings: renamings(o.Nodes, !o.NoSymmetry || o.classes != nil),
		partOf:    map[fingerprint]int32{},
		messageOf: map[fingerprint]uint32{},
		effects:   map[uint64]*effect{},
		startOf:   map[fingerprint]uint32{},
		recordOf:  map[fingerprint]int32{},
		result:    &Result{},
	}
	x.run()
	f := x.result
	f.States, f.Parts, f.Messages = len(x.parents), len(x.parts)+len(x.records), len(x.messages)
	f.Elapsed, f.CPU = time.Since(begun), simkit.CPUTime()-cpu
	return f
}

// root adds the state of a new machine.
func (x *explorer) root(node bool, part int, inc protocol.Incarnation) int32 {
	l := partState{node: node, part: part, inc: inc, parent: -1}
	m := &machine{explorer: x, origin: &l, assigned: map[protocol.LSN]byte{}, recs: map[protocol.Ref][]byte{}}
	if node {
		m.shard = protocol.NewShard(inc, x.options.Rules)
	}
	return m.intern(-1, input{})
}

func (x *explorer) first() *state {
	s := &state{}
	var e protocol.Ensemble
	for i := range x.options.Nodes {
		s.nodes = append(s.nodes, x.root(true, i, incOf(i, 0)))
		e = append(e, protocol.Member{Node: protocol.NodeID(rune('a' + i)), Incarnation: incOf(i, 0),
			Zone: x.options.zone(i)})
	}
	for i := range x.options.Writers {
		s.clients = append(s.clients, x.root(false, i, 0))
	}
	s.record = x.internRecord(record{ensemble: e, owner: -1})
	if x.options.Opened {
		s = x.token(s, 0, e, actToken)
		for progress := true; progress; {
			progress = false
			if x.parts[s.clients[0]].install != nil {
				s, progress = x.installed(s, 0), true
			}
			for _, n := range s.inFlight {
				to, in := x.messages[n].to, input{inMessage, n}
				var t *state
				if to < x.options.Nodes {
					t = x.node(s, to, in)
				} else {
					t = x.client(s, to-x.options.Nodes, in)
				}
				if t != nil {
					s, progress = t, true
					break
				}
			}
		}
	}
	return s
}

func (x *explorer) internRecord(r record) int32 {
	for i, ren := range x.renamings {
		d := dumper{renaming: ren, buf: x.buf[:0]}
		d.word(3)
		d.word(uint64(r.epoch))
		d.word(uint64(r.user))
		d.word(uint64(r.maintains))
		d.word(uint64(r.owner))
		d.value(reflect.ValueOf(r.ensemble))
		d.value(reflect.ValueOf(r.history))
		x.buf = d.buf
		f := fingerprintOf(d.buf)
		if i == 0 {
			if id, ok := x.recordOf[f]; ok {
				return id
			}
			x.recordOf[f] = int32(len(x.records))
		}
		r.prints = append(r.prints, f)
	}
	x.records = append(x.records, r)
	return int32(len(x.records) - 1)
}

func (x *explorer) internStart(s start) uint32 {
	d := dumper{renaming: x.renamings[0], buf: x.buf[:0]}
	d.value(reflect.ValueOf(s))
	x.buf = d.buf
	f := fingerprintOf(d.buf)
	if id, ok := x.startOf[f]; ok {
		return id
	}
	id := uint32(len(x.starts))
	x.starts = append(x.starts, s)
	x.startOf[f] = id
	return id
}

// run is the breadth-first search. Only the current and the next level are kept as encoded states.
// For every other state it keeps a fingerprint, the parent and the action, which suffice for a
// trace.
func (x *explorer) run() {
	o := &x.options
	s := x.first()
	x.seen.add(x.fingerprint(s, false))
	if o.classes != nil {
		o.classes.add(x.fingerprint(s, true))
	}
	x.parents, x.actions = append(x.parents, 0), append(x.actions, action{})
	frontier, next := x.encode(nil, 0, s), []byte(nil)
	for depth := 0; len(frontier) > 0; depth++ {
		x.result.Depth = depth
		width, done := 0, 0
		for rest := frontier; len(rest) > 0; {
			var number uint32
			var from *state
			number, from, rest = x.decode(rest)
			done++
			more := x.successors(from, func(a action, to *state) bool {
				x.result.Steps++
				fresh := x.seen.add(x.fingerprint(to, false))
				if fresh && o.classes != nil {
					o.classes.add(x.fingerprint(to, true))
				}
				if x.result.Rule == "" && !fresh {
					return true
				}
				x.parents, x.actions = append(x.parents, number), append(x.actions, a)
				if x.result.Rule != "" {
					return false
				}
				next = x.encode(next, uint32(len(x.parents)-1), to)
				width++
				return o.MaxStates == 0 || len(x.parents) < o.MaxStates
			})
			if x.result.Rule != "" {
				x.trace(len(x.parents) - 1)
				return
			}
			if !more {
				return
			}
			if o.Progress != nil && done%(1<<16) == 0 {
				o.Progress(len(x.parents), width, depth)
			}
		}
		frontier, next = next, frontier[:0]
	}
	x.result.Exhausted = true
}

// successors calls visit for each step that the world can take.
func (x *explorer) successors(s *state, visit func(action, *state) bool) bool {
	o := &x.options
	for c, id := range s.clients {
		l := x.parts[id]
		for _, kind := range x.opensOf(s, c) {
			for _, target := range x.targets(s) {
				if t := x.token(s, c, target, kind); t != nil && !visit(action{kind, uint8(c), uint32(t.opens)}, t) {
					return false
				}
			}
		}
		if l.install != nil {
			if !visit(action{actInstall, uint8(c), 0}, x.installed(s, c)) {
				return false
			}
		}
		if l.writing && int(s.appends) < o.Records {
			t := x.client(s, c, input{inAppend, uint32('a' + s.appends)})
			if t != nil {
				t.appends++
				if !visit(action{actAppend, uint8(c), uint32('a' + s.appends)}, t) {
					return false
				}
			}
		}
		if l.opening && l.asked > 0 && l.asked < maxFetches {
			if t := x.client(s, c, input{inTick, 0}); t != nil && !visit(action{actTick, uint8(c), 0}, t) {
				return false
			}
		}
	}
	for _, n := range s.inFlight {
		var t *state
		if to := x.messages[n].to; to < o.Nodes {
			t = x.node(s, to, input{inMessage, n})
		} else {
			t = x.client(s, to-o.Nodes, input{inMessage, n})
		}
		if t != nil && !visit(action{actDeliver, 0, n}, t) {
			return false
		}
	}
	for i := range s.nodes {
		if int(s.crashes) < o.Crashes {
			if t := x.node(s, i, input{inRestart, 0}); t != nil {
				t.crashes++
				if !visit(action{actCrash, uint8(i), 0}, t) {
					return false
				}
			}
		}
		if int(s.damages) < o.Damages && s.wipes == 0 && x.mayWipe(s, i) {
			for _, r := range x.parts[s.nodes[i]].stored {
				if t := x.node(s, i, input{inDamage, argOf(r)}); t != nil {
					t.damages++
					if !visit(action{actDamage, uint8(i), argOf(r)}, t) {
						return false
					}
				}
			}
		}
		if int(s.wipes) < o.Wipes && s.damages == 0 && x.mayWipe(s, i) {
			if !visit(action{actWipe, uint8(i), 0}, x.wipe(s, i)) {
				return false
			}
		}
	}
	return true
}

// current returns e with each member's current incarnation.
func (x *explorer) current(s *state, e protocol.Ensemble) protocol.Ensemble {
	out := slices.Clone(e)
	for i := range out {
		out[i].Incarnation = x.parts[s.nodes[int(out[i].Node[0]-'a')]].inc
	}
	return out
}

func (x *explorer) targets(s *state) []protocol.Ensemble {
	recorded := x.records[s.record].ensemble
	out := []protocol.Ensemble{recorded}
	if now := x.current(s, recorded); !now.Equal(recorded) {
		out = append(out, now)
	}
	return out
}

// opensOf lists the kinds of open that a client may begin. After maintenance, every writer may try
// to reopen the log. Its state machine then decides whether it may go on.
func (x *explorer) opensOf(s *state, c int) []actionKind {
	o, l, r := &x.options, &x.parts[s.clients[c]], &x.records[s.record]
	fresh := l.epoch == 0 && (c == 0 || x.parts[s.clients[c-1]].epoch != 0) // by symmetry
	switch {
	case int(s.opens) >= o.Writers:
	case fresh && r.maintains < o.Maintains && len(r.history) > 0:
		return []actionKind{actToken, actMaintain}
	case fresh:
		return []actionKind{actToken}
	case l.writing && !l.opening && !l.maintenance && (r.owner == c || r.user < r.epoch) && int(s.reopens) < o.Reopens:
		return []actionKind{actReopen}
	}
	return nil
}

// token lets a client acquire the next epoch. It returns nil if a writer declines to reopen.
func (x *explorer) token(s *state, c int, target protocol.Ensemble, kind actionKind) *state {
	r := x.records[s.record]
	in := input{inStart, x.internStart(start{r.epoch + 1, r.user, kind == actMaintain, r.ensemble, r.history, target})}
	if kind == actReopen {
		in.kind = inReopen
	}
	t := x.client(s, c, in)
	if t == nil {
		return nil
	}
	t.opens++
	if kind == actReopen {
		if t.reopens++; !x.parts[t.clients[c]].writing {
			if r.user != x.parts[s.clients[c]].epoch {
				return nil
			}
			x.violated("P16", "w%d stops, although it is the log's last user", c+1)
		}
	}
	r.epoch++
	if kind == actMaintain {
		r.maintains++
	} else {
		r.user = r.epoch
	}
	r.owner, r.prints = c, nil
	t.record = x.internRecord(r)
	return t
}

func (x *explorer) installed(s *state, c int) *state {
	l := x.parts[s.clients[c]]
	r := x.records[s.record]
	if r.owner != c || r.epoch != l.epoch {
		return x.client(s, c, input{inRefused, 0})
	}
	r.ensemble, r.history, r.prints = l.install.Ensemble, l.install.History, nil
	u := *s
	u.record = x.internRecord(r)
	return x.client(&u, c, input{inInstalled, 0})
}

// client applies an input to a client. It returns nil if the input has no effect.
func (x *explorer) client(s *state, c int, in input) *state {
	e := x.effect(s.clients[c], in)
	if e.next == s.clients[c] && !x.sendsNew(s, e) {
		return nil
	}
	t := s.clone()
	t.clients[c] = e.next
	x.sent(t, e.out)
	if e.bad != "" {
		x.violated("machine", "%s", e.bad)
	}
	epoch := uint8(e.epoch)
	for _, f := range e.assigned {
		t.appendedIn[f.data-'a'] = uint8(x.parts[e.next].writerEpoch)
	}
	for _, f := range e.acked {
		x.result.Commits++
		x.observe(t, f, fmt.Sprintf("w%d", c+1))
		for later := int(epoch) + 1; later < len(t.tails); later++ {
			if t.tails[later] != 0 && uint8(f.lsn) > t.tails[later]-1 {
				x.violated("S5", "w%d is told that LSN %d of epoch %d is committed, "+
					"but epoch %d was opened with tail %d", c+1, f.lsn, epoch, later, t.tails[later]-1)
			}
		}
	}
	if len(e.acked) > 0 {
		x.checkStored(t)
	}
	if e.opened {
		x.opened(t, c, e)
	}
	x.push(t, c)
	x.tidy(t)
	return t
}

// push fires a writer's timer immediately. The search misses no behaviour by doing so, because the
// watermark that the writer sends may still be delayed or lost.
func (x *explorer) push(t *state, c int) {
	if l := &x.parts[t.clients[c]]; l.writing && !l.opening {
		e := x.effect(t.clients[c], input{inTick, 0})
		t.clients[c] = e.next
		x.sent(t, e.out)
	}
}

// node applies an input to a node. It returns nil if the input has no effect.
func (x *explorer) node(s *state, i int, in input) *state {
	e := x.effect(s.nodes[i], in)
	if e.next == s.nodes[i] && !x.sendsNew(s, e) {
		return nil
	}
	t := s.clone()
	t.nodes[i] = e.next
	x.sent(t, e.out)
	if e.bad != "" {
		x.violated("machine", "%s", e.bad)
	}
	x.checkNode(t, i)
	x.tidy(t)
	return t
}

func (x *explorer) wipe(s *state, i int) *state {
	t := s.clone()
	t.wipes++
	_, generation := slotOf(x.parts[s.nodes[i]].inc)
	t.nodes[i] = x.root(true, i, incOf(i, generation+1))
	x.checkStored(t)
	x.tidy(t)
	return t
}
