package node

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// batches is an Observer that holds the thread once, and then notes how many messages each batch
// had.
type batches struct {
	gate
	thread *thread
	mu2    sync.Mutex
	seen   []int
}

func (b *batches) Batch(shard, messages, records int, d time.Duration) {
	b.mu2.Lock()
	b.seen = append(b.seen, messages)
	b.mu2.Unlock()
	b.gate.Batch(shard, messages, records, d)
}

// held starts a node whose thread stands, with logs 3 and 4 open, and returns how to let it go on.
func held(t *testing.T) (*client, *batches, [2]*writer, func()) {
	t.Helper()
	g := &batches{}
	cfg := testConfig(t, "a", newStore())
	cfg.SegmentBytes, cfg.Observer = 32<<20, g
	n := startNode(t, cfg)
	g.thread = n.threads[0]
	c := dial(t, n)
	if err := c.conn.SetReadBuffer(4 << 20); err != nil {
		t.Fatal(err)
	}
	ws := [2]*writer{newWriter(3), newWriter(4)}
	for _, w := range ws {
		c.begin(w)
	}
	release := make(chan struct{})
	g.gate.mu.Lock()
	g.gate.held, g.gate.in = release, make(chan struct{})
	g.gate.mu.Unlock()
	c.send(&protocol.Read{Log: 3})
	<-g.gate.in
	return c, g, ws, func() {
		g.mu2.Lock()
		g.seen = nil
		g.mu2.Unlock()
		g.thread.shares.remember = protocol.Time(time.Hour) // a batch may take long; the thread stands in Batch
		close(release)
	}
}

// acks receives until n acknowledgements have come.
func (c *client) acks(n int) {
	c.t.Helper()
	for n > 0 {
		ms, _ := c.receive()
		for _, m := range ms {
			if a, ok := m.(*protocol.Ack); ok {
				if a.Status != protocol.StatusOK {
					c.t.Fatalf("%+v", a)
				}
				n--
			}
		}
	}
}

// Appends of 16 KiB, of which fifteen fit a share. A quiet log's append that arrives behind a
// hundred of them is in the first batch all the same, and the others come by shares.
func TestQuietLogPassesAFirehose(t *testing.T) {
	c, g, w, release := held(t)
	c.send(to(c.inc, w[1].append(1, 100)))
	for range 100 {
		c.send(to(c.inc, w[0].append(1, 16<<10)))
	}
	c.send(to(c.inc, w[1].append(1, 100)))
	release()
	c.acks(102)
	g.mu2.Lock()
	defer g.mu2.Unlock()
	if want := []int{17, 16, 16, 16, 16, 16, 5}; !slices.Equal(g.seen, want) {
		t.Errorf("batches of %v messages, want %v", g.seen, want)
	}
}

// A log that is alone fills the batch.
func TestLoneLogFillsTheBatch(t *testing.T) {
	c, g, w, release := held(t)
	for range 100 {
		c.send(to(c.inc, w[0].append(1, 16<<10)))
	}
	g.thread.shares.mixed = 0 // the other log was heard of long ago; the thread stands in Batch
	release()
	c.acks(100)
	g.mu2.Lock()
	defer g.mu2.Unlock()
	if want := []int{100}; !slices.Equal(g.seen, want) {
		t.Errorf("batches of %v messages, want %v", g.seen, want)
	}
}

