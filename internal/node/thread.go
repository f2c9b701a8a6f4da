package node

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

const (
	// tickEvery is how often a shard checks for segments to archive and for expired long polls.
	tickEvery = 50 * time.Millisecond
	// maxTick bounds the interval between two ticks.
	maxTick = time.Second
	// releaseEvery is how often a shard checks for idle logs and reclaims files.
	releaseEvery = time.Second
	// releasePerLog is the least pause between two checks for idle logs, for each log of the shard.
	releasePerLog = 50 * time.Microsecond
	// maxBatchBytes, maxBatchMessages and maxReceives end a batch even if more requests have
	// arrived. A flood of requests must not hold up replies or periodic work.
	maxBatchBytes    = 2 << 20
	maxBatchMessages = 4096
	maxReceives      = 16
	// bulkBytes is a threshold. If one receive returns this many bytes, more data is likely to be
	// waiting.
	bulkBytes = 16 << 10
	// yieldEvery is how often the thread yields to the Go scheduler. After 10 ms without a yield,
	// the runtime treats a goroutine as a CPU hog. Its monitor then takes the processor away during
	// every system call that it sees, and wakes fifty times as often. Without the yields, that
	// overhead took a tenth of a node's CPU time.
	yieldEvery = 5 * time.Millisecond
)

// thread is one shard: a core, a socket, and the goroutine that drives both.
type thread struct {
	node  *Node
	index int
	port  uint16

	published uint16 // the port at which clients reach the shard

	// maxBatch is maxBatchBytes, or less if the store's files are small. A batch must fit in one
	// file.
	maxBatch int
	core     *shard.Core // replaced if the disk is lost, so other goroutines use store
	store    atomic.Pointer[shardStore]
	socket   *ring.Socket
	inbox    inbox
	hearing  hearing
	vitals   vitals
	reporter *report.Shard

	reclaim  chan struct{} // wakes the reclaimer
	stopping atomic.Bool
	ended    chan struct{} // closed when run has returned

	// The shard's thread owns the remaining fields.
	reader   wire.Reader
	app      protocol.Append
	push     protocol.Watermark
	crossing wire.Crossing
	in       contents
	shares   shares
	backlog  backlog
	queued   streamQueues

	scheduler scheduler

	attached attached
	change   uint64 // the number of the latest replacement of the store; see diskChanges
	walks    []report.Walk

	pipeline pipeline
	walking  bool // a walk is in progress

	origins     []origin
	gate        *protocol.Gate[origin]
	hold        holdFunc
	looking     []protocol.Lookup
	outbox      outbox
	plan        planning
	relief      relief
	parked      map[protocol.LogID][]parkedRead
	parkedCount int
	feeds       feeds
	handovers   handoverSide

	nextTick, nextRelease protocol.Time
	yielded, released     protocol.Time
	stepped               uint64 // the message count at the last shrink
	counters              counters
	zones                 zoneCounters
	metrics               report.Meter
	tracer                tracer
}

// origin is the sender of a request. The reply goes to the HTTP call if there is one, and otherwise
// to the remote address. The state machine's Peer is the index in thread.origins plus one.
type origin struct {
	remote
	call *call
}

// remote is a socket address, together with the session that seals its packets.
type remote struct {
	to ring.Addr
	by *caller // nil if the sender is anonymous
	// asked is where the request arrived. A stateful firewall passes only replies from there. It
	// has a host only if the node listens on a wildcard, and a port only if it is another shard's.
	asked ring.Addr
}

// parkedRead is a long poll that waits for the watermark of its log to rise.
type parkedRead struct {
	origin
	msg *protocol.Read
}

// counters holds a thread's counts for the status page.
type counters struct {
	messages, batches, badPackets, otherCluster, otherVersion, unexpected, forwarded, overloaded, lost atomic.Uint64

	anonymous atomic.Uint64
	dropped   [seal.DropEnd]atomic.Uint64
}

