package test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// groupAt returns a group that a gateway coordinates.
func (f *fleet) groupAt(gateway int) string {
	w := f.dial(gateway)
	for i := 0; ; i++ {
		if group := fmt.Sprint("g", i); w.coordinator(group) == gateway {
			return group
		}
	}
}

func (w *wire) coordinator(group string) int {
	return int(w.ask(&kmsg.FindCoordinatorRequest{CoordinatorKey: group}).(*kmsg.FindCoordinatorResponse).NodeID)
}

// cut makes some addresses unreachable for the senders that a selector of "ip rule" names.
func (f *fleet) cut(senders string, addresses ...string) (heal func()) {
	if rules := run(f.t, exec.Command("ip", "rule"), ""); !strings.Contains(rules, "100:\tfrom all lookup local") {
		f.t.Fatal("this test changes routes; 'make test-kafka' gives it a network namespace")
	}
	var rules string
	for _, address := range addresses {
		_, port, _ := net.SplitHostPort(address)
		rules += fmt.Sprintf("rule add pref 10 %s dport %s unreachable\n", senders, port)
	}
	run(f.t, exec.Command("ip", "-batch", "-"), rules)
	return func() { run(f.t, exec.Command("ip", "-batch", "-"), strings.ReplaceAll(rules, "add", "del")) }
}

// cutFromNodes leaves a gateway reachable for its clients.
func (f *fleet) cutFromNodes(gateway int) (heal func()) {
	return f.cut(fmt.Sprintf("uidrange %d-%[1]d", firstUser+gateway), f.Addresses()...)
}

func (f *fleet) freeze(gateway int) (heal func()) {
	f.gateways[gateway].Pause()
	return f.gateways[gateway].Resume
}

// pass lets a fault last. Its length is the test's input, so there is no condition to wait for.
func (f *fleet) pass(length time.Duration) {
	select {
	case <-time.After(length):
	case <-f.t.Context().Done():
	}
}

// replaceAtOnce restarts the other of two gateways with little patience, and connects to it.
func (f *fleet) replaceAtOnce(old int) *wire {
	g := f.gateways[1-old]
	cluster.Must(f.t, g.Stop())
	g.Args = append(g.Args, "--takeover=3s")
	cluster.Must(f.t, g.Start(f.t.Context()))
	return f.dial(1 - old)
}

func TestAReplacedGatewayGivesNoStaleAnswer(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*fleet, int) func(){"frozen": (*fleet).freeze,
		"cut off": (*fleet).cutFromNodes} {
		t.Run(name, func(t *testing.T) {
			// Only the successor is impatient. The old gateway would otherwise just hang up.
			f := startFleet(t, 2, "--timeout=5s")
			before := f.dial(0).describe("spread").Partitions[0]
			old := int(before.Leader)
			w := f.dial(old)
			group := f.groupAt(old)
			id := w.newProducer()
			w.produce("spread", from(id, 0, "a"))
			code(t, "a commit at the old gateway", w.commit(commit(group, "spread", 1, "")), nil)

			heal := fault(f, old)
			next := f.replaceAtOnce(old)
			awaitCode(t, "a produce at the successor", nil, func() int16 {
				return next.tryProduce("spread", from(id, 1, "b"))
			})
			awaitCode(t, "a commit at the successor", nil, func() int16 {
				return next.commit(commit(group, "spread", 2, ""))
			})
			if epoch := next.describe("spread").Partitions[0].LeaderEpoch; epoch <= before.LeaderEpoch {
				t.Fatalf("the successor has the leader epoch %d; want one above %d", epoch, before.LeaderEpoch)
			}
			again := produce("spread", from(id, 1, "b"))
			again.TimeoutMillis = 1
			questions := map[kmsg.Request]*wire{}
			for _, req := range []kmsg.Request{listOffset("spread", latest), committed(group, "spread"),
				fetch("spread", 2, 99), fetch("spread", 1, 99),
				again} {
				questions[req] = f.dial(old)
				questions[req].send(req)
			}
			if name == "frozen" {
				heal()
			}
			for req, w := range questions {
				r, err := w.receive(req)
				if err != nil {
					continue // hanging up is no answer
				}
				if right, c := isFresh(r); !right && !kerr.IsRetriable(errorOf(c)) {
					t.Errorf("the answer to %T lacks the second record, and its error %v is not retriable",
						req, errorOf(c))
				}
			}
			if name != "frozen" {
				heal()
			}
			equal(t, "the records at the returned gateway", f.awaitRecords(old, "spread"), []record{
				{offset: 0, value: "a"},
				{offset: 1, value: "b"},
			})
		})
	}
}

