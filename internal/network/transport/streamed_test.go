package transport

import (
	"cmp"
	"context"
	"net"
	"testing"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// viaLight and the others are the ways in which an append can leave.
const viaLight, viaBulk, viaHTTP, notSent = "the light stream", "the bulk stream", "HTTP", "no path"

// streaming is one log's peer on a lane whose streams are open.
type streaming struct {
	*rig
	*Peer
	names map[ring.Addr]string
}

func (r *rig) streaming(log protocol.LogID) streaming {
	p := r.offer(log, 0).peers[0]
	p.Node.location.Store(&location{addr: r.addr(0), limit: wire.SafeDatagramBytes})
	ended, end := context.WithCancel(context.Background())
	end()
	p.http.ctx = ended // the HTTP queue takes a message's buffer, but makes no request
	l, names := p.lane.Load(), map[ring.Addr]string{}
	for name, s := range map[string]*stream{viaLight: &l.light, viaBulk: &l.bulk} {
		if s.open.Load() == nil {
			s.open.Store(&connection{addr: r.attach()})
		}
		names[s.open.Load().addr] = name
	}
	return streaming{r, p, names}
}

func (r *rig) attach() ring.Addr {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { listener.Close() })
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		r.t.Fatal(err)
	}
	addr, err := r.socket.Attach(conn, wire.MaxFrameBytes)
	if err != nil {
		r.t.Fatal(err)
	}
	return addr
}

// record encodes an append of one record.
func (s streaming) record(out *Outbox, lsn protocol.LSN, bytes int) *Message {
	m := s.newMessage(out, wire.MaxFrameBytes)
	m.run = protocol.Send{Kind: protocol.SendAppend, From: lsn, To: lsn}
	a := protocol.Append{Log: s.endpoint.log, Epoch: 1, Label: 1, First: lsn, SegStart: 1, Count: 1,
		Block: protocol.AppendRecord(nil, make([]byte, bytes), false)}
	if err := m.writer.Append(&a); err != nil {
		s.t.Fatal(err)
	}
	m.buf = m.writer.Buffer()
	return m
}

// expect offers one record at a time after testNow, and checks which way it leaves.
func (s streaming) expect(after protocol.Time, lsn protocol.LSN, bytes int, want string) {
	s.t.Helper()
	var out Outbox
	m := s.record(&out, lsn, bytes)
	s.sendByTCP(testNow+after, &out, s.Node.location.Load(), nil, m)
	got := notSent
	if m.buf == nil {
		got = viaHTTP
	} else if len(out.buffers.packets) > 0 {
		got = s.names[out.buffers.packets[0].to]
	}
	if got != want {
		s.t.Fatalf("LSN %d of log %d left by %s, want %s", lsn, s.endpoint.log, got, want)
	}
}

// answer delivers a reply on the stream that carried the append.
func (s streaming) answer(after protocol.Time, lsn protocol.LSN, status protocol.Status) {
	s.answerFrom(s.streamed[lsn].on, after, lsn, status)
}

func (s streaming) answerFrom(from ring.Addr, after protocol.Time, lsn protocol.LSN, status protocol.Status) {
	s.lane.Load().replied(testNow+after, from)
	s.OnAck(testNow+after, wire.Header{}, &protocol.Ack{Kind: protocol.AckAppend, First: lsn, Status: status})
}

func TestCommitsDoNotQueueBehindAnImport(t *testing.T) {
	r := newRig(t)
	busy, quiet := r.streaming(1), r.streaming(2)
	busy.expect(0, 1, 100_000, viaLight)
	for lsn := protocol.LSN(2); lsn <= 10; lsn++ {
		busy.expect(0, lsn, 100_000, viaBulk)
	}
	quiet.expect(0, 1, 8192, viaLight)
	busy.answer(0, 1, protocol.StatusOK)
	busy.expect(0, 11, 8192, viaBulk)
	for lsn := protocol.LSN(2); lsn <= 11; lsn++ {
		busy.answer(0, lsn, protocol.StatusNoSpace)
	}
	busy.expect(0, 12, 130_000, viaLight) // it never gets a reply
	busy.expect(0, 13, 8192, viaBulk)
	busy.expect(streamPatience, 14, 8192, viaLight)
}

func TestSlowLinkGetsNoSecondCopy(t *testing.T) {
	s := newRig(t).streaming(1)
	const records, size, each = 20, 200_000, streamPatience / 2
	for lsn := protocol.LSN(1); lsn <= records; lsn++ {
		s.expect(0, lsn, size, viaBulk)
	}
	now := protocol.Time(0)
	for lsn := protocol.LSN(1); lsn < records; lsn++ {
		now += each
		s.expect(now, records, size, notSent)
		s.answer(now, lsn, protocol.StatusOK)
	}
	s.expect(now+2*streamPatience, records, size, viaHTTP) // the stream has stalled
}

func TestDroppedAppendIsStreamedAgain(t *testing.T) {
	s := newRig(t).streaming(1)
	for lsn := protocol.LSN(1); lsn <= 3; lsn++ {
		s.expect(0, lsn, 200_000, viaBulk)
	}
	s.answer(0, 3, protocol.StatusOverloaded)
	s.expect(0, 1, 200_000, notSent)
	s.answer(0, 2, protocol.StatusOK)
	s.expect(0, 1, 200_000, viaBulk)
	s.expect(0, 1, 200_000, notSent)
}

