package coordinator_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/coordinator"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// These tests hold the coordinator at its orders to the participants. Between real gateways, those
// moments pass too quickly.

const (
	journal = "transactions"
	name    = "cashier"
)

var places = []txn.Place{{Topic: [16]byte{1}}}

// held is a coordinator on a real log. Each of its orders waits for the test's answer.
type held struct {
	*coordinator.Coordinator
	t        *testing.T
	ctx      context.Context
	nodes    *cluster.Cluster
	orders   chan txn.Order
	votes    chan chan struct{} // each is given when the test closes it
	answers  chan txn.Answer
	failures chan error
}

func start(t *testing.T) *held {
	t.Parallel()
	nodes := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
	nodes.Create(nodes.Client(), journal, btrlog.LogOptions{})
	return takeOver(t, nodes)
}

func takeOver(t *testing.T, nodes *cluster.Cluster) *held {
	h := &held{t: t, ctx: cluster.Patient(t), nodes: nodes,
		orders: make(chan txn.Order, 1), answers: make(chan txn.Answer), failures: make(chan error, 1),
		votes: make(chan chan struct{})}
	var lastID atomic.Int64
	host := coordinator.Host{
		Send:       h.send,
		Places:     func() []txn.Place { return places },
		ProducerID: func() int64 { return lastID.Add(1) },
		Warn:       h.warn,
		Logger:     cluster.Logger(t),
		Counters:   new(coordinator.Counters),
	}

	client := nodes.Client()
	var err error
	h.Coordinator, err = coordinator.Open(t.Context(), client, nodes.Writer(client, journal),
		nodes.Reader(client, journal), host)
	cluster.Must(t, err)
	return h
}

// send outlasts its context, as a request does that is already on its way.
func (h *held) send(_ context.Context, _ []txn.Place, order txn.Order) ([]txn.Answer, error) {
	if order.Vote != nil {
		return h.vote()
	}
	h.orders <- order
	select {
	case answer := <-h.answers:
		return []txn.Answer{answer}, nil
	case <-h.t.Context().Done():
		return nil, context.Canceled
	}
}

func (h *held) vote() ([]txn.Answer, error) {
	given := make(chan struct{})
	h.votes <- given
	select {
	case <-given:
		return []txn.Answer{{}}, nil
	case <-h.t.Context().Done():
		return nil, context.Canceled
	}
}

func (h *held) warn(_ string, err error) {
	if err != nil && len(h.failures) == 0 {
		h.failures <- err
	}
}

func (h *held) nextOrder() txn.Order {
	select {
	case order := <-h.orders:
		return order
	case <-h.ctx.Done():
		h.t.Fatal("the coordinator has sent no order")
		return txn.Order{}
	}
}

func (h *held) init(was txn.Producer) (txn.Producer, error) {
	return h.Init(h.ctx, coordinator.Start{Name: name, Timeout: 600_000, Was: was})
}

func (h *held) newInstance() txn.Producer {
	p, err := h.init(txn.Producer{ID: -1, Epoch: -1})
	cluster.Must(h.t, err)
	return p
}

func (h *held) enlist(p txn.Producer) (serial int64, _ error) {
	return h.Enlist(h.ctx, txn.Enlistment{Name: name, Producer: p, Places: places})
}

// decide aborts a transaction, and returns while its marker is on its way.
func (h *held) decide(p txn.Producer) (serial int64) {
	serial, err := h.enlist(p)
	cluster.Must(h.t, err)
	_, err = h.End(h.ctx, coordinator.Ending{Name: name, Producer: p})
	cluster.Must(h.t, err)
	h.nextOrder()
	return serial
}

func TestAnInstanceThatWasReplacedCannotRecover(t *testing.T) {
	h := start(t)
	zombie := h.newInstance()
	_, err := h.enlist(zombie)
	cluster.Must(t, err)
	// The rival's request aborts that transaction, and the rival gives up before its marker.
	if _, err = h.init(txn.Producer{ID: -1, Epoch: -1}); !errors.Is(err, kerr.ConcurrentTransactions) {
		t.Fatalf("the rival gets %v", err)
	}
	h.answers <- txn.Answer{}

	if p, err := h.init(zombie); !errors.Is(err, kerr.ProducerFenced) {
		t.Errorf("the earlier instance becomes %v, with the error %v", p, err)
	}
}

func TestACommitAfterTheTimeoutIsFenced(t *testing.T) {
	h := start(t)
	p, err := h.Init(h.ctx, coordinator.Start{Name: name, Timeout: 1, Was: txn.Producer{ID: -1, Epoch: -1}})
	cluster.Must(t, err)
	_, err = h.enlist(p)
	cluster.Must(t, err)
	h.nextOrder()
	h.answers <- txn.Answer{}

	for _, raises := range []bool{false, true} {
		_, err = h.End(h.ctx, coordinator.Ending{Name: name, Producer: p, Commit: true, Raises: raises})
		if !errors.Is(err, kerr.ProducerFenced) {
			t.Errorf("with KIP-890 %t, the commit gets %v", raises, err)
		}
	}
}

func TestNoBatchJoinsATransactionThatIsDecided(t *testing.T) {
	h := start(t)
	p := h.newInstance()
	decided := h.decide(p)
	if serial, err := h.enlist(p); !errors.Is(err, kerr.ConcurrentTransactions) {
		t.Fatalf("before the marker of %d, a batch gets the serial %d, with the error %v", decided, serial, err)
	}

	h.answers <- txn.Answer{}
	if serial, err := h.enlist(p); err != nil || serial == decided {
		t.Errorf("after the marker of %d, a batch gets the serial %d, with the error %v", decided, serial, err)
	}
}

func TestALateVoteDoesNotCommitTheNextTransaction(t *testing.T) {
	h := start(t)
	p := h.newInstance()
	_, err := h.enlist(p)
	cluster.Must(t, err)
	ended := make(chan error)
	go func() {
		_, err := h.End(h.ctx, coordinator.Ending{Name: name, Producer: p, Commit: true})
		ended <- err
	}()
	vote := <-h.votes

	// The producer gives up on that request, aborts, and begins again in the same place.
	h.decide(p)
	h.answers <- txn.Answer{}
	_, err = h.enlist(p)
	cluster.Must(t, err)

	close(vote)
	if err := <-ended; !errors.Is(err, kerr.ConcurrentTransactions) {
		t.Errorf("the first request ends with %v", err)
	}
}

func TestASuccessorWritesTheMarkersWithoutBeingAsked(t *testing.T) {
	h := start(t)
	decided := h.decide(h.newInstance())
	if order := takeOver(t, h.nodes).nextOrder(); order.Mark == nil || order.Mark.Serial != decided {
		t.Errorf("the successor orders %+v, and not the marker of %d", order, decided)
	}
}

func TestARecoveryThatWasReplacedAbortsNothing(t *testing.T) {
	old := start(t)
	cluster.Must(t, old.Recover(old.ctx))
	old.nextOrder() // the survey

	successor := takeOver(t, old.nodes)
	p := successor.newInstance()
	serial, err := successor.enlist(p)
	cluster.Must(t, err)
	open := txn.Trace{Decision: txn.Decision{Serial: serial, Producer: p}, Open: true}
	old.answers <- txn.Answer{Survey: txn.Survey{Traces: []txn.Trace{open}}}

	select {
	case order := <-old.orders:
		t.Errorf("the old coordinator orders %+v", order)
	case <-old.failures:
	case <-old.ctx.Done():
		t.Error("the old coordinator's recovery does not end")
	}
}
