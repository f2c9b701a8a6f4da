package explore

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lab/sim/simkit"
)

// The world is a tuple of parts. A part is a node (process and disk), a client (opener and writer),
// or the log's metadata record. Each distinct part state and each distinct message gets a number.
// The real state machine computes the effect of an input on a part state once. After that, the step
// is a table lookup.
//
// State machines cannot be copied. To recreate a state, the explorer replays the inputs that first
// led to it on a new machine.

// inputKind is a kind of input of a part.
type inputKind uint8

const (
	inMessage   inputKind = iota
	inStart               // client: a new process has acquired a token and opens the log
	inReopen              // client: the live writer has acquired a token and reopens its log
	inInstalled           // client: the compare-and-swap took effect
	inRefused             // client: the compare-and-swap failed, another client has the token
	inAppend
	inTick
	inRestart // node: the process dies and starts again on its disk
	inDamage  // node: like inRestart, but one record becomes unreadable
)

// input is one input of a part. Its arg field stands for a message, the arguments of an open, or
// the content of an append.
type input struct {
	kind inputKind
	arg  uint32
}

// start holds the arguments of an open.
type start struct {
	epoch       protocol.Epoch
	user        protocol.Epoch // the user epoch before this open
	maintenance bool
	recorded    protocol.Ensemble
	history     protocol.History
	target      protocol.Ensemble
}

// partState is one state of a node or a client.
type partState struct {
	node   bool
	part   int // slot of the node, or number of the client
	inc    protocol.Incarnation
	parent int32 // -1: the machine is new
	in     input
	prints []fingerprint // under each renaming

	// Node fields: the records that it serves to readers, and the records that it stores. The
	// "holds" field is a mask with one bit for each pair of LSN and content.
	served []fact
	holds  uint64
	stored []protocol.Ref
	// Client fields.
	epoch       protocol.Epoch    // its last token
	writerEpoch protocol.Epoch    // the epoch of its writer
	target      protocol.Ensemble // the ensemble that its current open will install
	opening     bool
	writing     bool
	maintenance bool
	install     *protocol.Install // the pending compare-and-swap
	promised    protocol.Epoch    // nodes only
	stage       protocol.Stage
	asked       uint64
}

// fact is a record at its LSN.
type fact struct {
	lsn  protocol.LSN
	data byte
}

func (f fact) bit() uint64 { return 1 << (uint(f.lsn)*8 + uint(f.data-'a')) }

// effect is the result of applying an input to a part state.
type effect struct {
	next     int32
	out      []uint32 // messages
	acked    []fact   // acknowledged to the application
	assigned []fact
	opened   bool // an open completed, with tail
	epoch    protocol.Epoch
	tail     protocol.LSN
	// final is set if the node accepted the request or refused it permanently. See idle.
	final bool
	bad   string
}

// message is a protocol message with its sender and receiver.
type message struct {
	body     protocol.Message
	from, to int // node slot, or nodes + client
	prints   []fingerprint
	epoch    protocol.Epoch
	inc      protocol.Incarnation
	also     protocol.Ensemble // the peers to which the receiver passes the message
}

// machine holds the real state machines of one part.
type machine struct {
	explorer *explorer
	origin   *partState

	shard *protocol.Shard
	state []byte
	recs  map[protocol.Ref][]byte

	opener   *protocol.Opener
	writer   *protocol.Writer
	assigned map[protocol.LSN]byte
	reported protocol.LSN
	epoch    protocol.Epoch
	target   protocol.Ensemble

	install     *protocol.Install
	stopped     bool
	maintenance bool
}

// now is the time of every step. It is late enough for every timer to be due.
const now = 1000 * protocol.Millisecond

func (x *explorer) build(id int32) *machine {
	var path []input
	l := &x.parts[id]
	at := l
	for at.parent >= 0 {
		path = append(path, at.in)
		at = &x.parts[at.parent]
	}
	m := &machine{explorer: x, origin: l}
	if l.node {
		m.shard, m.recs = protocol.NewShard(l.inc, x.options.Rules), map[protocol.Ref][]byte{}
	} else {
		m.assigned = map[protocol.LSN]byte{}
	}
	for _, in := range slices.Backward(path) {
		m.step(in)
	}
	return m
}

