package node

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"testing"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/balance"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

// stepHost calls a function before each step of a handover.
type stepHost struct {
	balance.Host
	before func(shard.Step)
}

func (s stepHost) Run(c balance.Choice, h *shard.Handover, route func()) (bool, error) {
	s.before(h.Next())
	return s.Host.Run(c, h, route)
}

// handing is a node of two shards that hands a log over only when told to. The log's home is shard
// 0.
type handing struct {
	*Node
	t   *testing.T
	cfg Config
	c   *client
	w   *writer
}

func startHanding(t *testing.T) *handing {
	h := &handing{t: t, cfg: testConfig(t, "n1", newStore())}
	h.cfg.Shards = 2
	h.cfg.SegmentBytes = 1 << 20
	h.cfg.BalanceEvery = -1
	h.start()
	log := protocol.LogID(1)
	for balance.Home(log, 2) != 0 {
		log++
	}
	h.w = newWriter(log)
	h.c.begin(h.w)
	h.c.ack(h.next(), protocol.StatusOK)
	return h
}

func (h *handing) start() {
	h.Node = startNode(h.t, h.cfg)
	h.c = dial(h.t, h.Node)
}

func (h *handing) next() *protocol.Append { return to(h.c.inc, h.w.append(1, 100)) }

func (h *handing) handOver(before func(shard.Step)) error {
	from := h.owner(h.w.log)
	h.balancing.Host = stepHost{shardHost{h.Node}, before}
	return h.balancing.HandOver(h.t.Context(), balance.Choice{Log: h.w.log, From: from, To: 1 - from})
}

func (h *handing) mustHandOver(before func(shard.Step)) {
	h.t.Helper()
	if err := h.handOver(before); err != nil {
		h.t.Fatal(err)
	}
}

// wantIn checks that only one shard has the log, with all its records.
func (h *handing) wantIn(index int) {
	h.t.Helper()
	for _, s := range h.Status().Detail {
		if has := len(s.Logs) == 1; has != (s.Shard == index) || s.Problem != "" {
			h.t.Fatalf("shard %d has %+v %s; want the log in shard %d", s.Shard, s.Logs, s.Problem, index)
		}
	}
	r := h.c.mustPost(&protocol.Read{Log: h.w.log, From: 1, To: protocol.MaxLSN, Raw: true}).(*protocol.ReadReply)
	if len(r.Records) != int(h.w.next-1) || len(r.Damaged) > 0 {
		h.t.Fatalf("%d of %d records are read; damaged: %v", len(r.Records), h.w.next-1, r.Damaged)
	}
}

// onThread returns what f finds on the thread of shard 0.
func (h *handing) onThread(f func(*thread) bool) (found bool) {
	return shardHost{h.Node}.on(0, func(t *thread) { found = f(t) }) && found
}

// stream opens a stream to shard 0.
func (h *handing) stream() (net.Conn, *bufio.Reader) {
	conn, err := net.Dial("tcp", h.Address())
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = conn.Close() })
	_, _ = fmt.Fprintf(conn,
		"GET %s?port=%d HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n",
		StreamPath, h.Port(), streamProtocol) // a failure shows in the reply
	in := bufio.NewReader(conn)
	resp, err := http.ReadResponse(in, nil)
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		h.t.Fatalf("%+v, %v", resp, err)
	}
	return conn, in
}

// A request may come at any step, on any path, to the shard that had the log.
func TestRequestsFollowALogToItsNewShard(t *testing.T) {
	for _, at := range []shard.Step{shard.StepFreeze, shard.StepDrop, shard.StepAdopt, shard.StepResume,
		shard.StepDone} {
		h := startHanding(t)
		conn, in := h.stream()
		posted := make(chan error, 1)
		send := func(s shard.Step) {
			if s != at {
				return
			}
			h.c.send(h.next())
			frame, err := wire.AppendFrame(nil, h.cluster, 0, h.next())
			if _, sent := conn.Write(frame); err != nil || sent != nil {
				t.Fatal(err, sent)
			}
			go func(a *protocol.Append) {
				m, err := h.c.post(a)
				if ack, _ := m.(*protocol.Ack); err == nil && ack.Status != protocol.StatusOK {
					err = fmt.Errorf("HTTP gets %+v", ack)
				}
				posted <- err
			}(h.next())
			if s != shard.StepFreeze && s != shard.StepDone {
				eventually(t, "the frozen log's requests to wait", func() bool {
					return h.onThread(func(t *thread) bool { return t.backlog.items == 3 })
				})
			}
		}
		h.mustHandOver(send)
		send(shard.StepDone)
		datagram, port := h.c.receive()
		head, streamed, err := wire.ReadMessage(in, h.cluster, 0)
		if err := errors.Join(err, <-posted); err != nil {
			t.Fatalf("step %d: %v", at, err)
		}
		for _, m := range []protocol.Message{datagram[0], streamed} {
			if m.(*protocol.Ack).Status != protocol.StatusOK {
				t.Fatalf("step %d: %+v", at, m)
			}
		}
		if want := h.threads[1].port; at != shard.StepFreeze && (port != want || head.ReplyTo != want) {
			t.Errorf("step %d: the replies name ports %d and %d, want %d", at, port, head.ReplyTo, want)
		}
		h.wantIn(1)
		stopNode(t, h.Node)
		h.start()
		h.wantIn(1)
	}
}