// awaitRecords returns the records of a short topic, once a gateway that was cut off serves them.
// Like a client, it connects again after a hang-up, because a renewal of the gateway's session that
// began during the fault can still fail after it.
func (f *fleet) awaitRecords(gateway int, topic string) (all []record) {
	f.t.Helper()
	wait.For(f.t, "the gateway's return", func() bool {
		w := f.dial(gateway)
		req := fetch(topic, 0, 1<<20)
		w.send(req)
		reply, err := w.receive(req)
		if err != nil {
			return false
		}
		p := &reply.(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if p.ErrorCode != 0 {
			return false
		}
		var next int64
		all, next = records(p, 0)
		return next == p.HighWatermark
	})
	return all
}

// isFresh reports whether a reply knows of the second record. A gateway that has joined again does.
func isFresh(r kmsg.Response) (bool, int16) {
	switch r := r.(type) {
	case *kmsg.ListOffsetsResponse:
		return r.Topics[0].Partitions[0].Offset == 2, r.Topics[0].Partitions[0].ErrorCode
	case *kmsg.OffsetFetchResponse:
		return r.Topics[0].Partitions[0].Offset == 2, r.ErrorCode
	case *kmsg.FetchResponse:
		return r.Topics[0].Partitions[0].HighWatermark == 2, r.Topics[0].Partitions[0].ErrorCode
	}
	p := r.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	return p.BaseOffset == 1, p.ErrorCode
}

func TestABatchWithAnUnknownOutcomeAppearsOnce(t *testing.T) {
	f := startFleet(t, 2, "--timeout=5s")
	old := int(f.dial(0).describe("spread").Partitions[0].Leader)
	w := f.dial(old)
	id := w.newProducer()
	w.produce("spread", from(id, 0, "a"))
	f.Nodes[0].Pause()
	f.Nodes[1].Pause()
	req := produce("spread", from(id, 1, "b"))
	req.TimeoutMillis = 1
	for range 2 {
		_, c := w.produced(w.ask(req))
		code(t, "a produce without a quorum", c, kerr.RequestTimedOut)
	}
	if err := errorOf(w.fetch("spread", 2, 99).ErrorCode); !kerr.IsRetriable(err) {
		t.Fatalf("a fetch behind the uncommitted batch got the error %v; want one that is retriable", err)
	}
	f.gateways[old].Kill()
	f.Nodes[0].Resume()
	f.Nodes[1].Resume()
	next := f.replaceAtOnce(old)
	wait.For(t, "the first offset", func() bool {
		base, c := next.produced(next.ask(req))
		if base != 1 && !kerr.IsRetriable(errorOf(c)) {
			t.Fatalf("the repeated batch got the offset %d and the error %v; want offset 1, or a retriable error",
				base, errorOf(c))
		}
		return base == 1
	})
	equal(t, "the records at the successor", next.readAll("spread"), []record{
		{offset: 0, value: "a"},
		{offset: 1, value: "b"},
	})
}

func TestAStoppedGatewayHandsOverAtOnce(t *testing.T) {
	f := startFleet(t, 2, "--takeover=1h")
	old := int(f.dial(0).describe("spread").Partitions[0].Leader)
	f.dial(old).produce("spread", batchOf("a"))
	cluster.Must(t, f.gateways[old].Stop())
	next := f.dial(1 - old)
	awaitCode(t, "asking the successor for the end", nil, func() int16 {
		return next.offset("spread", latest).ErrorCode
	})
	equal(t, "the records at the successor", next.readAll("spread"), []record{{offset: 0, value: "a"}})
	cluster.Must(t, f.gateways[old].Start(t.Context()))
}

func TestACutOffGatewaySendsItsClientsAway(t *testing.T) {
	f := startFleet(t, 1, "--takeover=1s")
	w := f.dial(0)
	w.produce("spread", batchOf("a"))
	heal := f.cutFromNodes(0)
	if !w.hangsUp(produce("spread", batchOf("b"))) {
		t.Fatal("a gateway that is cut off answered a produce; want the connection closed")
	}
	heal()
	wait.For(t, "its return", func() bool { return !f.dial(0).hangsUp(metadata("spread")) })
}

// A member that was dropped unheard would read on beside the next owner of its partitions.
func TestSessionsWaitWhileTheGatewayCannotHear(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*fleet, int) func(){
		"frozen": (*fleet).freeze, "cut off": (*fleet).cutFromNodes,
	} {
		t.Run(name, func(t *testing.T) {
			const session = 9 * time.Second
			f := startFleet(t, 1, "--takeover=2s")
			w := f.dial(0)
			w.ask(alterGroup("g", "consumer.session.timeout.ms", fmt.Sprint(session.Milliseconds())))
			m := firstBeat("g", "m", "spread")
			w.owns(m)

			heal := fault(f, 0)
			f.pass(session + time.Second)
			heal()
			wait.For(t, "the gateway's return", func() bool { return !f.dial(0).hangsUp(metadata("spread")) })
			w = f.dial(0)
			var err error
			wait.For(t, "an answer", func() bool {
				err = errorOf(w.beat(m).ErrorCode)
				return !kerr.IsRetriable(err)
			})
			cluster.Must(t, err)
		})
	}
}

func TestLibrdkafkaGetsItsOffsetsFromACoordinatorThatHasMoved(t *testing.T) {
	f := startFleet(t, 2)
	group := f.groupAt(1)
	cluster.Must(t, f.gateways[1].Stop())
	w := f.dial(0)
	awaitCode(t, "a produce", nil, func() int16 { return w.tryProduce("spread", batchOf("k=first")) })
	consumer := drive(t, "python3", "testdata/late_offsets.py", f.gateways[0].Address, group)
	must(consumer.FirstLine(t.Context()))

	cluster.Must(t, f.gateways[1].Start(t.Context()))
	wait.For(t, "the group's return", func() bool { return w.coordinator(group) == 1 })
	must(fmt.Fprintln(consumer.commands))
	cluster.Must(t, consumer.Wait())
	equal(t, "what it has read", consumer.Stdout(), "connected\nfirst\n")
}

// After an orderly end of a new connection, franz-go would give up its records.
func TestAGatewayInTroubleResetsItsConnections(t *testing.T) {
	f := startFleet(t, 1, "--takeover=2s")
	expectReset := func(when string, w *wire) {
		// If the dial has seen the reset, the connection is a closed pipe.
		_, err := w.receive(metadata("t"))
		if !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("a connection %s ends with %v", when, err)
		}
	}

	old := f.dial(0)
	heal := f.cutFromNodes(0)
	defer heal()
	expectReset("from before the cut", old)
	expectReset("during the cut", f.dial(0))
}