// step applies one input and returns its effect and the messages sent.
func (m *machine) step(in input) (e effect, out []message) {
	if m.origin.node {
		if m.shard != nil {
			zeroTimes(reflect.ValueOf(m.shard))
		}
		return m.stepNode(in)
	}
	zeroTimes(reflect.ValueOf(m.opener))
	zeroTimes(reflect.ValueOf(m.writer))
	forget(m.writer)
	return m.stepClient(in)
}

func (m *machine) stepNode(in input) (e effect, out []message) {
	if in.kind == inDamage {
		m.recs[refOf(in.arg)] = []byte{0}
	}
	if in.kind == inRestart || in.kind == inDamage {
		m.shard = protocol.NewShard(m.origin.inc, m.explorer.options.Rules)
		if m.state == nil {
			return e, nil
		}
		if err := m.shard.Restore(logID, m.state); err != nil {
			e.bad = err.Error()
			return e, nil
		}
		for _, r := range m.refs() {
			if _, err := m.shard.RestoreRecord(logID, r.Label, r.LSN, m.recs[r], now); err != nil {
				e.bad = err.Error()
				return e, nil
			}
		}
		m.shard.RestoreDone(logID)
		return e, nil
	}
	msg := &m.explorer.messages[in.arg]
	for _, peer := range msg.also {
		// The peer replies to the client, so the copy keeps the client as its sender.
		out = append(out, message{body: protocol.Readdressed(msg.body.(protocol.Request), peer.Incarnation),
			from: msg.from, to: int(peer.Node[0] - 'a'), epoch: msg.epoch})
	}
	var o protocol.Out
	if w, ok := msg.body.(openWithTail); ok {
		m.shard.Step(now, protocol.Peer(msg.from), w.Open, &o)
		m.shard.Step(now, protocol.Peer(msg.from), w.read, &o)
	} else {
		m.shard.Step(now, protocol.Peer(msg.from), msg.body.(protocol.Request), &o)
	}
	m.shard.Finish(&o)
	for _, t := range o.Trims {
		for r := range m.recs {
			if r.Label == t.Label && (t.Whole || r.LSN <= t.Through) {
				delete(m.recs, r)
			}
		}
	}
	for _, run := range o.Runs {
		var values protocol.Values
		values.Set(&run)
		for i := range run.Count {
			ref := protocol.Ref{Label: run.Label, LSN: run.First + protocol.LSN(i)}
			m.recs[ref] = slices.Concat(values.Heads[i], values.Data[i])
		}
	}
	for _, s := range o.State {
		m.state = slices.Clone(s.Value)
	}
	// Always drop permanent refusals. A client that receives one merely stops. A client that never
	// receives it can do everything that the stopped client did, so the search misses nothing.
	for i := range o.Acks {
		a := o.Acks[i].Ack
		if a.Status == protocol.StatusFenced || a.Status == protocol.StatusWrongIncarnation {
			e.final = true
			continue
		}
		a.CLSN, a.Activated = 0, 0 // see forget
		a.Promised = 0
		e.final = a.Status == protocol.StatusOK
		out = append(out, message{body: &a, from: m.origin.part, to: int(o.Acks[i].To), epoch: a.Epoch})
	}
	for i := range o.Replies {
		r := &o.Replies[i]
		m.fill(r)
		if s := r.Msg.Outcome(); s == protocol.StatusFenced || s == protocol.StatusWrongIncarnation {
			e.final = true
			continue
		}
		l := message{body: r.Msg, from: m.origin.part, to: int(r.To), epoch: msg.epoch}
		if f, ok := r.Msg.(*protocol.FetchReply); ok && i > 0 {
			// The promise is also sent as a message of its own, because the reply with the tail may
			// be lost.
			l.body = promiseWithTail{out[len(out)-1].body.(*protocol.OpenReply), f}
		}
		out = append(out, l)
	}
	return e, out
}

// refOf and argOf turn a stored record into the argument of an input and back.
func refOf(arg uint32) protocol.Ref {
	return protocol.Ref{Label: protocol.Epoch(arg / 16), LSN: protocol.LSN(arg % 16)}
}
func argOf(r protocol.Ref) uint32 { return uint32(r.Label)*16 + uint32(r.LSN) }