func TestAHandoverKeepsFollowersAndStandbysInformed(t *testing.T) {
	h := startHanding(t)
	h.w.cLSN = 1
	h.c.ack(h.w.watermark(h.c.inc, 0), protocol.StatusOK)
	polled := make(chan protocol.Message, 1)
	go func() {
		m, _ := h.c.post(&protocol.Read{Log: h.w.log, From: 2, To: 9, WaitAbove: 1})
		polled <- m
	}()
	eventually(t, "the read to wait", func() bool {
		return len(polled) > 0 || h.onThread(func(t *thread) bool { return t.parkedCount == 1 })
	})
	h.mustHandOver(func(shard.Step) {})
	if r, ok := (<-polled).(*protocol.ReadReply); !ok || r.Activated != 1 || r.CLSN != 1 {
		t.Errorf("the waiting read gets %+v", r)
	}
	q := &silenceQuery{log: h.w.log, epoch: 1, answer: make(chan wire.Silence, 1)}
	h.threads[0].notify(q)
	if s := <-q.answer; s.Promised != 1 {
		t.Errorf("the old shard answers %+v", s)
	}
	stopNode(t, h.Node)
	if got := h.threads[1].hearing.logs[h.w.log]; got == nil || got.at == 0 {
		t.Errorf("the new shard has heard %+v of the writer", got)
	}
}

func TestALogWhoseNewShardIsLostIsUnknownAndNotAbsent(t *testing.T) {
	h := startHanding(t)
	h.mustHandOver(func(shard.Step) {})
	stopNode(t, h.Node)
	if err := os.RemoveAll(h.threads[1].store.Load().Dir); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		h.start()
		r := h.c.call(&protocol.Read{Log: h.w.log, From: 1, To: 9}).(*protocol.ReadReply)
		if len(r.Damaged) != 1 || r.Damaged[0] != (protocol.Range{From: 1, To: protocol.MaxLSN}) {
			t.Errorf("a read gets %+v", r)
		}
		if r := h.c.call(h.w.open(2)).(*protocol.OpenReply); r.Status != protocol.StatusUnavailable {
			t.Errorf("an open gets %+v", r)
		}
		stopNode(t, h.Node)
	}
}

// A node that has lost data restores the logs that it does not know from their metadata (D5).
func TestTheOldShardDoesNotRecallALogThatItHandedOver(t *testing.T) {
	h := startHanding(t)
	h.onThread(func(t *thread) bool { t.core.Forgot(); return true })
	installed := h.w.activate(h.c.inc, 1, 1)
	installed.Settings.Peers = []protocol.Incarnation{h.c.inc}
	recall := func(shard.Step) {
		h.threads[0].notify(&repairResult{log: h.w.log,
			recorded: &protocol.Recorded{Epoch: 1, Installed: installed}})
	}
	h.mustHandOver(recall)
	recall(shard.StepDone)
	h.wantIn(1)
}

func TestAFrozenLogResumesIfItsHandoverFails(t *testing.T) {
	h := startHanding(t)
	err := h.handOver(func(s shard.Step) {
		switch s {
		case shard.StepFreeze:
			h.c.ack(h.w.activate(h.c.inc, 2, 2), protocol.StatusOK)
		case shard.StepResume:
			h.c.send(h.next())
		}
	})
	if ms, _ := h.c.receive(); !errors.Is(err, shard.ErrUnsettled) ||
		ms[0].(*protocol.Ack).Status != protocol.StatusOK {
		t.Fatalf("%v; the append gets %+v", err, ms[0])
	}
	h.wantIn(0)
}