// run is the thread's main loop. It returns nil after stop. Any error must stop the node.
func (t *thread) run() error {
	defer t.finish()
	// Only a pinned shard is locked to its OS thread, because a locked goroutine needs two thread
	// switches to yield. It stays locked, so that the thread ends with the goroutine.
	if cpus := t.node.cfg.PinCPUs; len(cpus) > 0 {
		runtime.LockOSThread()
		if err := pin(cpus[t.index%len(cpus)]); err != nil {
			return fmt.Errorf("node: shard %d: %w", t.index, err)
		}
	}
	t.pipeline.start(t.core, t.socket)
	var err error
	if t.vitals.storeless.Load() != 0 {
		err = t.replaceStore()
	}
	for err == nil && !t.stopping.Load() {
		err = t.surviveDisk(t.turn())
	}
	if err != nil {
		return fmt.Errorf("node: shard %d: %w", t.index, err)
	}
	if t.vitals.storeless.Load() != 0 {
		return nil // it has stopped while it waited for a store
	}
	if err := t.pipeline.land(t.core, 0); err != nil {
		return fmt.Errorf("node: shard %d: %w", t.index, err)
	}
	return t.socket.Flush() // sends the replies of the last batch
}

// stop makes run return after the current batch. Any goroutine may call it.
func (t *thread) stop() {
	t.stopping.Store(true)
	t.socket.Wake()
}

// turn processes one batch. It steps the state machine with new datagrams, then with requests from
// the inbox and the backlog. Next it does any periodic work that is due. A single commit then
// covers all these changes. Their replies leave at once, or in a later turn if the write overlaps.
// If no work remains, turn sleeps until a message arrives, a write finishes or the next tick is
// due.
func (t *thread) turn() error {
	if err := t.pipeline.land(t.core, shard.MaxInFlight-1); err != nil {
		return err
	}
	now := t.node.now()
	t.vitals.beat.Store(int64(now))
	t.hearing.advance(now)
	t.outbox.now = time.Duration(now)
	before := t.counters.messages.Load()
	t.shares.begin(now, len(t.backlog.order), t.maxBatch)
	if t.backlog.skipped {
		// The outbox is about to reuse the memory of the last replies, and if the batch fills,
		// receive will not send them.
		if err := t.socket.Flush(); err != nil {
			return err
		}
		t.scheduler.serveBulk(now)
	}
	more, err := t.receive(now)
	if err != nil {
		return err
	}
	if err := t.drain(now); err != nil {
		return err
	}
	t.scheduler.serve(now)
	t.scheduler.steerCredit(now, t.core.BatchBytes())
	t.lookUp()
	if now >= t.nextTick {
		if err := t.pipeline.land(t.core, 0); err != nil { // archiving must see nothing of a write in flight (SH7)
			return err
		}
		t.tick(now)
	}
	t.walking = false
	for _, w := range t.walks {
		t.walking = w.Advance(now) || t.walking
	}
	t.readForFeeds(now)
	if now, err = t.commit(now, int(t.counters.messages.Load()-before)); err != nil {
		return err
	}
	// The replies are sent by Wait, or else by the next turn's Recv.
	if !more && !t.walking && t.backlog.empty() && t.core.InFlight() < shard.MaxInFlight {
		if now-t.yielded > protocol.Time(yieldEvery) {
			t.yielded = now
			_ = t.socket.Flush() // the replies must not wait for the yield; Wait reports any error
			runtime.Gosched()
		}
		// A longer sleep would look like a stall; see longestTurn.
		if _, err := t.socket.Wait(min(time.Duration(t.feeds.nextPush(t.nextTick)-now), tickEvery)); err != nil {
			return err
		}
	}
	return nil
}