// refs lists the stored records in order.
func (m *machine) refs() []protocol.Ref {
	refs := make([]protocol.Ref, 0, len(m.recs))
	for r := range m.recs {
		refs = append(refs, r)
	}
	slices.SortFunc(refs, func(a, b protocol.Ref) int { return cmp.Compare(argOf(a), argOf(b)) })
	return refs
}

func (m *machine) fill(r *protocol.ReplyOut) {
	records, damaged, _ := r.Msg.Lists()
	for _, ref := range r.Refs {
		if st, err := protocol.DecodeStored(ref.LSN, ref.Label, m.recs[ref]); err == nil {
			*records = append(*records, st.Record)
		} else {
			*damaged = append(*damaged, protocol.Range{From: ref.LSN, To: ref.LSN})
		}
	}
}

// inspect reads a node as a reader would, and saves the results in l.
func (m *machine) inspect(l *partState) {
	read := func(raw bool) []protocol.Record {
		var o protocol.Out
		m.shard.Step(now, 0, &protocol.Read{Log: logID, From: 1, To: maxLSN, MaxBytes: 1 << 20, Raw: raw}, &o)
		m.fill(&o.Replies[0])
		return o.Replies[0].Msg.(*protocol.ReadReply).Records
	}
	for _, r := range read(false) {
		l.served = append(l.served, fact{r.LSN, r.Data[0]})
	}
	for _, r := range read(true) {
		l.holds |= fact{r.LSN, r.Data[0]}.bit()
	}
	l.stored = m.refs()
	if st, ok := m.shard.Log(logID); ok {
		l.promised = st.Promised
	}
}

func (m *machine) stepClient(in input) (e effect, out []message) {
	x := m.explorer
	held := 0
	switch in.kind {
	case inStart, inReopen:
		s := &x.starts[in.arg]
		tail := 0
		if x.options.Tails {
			tail = 1 << 10
		}
		m.epoch, m.target, m.install = s.epoch, s.target, nil
		if in.kind == inStart {
			m.writer, m.assigned, m.maintenance = nil, map[protocol.LSN]byte{}, s.maintenance
		} else if m.writer.RecordSeen(s.epoch-1, s.user, false); m.writer.TokenTaken(s.epoch) != nil {
			return e, nil
		}
		op, err := protocol.NewOpener(protocol.OpenerConfig{
			Log:        logID,
			Epoch:      s.epoch,
			Recorded:   s.recorded,
			Qw:         x.options.Qw,
			History:    s.history,
			Target:     s.target,
			TargetQw:   x.options.Qw,
			BlockBytes: 1 << 10,
			TailBytes:  tail,
			Deadline:   1 << 60,
			Zone:       x.options.zone(0),
			Rules:      x.options.Rules,
			Settings:   protocol.Settings{Name: "log", Window: 16, SegmentBytes: protocol.MinSegmentBytes},
		})
		if err != nil {
			e.bad = err.Error()
			return e, nil
		}
		m.opener = op
		op.Start(now)
	case inMessage:
		msg := x.messages[in.arg].body
		var tail *protocol.FetchReply
		if w, ok := msg.(promiseWithTail); ok {
			msg, tail = w.OpenReply, w.read
		}
		reply := msg.(protocol.Reply)
		if r, ok := reply.(*protocol.OpenReply); ok {
			mine := *r // copied, because the opener keeps and modifies it
			reply = &mine
		}
		if m.opener != nil {
			m.opener.Handle(now, reply)
			if tail != nil {
				m.opener.Handle(now, tail)
			}
		}
		if m.writer != nil {
			m.writer.Handle(now, reply)
		}
	case inInstalled, inRefused:
		var err error
		if in.kind == inRefused {
			err = protocol.ErrFenced
		}
		m.install = nil
		m.opener.Installed(now, err)
	case inAppend:
		data := []byte{byte(in.arg)}
		lsn, err := m.writer.Append(now, data)
		if err == nil {
			m.assigned[lsn] = data[0]
			e.assigned = append(e.assigned, fact{lsn, data[0]})
		}
	case inTick:
		if m.writer != nil {
			held = m.writer.Held()
		}
		if m.opener != nil {
			m.opener.Tick(now)
		} else if m.writer != nil {
			m.writer.Tick(now)
		}
	}
	m.pump(&e, &out, in.kind == inTick, held)
	return e, out
}

