package transport

import (
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	testCluster = 7
	// testNow is so far ahead of the real clock that timers fire only when a test fires them.
	testNow = protocol.Time(1000 * time.Hour)
)

// rig is a Transport without a background goroutine, and six UDP sockets to send to. The test is
// the receiver. Shard i has the incarnation i+1.
type rig struct {
	*Transport
	t      *testing.T
	shards []*net.UDPConn
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, Transport: New(t.Context(), Config{Log: sparselog.New(slog.Default())})}
	r.cluster = testCluster
	loopback := netip.MustParseAddrPort("127.0.0.1:0")
	var err error
	if r.socket, err = ring.Listen(loopback, ring.Config{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	for range 6 {
		conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(loopback))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		r.shards = append(r.shards, conn)
	}
	return r
}

func (r *rig) addr(shard int) ring.Addr {
	return ring.AddrFrom(r.shards[shard].LocalAddr().(*net.UDPAddr).AddrPort())
}

// sender sends one watermark to each of its peers.
type sender struct {
	Handler
	t     *testing.T
	log   protocol.LogID
	peers []*Peer
	sent  bool
}

func (s *sender) Flush(_ protocol.Time, out *Outbox) {
	s.sent = true
	for _, p := range s.peers {
		if err := p.Send(testNow, out, &protocol.Watermark{Log: s.log, Epoch: 1}); err != nil {
			s.t.Error(err)
		}
	}
}

// offer sends or defers one message of a log whose write quorum is two.
func (r *rig) offer(log protocol.LogID, shards ...int) *sender {
	s := &sender{t: r.t, log: log}
	e := r.NewEndpoint(log, s)
	for _, i := range shards {
		p := &Peer{Node: &Node{}, Incarnation: protocol.Incarnation(i + 1), endpoint: e}
		p.Node.location.Store(&location{addr: r.addr(i), limit: wire.MaxDatagramBytes})
		p.OnReply(wire.Header{Incarnation: p.Incarnation, ReplyTo: r.addr(i).Port()})
		s.peers = append(s.peers, p)
	}
	e.SetQuorum(s.peers, 2)
	if !e.Defer(testNow) {
		var out Outbox
		s.Flush(testNow, &out)
		r.Send(&out)
	}
	return s
}

// occupy makes shards 0 to 2 busy.
func (r *rig) occupy() {
	for i := range busyAfter {
		if !r.offer(protocol.LogID(1000+i), 0, 1, 2).sent {
			r.t.Fatalf("send %d to idle shards was deferred", i+1)
		}
		r.read(0)
	}
}

// reply processes a shard's refusal of an append of a log that has no endpoint any more.
func (r *rig) reply(shard int) {
	var w wire.Writer
	w.Reset(nil, wire.SafeDatagramBytes, testCluster, r.addr(shard).Port())
	ack := protocol.Ack{
		Log:         1000,
		Epoch:       1,
		Status:      protocol.StatusFenced,
		Incarnation: protocol.Incarnation(shard + 1),
	}
	if err := w.Ack(&ack); err != nil {
		r.t.Fatal(err)
	}
	r.process([]ring.Packet{{From: r.addr(shard), Data: w.Finish()}})
}

// read returns the logs in the next datagram that a shard has received.
func (r *rig) read(shard int) (logs []protocol.LogID) {
	buf := make([]byte, 1<<16)
	r.shards[shard].SetReadDeadline(time.Now().Add(time.Minute))
	n, err := r.shards[shard].Read(buf)
	var reader wire.Reader
	if err == nil {
		err = reader.Reset(buf[:n], testCluster)
	}
	if h := reader.Header(); err != nil || n > wire.SafeDatagramBytes || int(h.Incarnation) != shard+1 {
		r.t.Fatalf("shard %d got %d bytes with the header %+v: %v", shard, n, h, err)
	}
	for reader.Next() {
		logs = append(logs, reader.Log())
	}
	return logs
}

// The logs have two different ensembles. Shard 2 never replies, and the others only refuse.
func TestLogsShareDatagramsOnceAQuorumReplies(t *testing.T) {
	r := newRig(t)
	r.occupy()
	var want []protocol.LogID
	for log := protocol.LogID(1); log <= 30; log++ {
		if r.offer(log, 0, 1, 2+int(log%2)).sent {
			t.Fatalf("log %d was sent to busy shards", log)
		}
		want = append(want, log)
	}
	r.lanes.find(laneKey{4, r.addr(3).Port()}).unanswered.Store(busyAfter)
	r.reply(1)
	if r.Stats().Shared != 0 {
		t.Fatal("one idle shard of three released the messages")
	}
	r.reply(0)
	got := append(r.read(0), r.read(0)...)
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("two datagrams carried the logs %d, want %d", got, want)
	}
}

func TestOneLogIsNeverDeferred(t *testing.T) {
	r := newRig(t)
	for i := range 4 * busyAfter {
		if !r.offer(1, 0, 1, 2).sent {
			t.Fatalf("send %d of the only log was deferred", i+1)
		}
	}
	if !r.offer(2, 0, 1, 2).sent {
		t.Error("a quiet log was deferred because of one busy neighbour")
	}
}

func TestSilentShardsDelayOnlyTheirOwnLogs(t *testing.T) {
	r := newRig(t)
	r.occupy()
	if !r.offer(1, 2, 3, 4).sent {
		t.Error("a log with a quorum of idle shards was deferred")
	}
	for round := range 2 { // the timer must be armed again after it has fired
		s := r.offer(2, 0, 1, 5)
		var out Outbox
		if r.fireTimers(testNow+maxDefer-1, &out); s.sent {
			t.Fatalf("round %d: a log on busy shards was sent early", round)
		}
		if r.fireTimers(testNow+maxDefer+timerStep, &out); !s.sent {
			t.Fatalf("round %d: a log still waits for a reply after maxDefer", round)
		}
		r.Send(&out)
	}
}