// receive processes or queues the datagrams that have arrived. The result more reports that the
// socket may hold further datagrams.
func (t *thread) receive(now protocol.Time) (more bool, err error) {
	for range maxReceives {
		// Stop at a full batch, unless there are several logs. A quiet one's datagram may be
		// waiting behind others in the socket (FA1), and the credit follows the queue that the
		// shard can see.
		if !t.hasSpace() && !t.scheduler.hasSeveralLogs(now) {
			break
		}
		packets, err := t.socket.Recv()
		if err != nil {
			return false, err
		}
		bytes := 0
		for i := range packets {
			bytes += len(packets[i].Data)
			t.packet(now, &packets[i])
		}
		if len(packets) < ringBatch && !t.expectsBulk(now, bytes) {
			// Wait returns at once if more has arrived. But after large packets, another stream may
			// need the memory that only the next Recv releases.
			return bytes >= bulkBytes, nil
		}
	}
	return true, nil
}

// expectsBulk reports whether to receive again after a receive of the given size. A stream delivers
// only one buffer at a time, and a synced write for each buffer would waste most of the disk's
// bandwidth. The next buffer should also fit into the batch, or it would have to be copied to the
// backlog.
func (t *thread) expectsBulk(now protocol.Time, bytes int) bool {
	return bytes >= bulkBytes && t.core.BatchBytes()+2*bytes <= t.maxBatch &&
		t.backlog.empty() && !t.shares.isMixed(now)
}

// packet processes the messages of one datagram. Unreadable packets are counted and get no reply
// (WI3). The exception is a peer with another wire version, which gets a version notice.
func (t *thread) packet(now protocol.Time, p *ring.Packet) {
	if doctor.IsEcho(p.Data) && t.echo(p) {
		return
	}
	data, by, ok := t.unseal(now, p)
	if !ok {
		return
	}
	r, to := &t.reader, remote{p.From, by, p.To}
	if wire.IsForwarded(data) {
		if client, ok := t.forwarded(now, to, data); ok {
			t.messages(now, client)
		}
		return
	}
	if wire.IsCrossing(data) {
		data = t.crossed(now, p, data, by)
	}
	if err := r.Reset(data, t.node.cluster); err != nil {
		switch {
		case errors.Is(err, wire.ErrCluster):
			t.counters.otherCluster.Add(1)
		case wire.Answerable(err):
			t.counters.otherVersion.Add(1)
			t.outbox.raw(to, wire.AppendNotice(nil, t.node.cluster))
		default:
			t.counters.badPackets.Add(1)
		}
		return
	}
	if port := r.Header().ReplyTo; port != 0 && !p.From.IsStream() && by == nil {
		to.to = to.to.WithPort(port)
	}
	t.messages(now, to)
}

// messages processes the messages in the thread's reader.
func (t *thread) messages(now protocol.Time, to remote) {
	r := &t.reader
	for r.Next() {
		if owner := t.node.owner(r.Log()); owner != t.index {
			t.forward(owner, to)
			continue
		}
		const _ = protocol.KindDrop + 1 - protocol.KindEnd // a new Kind must be considered here
		switch r.Kind() {
		case protocol.KindAppend:
			// The record's bytes are copied once, from the datagram into the commit.
			if err := r.Append(&t.app); err != nil {
				t.counters.badPackets.Add(1)
				continue
			}
			t.admit(now, &t.app, to)
			continue
		case protocol.KindWatermark: // frequent, because a quiet log sends one per record
			if err := r.Watermark(&t.push); err != nil {
				t.counters.badPackets.Add(1)
				continue
			}
			t.admit(now, &t.push, to)
			continue
		}
		m, err := r.Message()
		if err != nil {
			t.counters.badPackets.Add(1)
			continue
		}
		request, ok := m.(protocol.Request)
		if !ok {
			t.counters.unexpected.Add(1)
			continue
		}
		t.admit(now, request, to)
	}
	if r.Err() != nil {
		t.counters.badPackets.Add(1)
	}
}