// pump collects the outputs of a client's machines: messages, a compare-and-swap, a completed open
// and new commits. The argument "held" is how many records the writer held back before a tick.
func (m *machine) pump(e *effect, out *[]message, tick bool, held int) {
	x := m.explorer
	from := x.options.Nodes + m.origin.part
	if o := m.opener; o != nil {
		for _, s := range o.Sends(nil) {
			if f, ok := s.Msg.(*protocol.Fetch); ok && f.From == 0 {
				l := &(*out)[len(*out)-1] // Open, to the same node
				l.body = openWithTail{l.body.(*protocol.Open), f}
				continue
			}
			*out = append(*out, message{body: s.Msg, from: from, to: int(s.To[0] - 'a'), epoch: m.epoch, also: s.Also})
		}
		o.TakeFallbacks() // the count must not make states differ
		if i := o.PendingInstall(); i != nil {
			m.install = i
		}
		switch {
		case o.Err() != nil:
			if !expectedFailure(o.Err()) {
				e.bad = o.Err().Error()
			}
			m.opener = nil
		case o.Result() != nil:
			cfg := o.Result().Config
			if cfg.Flights = x.options.Flights; cfg.Flights == 0 {
				cfg.Flights = maxFlights
			}
			m.opener = nil
			e.opened, e.epoch, e.tail = true, cfg.Epoch, cfg.Tail
			if m.maintenance && !protocol.Mutated(x.options.Rules.MaintenanceAppends) {
				break // it has nothing more to do
			}
			if m.writer != nil {
				if m.writer.Reopened(now, cfg) == nil { // on failure, the writer's Err is set
					for lsn := cfg.Tail + 1; lsn <= maxLSN; lsn++ {
						if c := m.assigned[lsn]; c != 0 {
							e.assigned = append(e.assigned, fact{lsn, c}) // assigned again in the new epoch
						}
					}
				}
			} else if w, err := protocol.NewWriter(cfg, now); err == nil {
				m.writer, m.reported = w, cfg.Tail
			} else {
				e.bad = err.Error()
			}
		}
	}
	w := m.writer
	if w == nil {
		return
	}
	for _, s := range w.Route(now, w.TakeSends(nil)) {
		to := w.Ensemble()[s.Node]
		l := message{from: from, to: int(to.Node[0] - 'a'), epoch: w.Epoch(), also: w.Ensemble().Subset(s.Also)}
		switch s.Kind {
		case protocol.SendAppend:
			if tick && s.From < w.Next()-protocol.LSN(held) {
				continue // a retransmission; the original is still in flight
			}
			a := &protocol.Append{}
			w.Fill(s, a, nil)
			if a.Count == 0 {
				continue
			}
			l.body = a
		default:
			l.body = w.Message(s)
		}
		*out = append(*out, l)
	}
	w.TakeFallbacks()
	w.NeedsRecordCheck() // ignored: a writer that never checks the metadata has more behaviours
	for m.reported < w.Committed() {
		m.reported++
		if c, ok := m.assigned[m.reported]; ok {
			e.acked = append(e.acked, fact{m.reported, c})
		}
		e.epoch = w.Epoch()
	}
	if w.Err() != nil {
		m.stopped = true
	}
}

// intern returns the number of the machine's current state, adding the state if it is new.
func (m *machine) intern(parent int32, in input) int32 {
	x := m.explorer
	d := dumper{renaming: x.renamings[0], buf: x.buf[:0]}
	m.dump(&d)
	x.buf = d.buf
	key := fingerprintOf(d.buf)
	if id, ok := x.partOf[key]; ok {
		return id
	}
	l := partState{
		node:    m.origin.node,
		part:    m.origin.part,
		inc:     m.origin.inc,
		parent:  parent,
		in:      in,
		prints:  []fingerprint{key},
		epoch:   m.epoch,
		install: m.install,
	}
	for _, r := range x.renamings[1:] {
		d := dumper{renaming: r, buf: x.buf[:0]}
		m.dump(&d)
		x.buf = d.buf
		l.prints = append(l.prints, fingerprintOf(d.buf))
	}
	if l.node {
		m.inspect(&l)
	} else {
		if m.writer != nil && m.writer.Err() == nil {
			l.writerEpoch = m.writer.Epoch()
		}
		l.opening, l.writing = m.opener != nil, m.writer != nil && m.writer.Err() == nil
		if l.maintenance = m.maintenance; l.opening {
			l.target, l.stage = m.target, m.opener.Stage()
			l.asked = reflect.ValueOf(m.opener).Elem().FieldByName("req").Uint()
		}
	}
	id := int32(len(x.parts))
	x.parts = append(x.parts, l)
	x.partOf[key] = id
	return id
}