func TestDatagramsDoNotHideAStalledStream(t *testing.T) {
	s := newRig(t).streaming(1)
	s.expect(0, 1, 200_000, viaBulk)
	s.expect(0, 2, 1000, viaBulk)
	s.answerFrom(s.addr(0), 2*streamPatience, 2, protocol.StatusOK)
	s.expect(2*streamPatience, 1, 200_000, viaHTTP)
}

// The node works through a long queue, and has not reached this log's append yet.
func TestAppendBehindOtherLogsGetsNoSecondCopy(t *testing.T) {
	r := newRig(t)
	other, last := r.streaming(1), r.streaming(2)
	const records, size, each = 20, 200_000, streamPatience / 2
	for lsn := protocol.LSN(1); lsn <= records; lsn++ {
		other.expect(0, lsn, size, viaBulk)
	}
	last.expect(0, 1, size, viaBulk)
	now := protocol.Time(0)
	for lsn := protocol.LSN(1); lsn <= records; lsn++ {
		now += each
		other.answer(now, lsn, protocol.StatusOK)
		last.expect(now, 1, size, notSent)
	}
	other.expect(now, records+1, size, viaBulk)
	other.answer(now, records+1, protocol.StatusOK)
	last.expect(now, 1, size, viaHTTP) // the node has read it and stays silent
}

func TestSilentStreamIsProbedWithOneAppend(t *testing.T) {
	s := newRig(t).streaming(1)
	for lsn := protocol.LSN(1); lsn <= 3; lsn++ {
		s.expect(0, lsn, 200_000, viaBulk)
	}
	const now = 2 * streamPatience
	s.expect(now, 1, 200_000, viaHTTP)
	s.expect(now, 2, 200_000, notSent) // the node's disk may stand still
	s.answerFrom(s.addr(0), now, 1, protocol.StatusOK)
	s.expect(now, 2, 200_000, viaHTTP) // the connection does
	s.expect(now, 3, 200_000, viaHTTP)
}

func TestSlowShardKeepsItsStreams(t *testing.T) {
	s := newRig(t).streaming(1)
	s.locate(testNow)
	s.locate(testNow + 2*fallbackAfter)
	s.expect(2*fallbackAfter, 1, 200_000, viaBulk)
}

func TestBurstWaitsForItsStream(t *testing.T) {
	s := newRig(t).streaming(1)
	l := s.lastLane
	s.lastLane = nil
	s.expect(0, 1, 200_000, viaHTTP)
	s.Node.postedMessages.Store(bridgedMessages)
	s.expect(0, 2, 200_000, notSent)
	if !s.AsksForShard(testNow) || s.AsksForShard(testNow+1) {
		t.Error("a peer that knows no shard must ask for it, once")
	}
	s.lastLane = l
	s.expect(0, 2, 200_000, viaBulk)
}

// A node that is merely slow may answer by HTTP first. Sending it everything again would bury it.
func TestSlowAnswerByHTTPProvesNoStall(t *testing.T) {
	s := newRig(t).streaming(1)
	for lsn := protocol.LSN(1); lsn <= 3; lsn++ {
		s.expect(0, lsn, 200_000, viaBulk)
	}
	const probed, took = 2 * streamPatience, streamPatience
	s.expect(probed, 1, 200_000, viaHTTP)
	s.answerFrom(s.addr(0), probed+took, 1, protocol.StatusOK)
	s.expect(probed+2*took, 2, 200_000, notSent)
	s.expect(probed+5*took, 2, 200_000, viaHTTP)
}

func TestCrowdedShardGetsNoSecondCopySoon(t *testing.T) {
	s := newRig(t).streaming(1)
	s.noteCredit(testNow, 64<<10)
	s.expect(0, 1, 200_000, viaBulk)
	s.expect(2*streamPatience, 1, 200_000, notSent)
	s.Node.postedMessages.Store(1)
	s.expect(2*crowdedPatience, 1, 200_000, notSent) // it still owes an answer by HTTP
	s.Node.postedMessages.Store(0)
	s.expect(2*crowdedPatience, 1, 200_000, viaHTTP)
}

func TestASmallAppendStaysBehindItsLogsBacklog(t *testing.T) {
	r := newRig(t)
	lagging, quiet := r.streaming(1), r.streaming(2)
	now := testNow
	small := func(s streaming, lsn protocol.LSN, want string) {
		t.Helper()
		var out Outbox
		s.SendAppend(now, &out, s.record(&out, lsn, 128))
		if got := cmp.Or(s.names[out.buffers.packets[0].to], "a datagram"); got != want {
			t.Fatalf("LSN %d of log %d left by %s, want %s", lsn, s.endpoint.log, got, want)
		}
	}

	lagging.expect(0, 1, 100_000, viaLight)
	small(lagging, 2, viaLight)
	lagging.expect(0, 3, 200_000, viaBulk)
	small(lagging, 4, viaBulk)
	small(quiet, 1, "a datagram")
	for lsn := protocol.LSN(1); lsn <= 4; lsn++ {
		lagging.answer(0, lsn, protocol.StatusOK)
	}
	small(lagging, 5, "a datagram")

	lagging.expect(0, 6, 100_000, viaLight) // it never gets a reply
	lagging.answer(0, 5, protocol.StatusOK)
	lagging.OnReply(wire.Header{})
	now += streamPatience
	small(lagging, 7, "a datagram")
}