// forward passes the current message to the shard that owns its log. That shard replies through
// this one's socket but includes its own port, so the client sends the next message there.
func (t *thread) forward(owner int, to remote) {
	got, err := t.reader.Message() // a copy: the datagram's memory is ours only for this batch
	if err != nil {
		t.counters.badPackets.Add(1)
		return
	}
	m, ok := got.(protocol.Request)
	if !ok {
		t.counters.unexpected.Add(1)
		return
	}
	t.pass(owner, item{msg: m, size: m.MemoryBytes(), from: origin{remote: to}})
}

// pass puts a request into another shard's inbox, or refuses it.
func (t *thread) pass(owner int, it item) {
	t.counters.forwarded.Add(1)
	if it.from.call == nil && it.from.asked.Port() == 0 {
		it.from.asked = it.from.asked.WithPort(t.port)
	}
	if o := t.node.threads[owner]; o.inbox.put(it) {
		o.socket.Wake()
		return
	}
	t.counters.overloaded.Add(1)
	t.refuse(it.msg, it.from, protocol.Verdict{Status: protocol.StatusOverloaded})
}

func (t *thread) step(now protocol.Time, m protocol.Request, from origin) {
	t.counters.messages.Add(1)
	t.metrics.Stepped(m)
	traced := t.trace(m)
	switch t.hold(t.gate, t.core.Machine(), from, m) {
	case protocol.HeldNot:
		t.apply(now, m, from)
	case protocol.HeldFull:
		t.refuse(m, from, protocol.Verdict{Status: protocol.StatusOverloaded})
	}
	if traced {
		t.confirmTrace()
	}
}

// apply passes a request to the shard after the gate has admitted it.
func (t *thread) apply(now protocol.Time, m protocol.Request, from origin) {
	stepped := t.noteForFeeds(now, m, from)
	if stepped == nil {
		return
	}
	t.origins = append(t.origins, from)
	if _, claims := claimedName(m); claims && t.node.security.files != nil {
		before, _ := t.core.Machine().Promised(m.LogID())
		defer t.notePromise(m, from.by, before)
	}
	if a, ok := m.(*protocol.Activate); ok {
		defer t.reporter.NoteActivation(now, a)()
	}
	t.core.Step(now, protocol.Peer(len(t.origins)), stepped)
	t.hear(m) // after the step, which may have promised the epoch of m
}

// drain empties the inbox. It moves requests to the backlog and handles reports and queries.
func (t *thread) drain(now protocol.Time) error {
	t.inbox.take(&t.in)
	for i := range t.in.items {
		it := t.in.items[i]
		log := it.msg.LogID()
		if !it.screened && !t.screen(now, it.msg, it.from) {
			t.in.done = append(t.in.done, done{log, it.size})
			continue
		}
		it.inbox = true
		t.shares.saw(now, it.msg)
		t.scheduler.enqueue(now, it)
	}
	if len(t.in.reports) == 0 && len(t.in.queries) == 0 {
		return nil
	}
	if err := t.pipeline.land(t.core, 0); err != nil { // they must see nothing of a write in flight (SH7)
		for _, q := range t.in.queries {
			q.Abandon()
		}
		return err
	}
	for _, r := range t.in.reports {
		t.reported(now, r)
	}
	for _, q := range t.in.queries {
		q.Answer(now)
	}
	return nil
}

// tick does the periodic work.
func (t *thread) tick(now protocol.Time) {
	began := time.Now()
	t.expire(now)
	t.archive(now)
	t.repair(now)
	if now >= t.nextRelease {
		t.nextRelease = now + protocol.Time(releaseEvery)
		t.releaseIdle(now)
		t.socket.Reap(time.Now())
		t.leave(t.node.streams)
		t.feeds.expire(now)
		t.shrink()
		for _, w := range t.walks {
			w.Forget(now)
		}
		t.countLogs()
		t.wakeReclaimer()
	}
	// With many logs a tick is slow, so scale the interval to keep ticks a small part of the
	// thread's time. Cap the interval, because a tick also looks slow if the process was suspended.
	t.nextTick = t.node.now() + protocol.Time(min(max(tickEvery, 20*time.Since(began)), maxTick))
}