func (m *machine) dump(d *dumper) {
	if m.origin.node {
		d.word(1)
		d.word(uint64(d.renaming.to[m.origin.part]))
		d.value(reflect.ValueOf(m.shard))
		d.text(string(m.renamedState(d.renaming)))
		refs := m.refs()
		d.sorted(len(refs), func(i int) {
			d.word(uint64(refs[i].Label))
			d.word(uint64(refs[i].LSN))
			d.text(string(m.recs[refs[i]]))
		})
		return
	}
	d.word(2)
	d.word(uint64(m.origin.part))
	d.word(uint64(m.epoch))
	d.flag(m.maintenance)
	d.flag(m.opener != nil)
	if m.opener != nil {
		d.value(reflect.ValueOf(m.opener).Elem())
		d.value(reflect.ValueOf(m.target))
		d.flag(m.install != nil)
	}
	d.flag(m.writer != nil)
	if m.writer != nil {
		if m.writer.Err() != nil && m.opener == nil {
			d.word(3) // a failed writer does nothing more
			return
		}
		d.value(reflect.ValueOf(m.writer).Elem())
	}
	d.word(uint64(m.reported))
	for lsn := protocol.LSN(1); lsn <= maxLSN; lsn++ {
		d.word(uint64(m.assigned[lsn]))
	}
}

// renamedState dumps the node's durable state under a renaming.
func (m *machine) renamedState(r renaming) []byte {
	if m.state == nil {
		return nil
	}
	s := protocol.NewShard(m.origin.inc, protocol.Rules{})
	if err := s.Restore(logID, m.state); err != nil {
		return []byte(err.Error())
	}
	d := dumper{renaming: r}
	d.value(reflect.ValueOf(s))
	return d.buf
}

// internMessage returns the number of a message, adding the message if it is new.
func (x *explorer) internMessage(l message) uint32 {
	var first fingerprint
	for i, r := range x.renamings {
		d := dumper{renaming: r, buf: x.buf[:0]}
		to, from := l.to, l.from
		if to < x.options.Nodes {
			to = r.to[to]
		}
		if from < x.options.Nodes {
			from = r.to[from]
		}
		d.word(uint64(to))
		d.word(uint64(from))
		d.value(reflect.ValueOf(&l.body).Elem())
		d.value(reflect.ValueOf(l.also))
		x.buf = d.buf
		f := fingerprintOf(d.buf)
		if i == 0 {
			if id, ok := x.messageOf[f]; ok {
				return id
			}
			first = f
		}
		l.prints = append(l.prints, f)
	}
	id := uint32(len(x.messages))
	x.messages = append(x.messages, l)
	x.messageOf[first] = id
	return id
}

// effect returns the effect of an input on a part state. Results are cached.
func (x *explorer) effect(id int32, in input) *effect {
	key := uint64(id)<<32 | uint64(in.kind)<<28 | uint64(in.arg)
	if e, ok := x.effects[key]; ok {
		return e
	}
	m := x.build(id)
	e, out := m.step(in)
	for _, l := range out {
		n := x.internMessage(l)
		if !slices.Contains(e.out, n) {
			e.out = append(e.out, n)
		}
	}
	if !m.origin.node {
		forget(m.writer)
	}
	e.next = m.intern(id, in)
	x.effects[key] = &e
	return &e
}

func (x *explorer) describe(l *message) string {
	name := func(i int) string {
		if i < x.options.Nodes {
			return string(rune('a' + i))
		}
		return fmt.Sprintf("w%d", i-x.options.Nodes+1)
	}
	to := name(l.to)
	for _, peer := range l.also {
		to += " → " + string(peer.Node)
	}
	return fmt.Sprintf("%s → %s: %s", name(l.from), to, simkit.Describe(l.body))
}
