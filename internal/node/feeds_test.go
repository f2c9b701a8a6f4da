package node

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

// feedStream is a follower's stream to shard 0.
type feedStream struct {
	*handing
	conn net.Conn
	in   *bufio.Reader
}

func (h *handing) mustDo(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *handing) openFeedStream() *feedStream {
	conn, err := net.Dial("tcp", h.Address())
	h.mustDo(err)
	h.t.Cleanup(func() { _ = conn.Close() })
	h.mustDo(conn.SetDeadline(time.Now().Add(2 * time.Minute)))
	_, err = fmt.Fprintf(conn, "GET %s?port=%d HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n",
		StreamPath, h.threads[0].published, h.Address(), streamProtocol)
	h.mustDo(err)
	s := &feedStream{h, conn, bufio.NewReader(conn)}
	resp, err := http.ReadResponse(s.in, nil)
	h.mustDo(err)
	h.mustDo(resp.Body.Close())
	return s
}

func (s *feedStream) request(log protocol.LogID, req uint64, wake protocol.LSN) {
	s.mustDo(wire.WriteMessage(s.conn, s.Cluster(), 0, &protocol.Read{Log: log, Req: req, To: wake}))
}

func (s *feedStream) take() *protocol.ReadReply {
	s.t.Helper()
	_, m, err := wire.ReadMessage(s.in, s.Cluster(), 0)
	s.mustDo(err)
	return m.(*protocol.ReadReply)
}

// wantPush takes one push, which must end at an LSN and have so many records.
func (s *feedStream) wantPush(through protocol.LSN, records int) {
	s.t.Helper()
	if r := s.take(); r.Req != protocol.PushReq || r.Through != through || len(r.Records) != records {
		s.t.Fatalf("got req %#x through LSN %d with %d records, want a push through %d with %d",
			r.Req, r.Through, len(r.Records), through, records)
	}
}

// subscribe begins or renews a subscription, when all that is committed has been pushed.
func (s *feedStream) subscribe(wake protocol.LSN) {
	s.t.Helper()
	s.request(s.w.log, protocol.SubscribeReq, wake)
	s.wantPush(s.w.cLSN, 0)
}

// commit appends records, and announces them. It returns the ack of the append.
func (h *handing) commit(records, size int) protocol.Ack {
	ack := *h.c.mustPost(to(h.c.inc, h.w.append(records, size))).(*protocol.Ack)
	h.w.cLSN = h.w.next - 1
	h.c.mustPost(h.w.watermark(h.c.inc, 0))
	return ack
}

func (h *handing) subscribers() (n int) {
	for _, s := range h.Status().Detail {
		n += s.Parked
	}
	return n
}

func TestWhatASubscriberGets(t *testing.T) {
	h := startHanding(t)
	h.commit(1, 100)
	follower, hedge := h.openFeedStream(), h.openFeedStream()
	follower.request(h.w.log+1, protocol.SubscribeReq, 0)
	if r := follower.take(); r.Req != protocol.SubscribeReq {
		t.Errorf("a subscription to an unknown log is not declined: %+v", r)
	}
	follower.subscribe(0)
	hedge.subscribe(h.w.cLSN + 4)

	if !h.commit(3, 100).Followed {
		t.Error("the writer is not told of the followers")
	}
	follower.wantPush(h.w.cLSN, 3)
	h.commit(1, 100)
	follower.wantPush(h.w.cLSN, 1)
	hedge.wantPush(h.w.cLSN, 0)

	follower.subscribe(0)
	h.commit(maxPushRecords+1, 10)
	follower.wantPush(h.w.cLSN, 0)
	h.commit(1, maxPushBytes)
	follower.wantPush(h.w.cLSN, 0)

	follower.request(h.w.log, protocol.UnsubscribeReq, 0)
	follower.take()
	if h.commit(1, 100).Followed || h.subscribers() != 0 {
		t.Errorf("%d subscriptions are left", h.subscribers())
	}
}

// A stream that is never read takes what its buffers hold, and then loses pushes.
func TestStuckSubscriberCostsBoundedMemory(t *testing.T) {
	t.Parallel()
	h := startHanding(t)
	h.commit(1, 100)
	quick, stuck := h.openFeedStream(), h.openFeedStream()
	for records := 0; h.threads[0].socket.Stats().SendDropped == 0; records++ {
		if records > 1000 {
			t.Fatal("the node keeps all pushes for a stream that takes none")
		}
		stuck.request(h.w.log, protocol.SubscribeReq, 0)
		quick.subscribe(0)
		h.commit(1, 80<<10)
		quick.wantPush(h.w.cLSN, 1)
	}
	eventually(t, "the subscriptions to expire", func() bool { return h.subscribers() == 0 })
}

func TestAHandoverKeepsSubscriptions(t *testing.T) {
	h := startHanding(t)
	h.commit(1, 100)
	follower := h.openFeedStream()
	follower.subscribe(0)
	for range 2 {
		h.mustHandOver(func(shard.Step) {})
		follower.wantPush(h.w.cLSN, 0) // the new shard accepts it
		h.commit(1, 100)
		follower.wantPush(h.w.cLSN, 1)
		h.c.mustPost(h.w.watermark(h.c.inc, 0)) // now it is stored
	}
}