// releaseIdle drops the archived records of idle logs. That takes a visit to every log, so a shard
// with very many does it less often.
func (t *thread) releaseIdle(now protocol.Time) {
	if now-t.released >= protocol.Time(t.core.Count())*protocol.Time(releasePerLog) {
		t.released = now
		t.core.Release(now, protocol.Time(t.node.cfg.IdleRelease))
	}
}

// shrink releases the memory left over from a burst once the shard is idle.
func (t *thread) shrink() {
	n := t.counters.messages.Load()
	if n == t.stepped && len(t.origins) == 0 && t.outbox.used == 0 {
		t.pipeline.shrink() // a tick has nothing in flight
		t.backlog.shrink()
		t.outbox.packets, t.origins, t.in.items = nil, nil, nil
		if len(t.in.done) == 0 { // otherwise the inbox has yet to count requests that screen refused
			t.in.done = nil
		}
	}
	t.stepped = n
}

// maxParked bounds the long polls of one shard. Further reads get an immediate reply.
const maxParked = 4096

func (t *thread) park(log protocol.LogID, from origin) {
	t.parked[log] = append(t.parked[log], parkedRead{from, from.call.read})
	t.parkedCount++
}

// unpark requeues the reads whose wait the log's watermark has ended.
func (t *thread) unpark(log protocol.LogID) {
	list := t.parked[log]
	if len(list) == 0 {
		return
	}
	clsn, _ := t.core.Machine().Readable(log)
	t.resume(log, func(p *parkedRead) bool { return clsn > p.call.waitAbove })
}

// expire requeues the parked reads whose deadline has passed.
func (t *thread) expire(now protocol.Time) {
	if t.parkedCount == 0 {
		return
	}
	for log := range t.parked {
		t.resume(log, func(p *parkedRead) bool { return now >= p.call.until })
	}
}

// resume moves a log's parked reads to the backlog if the given function returns true for them.
func (t *thread) resume(log protocol.LogID, due func(*parkedRead) bool) {
	list := t.parked[log]
	keep := list[:0]
	for i := range list {
		if due(&list[i]) {
			list[i].call.until = 0 // do not park the read again
			t.scheduler.enqueue(t.shares.began, item{msg: list[i].msg, size: 256, from: list[i].origin})
			t.parkedCount--
		} else {
			keep = append(keep, list[i])
		}
	}
	clear(list[len(keep):])
	if len(keep) == 0 {
		delete(t.parked, log)
	} else {
		t.parked[log] = keep
	}
}

// finish closes the socket and the inbox, and fails every waiting request. It never acknowledges a
// write. It runs on the shard's thread because only the socket's owner may close the socket.
func (t *thread) finish() {
	t.vitals.alive.Store(false)
	t.origins = t.pipeline.stop(t.core, t.origins)
	if err := t.socket.Close(); err != nil {
		t.node.cfg.Logger.Warn("closing a socket", "shard", t.index, "error", err)
	}
	left := t.inbox.close()
	for _, it := range append(left.items, t.backlog.all()...) {
		if c := it.from.call; c != nil {
			c.end(callStop)
		}
	}
	for i := range t.origins {
		if c := t.origins[i].call; c != nil {
			c.end(callStop)
		}
	}
	for _, k := range t.gate.Drain() {
		if k.From.call != nil {
			k.From.call.end(callStop)
		}
	}
	for _, list := range t.parked {
		for _, p := range list {
			p.call.end(callStop)
		}
	}
	for _, q := range left.queries {
		q.Abandon()
	}
	for _, w := range t.walks {
		w.Abandon()
	}
}

// echo answers a datagram that tests the path, and reports whether it has done so.
func (t *thread) echo(p *ring.Packet) bool {
	if p.From.IsStream() {
		return false
	}
	reply := t.node.echoes.Answer(p.Data, p.From.AddrPort().Addr(), time.Now())
	if reply != nil {
		t.outbox.raw(remote{to: p.From, asked: p.To}, reply)
	}
	return reply != nil
}