// streamOf attaches a stream to a thread, and returns it with the bytes of w's next appends.
func streamOf(c *client, th *thread, w *writer, appends, size int) (conn net.Conn, data []byte) {
	check := func(err error) {
		c.t.Helper()
		if err != nil {
			c.t.Fatal(err)
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	defer func() { _ = listener.Close() }()
	conn, err = net.DialTimeout("tcp", listener.Addr().String(), waitFor)
	check(err)
	c.t.Cleanup(func() { _ = conn.Close() })
	check(conn.SetDeadline(time.Now().Add(wait.Patience)))
	accepted, err := listener.Accept()
	check(err)
	_, err = th.socket.Attach(accepted, maxRequestBytes)
	check(err)
	for range appends {
		var p wire.Writer
		p.Reset(nil, wire.MaxFrameBytes, c.cluster, 0)
		check(p.Message(to(c.inc, w.append(1, size))))
		data = append(binary.LittleEndian.AppendUint32(data, uint32(p.Len())), p.Finish()...)
	}
	return conn, data
}

// A lone log also fills the batch from a stream, whose buffer holds only part of what has arrived.
func TestLoneStreamFillsTheBatch(t *testing.T) {
	c, g, w, release := held(t)
	release = sync.OnceFunc(release)
	defer release()
	conn, data := streamOf(c, g.thread, w[0], 3, 16<<10)
	if _, err := conn.Write(data); err != nil {
		t.Fatal(err)
	}
	g.thread.shares.mixed = 0 // see TestLoneLogFillsTheBatch
	release()
	if _, err := conn.Read(data); err != nil { // the first acknowledgement follows the first batch
		t.Fatal(err)
	}
	c.call(&protocol.Read{Log: 4}) // the observer has seen that batch before this reply
	g.mu2.Lock()
	defer g.mu2.Unlock()
	if len(g.seen) == 0 || g.seen[0] != 3 {
		t.Errorf("batches of %v messages, want 3 in the first", g.seen)
	}
}

// Two logs that both send all they can get the same.
func TestTwoFirehosesShareEachBatch(t *testing.T) {
	c, g, w, release := held(t)
	for range 50 {
		for _, w := range w {
			c.send(to(c.inc, w.append(1, 16<<10)))
		}
	}
	release()
	c.acks(100)
	g.mu2.Lock()
	defer g.mu2.Unlock()
	// In the first turn nobody waits yet: each has a share of 256 KiB. Then they take turns.
	if want := []int{30, 16, 16, 16, 16, 6}; !slices.Equal(g.seen, want) {
		t.Errorf("batches of %v messages, want %v", g.seen, want)
	}
}

// Forty logs have 32 KiB each, which all fit their shares, and another log makes a small commit.
func TestManyBulkLogsTakeTurnsBesideASmallCommit(t *testing.T) {
	c, g, w, release := held(t)
	g.thread.shares.small = g.thread.node.now() // the thread stands in Batch
	for log := range protocol.LogID(40) {
		// The node refuses these, because the logs are not open. They are charged all the same.
		bulk := newWriter(10 + log)
		bulk.cut()
		c.send(to(c.inc, bulk.append(1, 32<<10)))
	}
	c.send(to(c.inc, w[0].append(1, 100)))
	release()
	for replies := 0; replies < 41; {
		got, _ := c.receive()
		replies += len(got)
	}
	g.mu2.Lock()
	defer g.mu2.Unlock()
	if want := []int{9, 8, 8, 8, 8}; !slices.Equal(g.seen, want) {
		t.Errorf("batches of %v messages, want %v", g.seen, want)
	}
}

// A small commit that finds a queue of bulk appends gets a write of its own, and those come next.
func TestASmallCommitIsWrittenWithoutBulkAppends(t *testing.T) {
	c, g, w, release := held(t)
	th := g.thread // it stands in Batch
	now := th.node.now()
	th.shares.of(4).seen = now + protocol.Time(time.Hour) // the log has made small commits before
	for range 4 {
		m := to(c.inc, w[0].append(1, 32<<10))
		th.backlog.push(now, 3, item{msg: m, size: 32 << 10}, true)
	}
	c.send(to(c.inc, w[1].append(1, 100)))
	release()
	c.acks(1)
	wait.For(t, "two batches", func() bool {
		g.mu2.Lock()
		defer g.mu2.Unlock()
		return len(g.seen) >= 2
	})
	g.mu2.Lock()
	defer g.mu2.Unlock()
	if want := []int{1, 4}; !slices.Equal(g.seen, want) {
		t.Errorf("batches of %v messages, want %v", g.seen, want)
	}
}

// The bulk appends that had to wait fill the next batch before the thread reads its socket. The
// ack of the small commit must have left by then, or theirs would overwrite it.
func TestBulkAppendsThatFillABatchLoseNoAck(t *testing.T) {
	c, g, w, release := held(t)
	th := g.thread // it stands in Batch
	now := th.node.now()
	th.maxBatch = 64 << 10
	th.shares.mixed = 0
	th.shares.last = 4
	th.shares.of(4).seen = now + protocol.Time(time.Hour)
	from := origin{remote: remote{to: ring.AddrFrom(c.conn.LocalAddr().(*net.UDPAddr).AddrPort())}}
	for range 2 {
		th.backlog.push(now, 3, item{msg: to(c.inc, w[0].append(1, 32<<10)), size: 32 << 10, from: from}, true)
	}
	c.send(to(c.inc, w[1].append(1, 100)))
	release()
	var acked []protocol.LogID
	for len(acked) < 3 {
		replies, _ := c.receive()
		for _, m := range replies {
			if a, ok := m.(*protocol.Ack); ok {
				acked = append(acked, a.Log)
			}
		}
	}
	if want := []protocol.LogID{4, 3, 3}; !slices.Equal(acked, want) {
		t.Errorf("acks for the logs %v, want %v", acked, want)
	}
}

func TestSmallCommitsStarveNoBulkLog(t *testing.T) {
	var s shares
	now := protocol.Time(time.Second)
	s.begin(now, 0, maxBatchBytes)
	add := func(log protocol.LogID, size int) bool {
		s.of(log).seen = now // it has committed before
		s.saw(now, &protocol.Append{Log: log, First: 1, Count: 1, Block: make([]byte, size)})
		return !s.yields(now, log) && s.charge(log, size)
	}
	for log := range protocol.LogID(100) {
		add(log+1, 8<<10)
	}
	if first, second := add(101, fairBytes), add(102, fairBytes); !first || second || !add(103, 8<<10) {
		t.Errorf("the batch takes a first bulk log: %v, and a second: %v; want only the first, and then more "+
			"small commits", first, second)
	}
}

func TestLogsWithoutATurnComeFirst(t *testing.T) {
	var b backlog
	for log := range protocol.LogID(5) {
		b.push(1, log, item{}, false)
		b.queueOf(log).served = log < 2
	}
	b.drop()
	var order []protocol.LogID
	for _, q := range b.order {
		order = append(order, q.log)
	}
	if want := []protocol.LogID{2, 3, 4, 0, 1}; !slices.Equal(order, want) {
		t.Errorf("the next batch serves the logs %v, want %v", order, want)
	}
}

func TestLogsWithMuchInFlightFillTheBatch(t *testing.T) {
	const most = 2 << 20
	var s shares
	now := protocol.Time(time.Second)
	quantum := func(log protocol.LogID, inFlight protocol.LSN) int {
		now += protocol.Millisecond
		s.begin(now, 0, most)
		s.saw(now, &protocol.Append{Log: log, CLSN: 1000, First: 1001 + inFlight, Count: 1, Block: make([]byte, 8<<10)})
		return s.quantum
	}
	for _, inFlight := range []protocol.LSN{100, 100, 0} { // a window may commit all at once
		for log := range protocol.LogID(8) {
			if got := quantum(log+1, inFlight); got != most {
				t.Fatalf("log %d of 8 imports may add %d bytes to a batch", log+1, got)
			}
		}
	}
	if got := quantum(9, 4); got != fairBytes {
		t.Errorf("a quiet log arrives, and the share is %d bytes", got)
	}
	if got := quantum(1, 100); got != fairBytes {
		t.Errorf("after a quiet log, an import may add %d bytes", got)
	}
	now += protocol.Time(mixedFor)
	if got := quantum(2, 100); got != most {
		t.Errorf("the quiet log has left, and the share is %d bytes", got)
	}
}

// Three clients send far more than the backlog may hold, beside a quiet log. TCP slows them, so the
// node refuses nothing.
func TestBusyStreamsArePausedAndNotRefused(t *testing.T) {
	c, g, _, release := held(t)
	release()
	const clients, appends, size = 3, 500, 64 << 10
	c.receive() // the reply to the read that held the thread
	writers := make([]*writer, clients)
	for i := range writers {
		writers[i] = newWriter(protocol.LogID(10 + i))
		c.begin(writers[i])
	}
	before := g.thread.counters.messages.Load()
	for _, w := range writers {
		conn, data := streamOf(c, g.thread, w, appends, size)
		go func() { _, _ = conn.Write(data) }() // a failure shows below
	}
	counted := &g.thread.counters
	wait.For(t, "the appends to be processed or refused", func() bool {
		return counted.messages.Load()-before+counted.overloaded.Load() >= clients*appends
	})
	if refused := counted.overloaded.Load(); refused > 0 {
		t.Errorf("%d of %d appends were refused", refused, clients*appends)
	}
}

// What waits is bounded, and however much one log has sent there is room for another.
func TestBacklogIsBounded(t *testing.T) {
	var b backlog
	const size = 64 << 10
	fill := func(log protocol.LogID) (n int) {
		for b.hasSpace(log, size) {
			m := b.copyOf(&protocol.Append{Log: log, Block: make([]byte, 10)})
			b.push(1, log, item{msg: m, size: size, copied: true}, true)
			n++
		}
		return n
	}
	first, second, third := fill(1), fill(2), fill(3)
	if whole := deferredBytes / size; first != whole/2 || second != whole/4 || third != whole/8 {
		t.Errorf("%d, %d and %d of %d", first, second, third, whole)
	}
	if b.bytes > deferredBytes || b.items != first+second+third {
		t.Errorf("%d bytes in %d items", b.bytes, b.items)
	}
	for b.items > 0 {
		for _, q := range b.order {
			it := b.pop(q)
			b.recycle(&it)
		}
		b.drop()
	}
	if b.bytes != 0 || len(b.queues) != 0 || len(b.order) != 0 || len(b.spare) != min(keepAppends, first+second+third) {
		t.Errorf("emptied: %d bytes, %d queues, %d in order, %d spare",
			b.bytes, len(b.queues), len(b.order), len(b.spare))
	}
	if b.shrink(); b.spare != nil || b.idle != nil {
		t.Error("an empty backlog keeps memory")
	}
}

func TestAQueuedAppendHasOnlyItsOwnBytes(t *testing.T) {
	var b backlog
	for i, size := range []int{8192, 8000, 100, 8192, 0, 1 << 20, 100} {
		block := bytes.Repeat([]byte{byte(i)}, size)
		queued := b.copyOf(&protocol.Append{Block: block})
		if !bytes.Equal(queued.Block, block) {
			t.Fatalf("a block of %d bytes is queued as another of %d", size, len(queued.Block))
		}
		b.recycle(&item{msg: queued, copied: true})
	}
}

// A full inbox has room for a log that has nothing in it, up to twice its bounds, and counts what
// the thread has not stepped.
func TestInboxHasRoomForOthers(t *testing.T) {
	b := &inbox{maxItems: 2, maxBytes: 1 << 20}
	put := func(log protocol.LogID) bool { return b.put(item{msg: &protocol.Read{Log: log}, size: 256}) }
	got := ""
	for _, log := range []protocol.LogID{1, 1, 1, 2, 2, 3, 4} {
		got += fmt.Sprintf("%d:%v ", log, put(log))
	}
	if want := "1:true 1:true 1:false 2:true 2:false 3:true 4:false "; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	var in contents
	b.take(&in)
	if items, _ := b.depth(); len(in.items) != 4 || items != 4 || put(1) {
		t.Errorf("taken %d, %d count, and log 1 finds room before anything was stepped", len(in.items), items)
	}
	for _, it := range in.items {
		log := it.msg.LogID()
		in.done = append(in.done, done{log, it.size})
	}
	b.take(&in)
	if items, bytes := b.depth(); items != 0 || bytes != 0 || len(b.use) != 0 || !put(1) {
		t.Errorf("all was stepped: %d items of %d bytes, %d logs", items, bytes, len(b.use))
	}
	if n := b.refusals(); n != 4 {
		t.Errorf("%d refusals, want 4", n)
	}
}
