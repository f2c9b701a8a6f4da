package node

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/protocol"
)

// modelClient is a client with one sender, which keeps as much queued as it may.
type modelClient struct {
	by     *caller
	logs   int
	deaf   bool // it ignores the credit, as clients of earlier releases do
	credit int  // as last told

	queued, committed int
	nextLog           int
}

// crowdModel runs a shard's backlog and creditor on a clock of its own.
type crowdModel struct {
	backlog
	creditor
	clients []*modelClient
	now     protocol.Time
	drains  int // bytes in a millisecond
}

func (m *crowdModel) join(count int, like modelClient) (joined []*modelClient) {
	for range count {
		c := like
		c.credit = protocol.LeastCredit
		joined = append(joined, &c)
	}
	m.clients = append(m.clients, joined...)
	return joined
}

// run returns the lengths of the queue in the last second of the given number.
func (m *crowdModel) run(seconds int) (queues []int) {
	const message, turnMS = 32 << 10, 10
	for range seconds * 1000 / turnMS {
		m.now += turnMS * protocol.Millisecond
		queue := 0
		for i, c := range m.clients {
			address := ring.AddrFrom(netip.AddrPortFrom(netip.IPv6Loopback(), uint16(i)))
			for ; c.queued+message <= c.credit; c.queued += message {
				c.nextLog = (c.nextLog + 1) % c.logs
				it := item{size: message, from: origin{remote: remote{to: address, by: c.by}}}
				m.push(m.now, protocol.LogID(100*i+c.nextLog), it, true)
			}
			queue += c.queued
		}
		batch := m.serve(turnMS * m.drains)
		m.note(m.now, batch, &m.senders)
		queues = append(queues, queue)
	}
	return queues[len(queues)-1000/turnMS:]
}

func (m *crowdModel) serve(most int) (batch int) {
	defer m.drop()
	for q := m.nextTurn(); q != nil && batch < most; q = m.nextTurn() {
		m.NoteWait(m.beginTurn(m.now, q))
		c := m.clients[q.log/100]
		for end := min(batch+protocol.TurnBytes, most); batch < end && q.head() != nil; {
			size := q.head().size
			m.senders.charge(q.head().sender, int64(size))
			m.pop(q)
			batch += size
			c.queued -= size
			c.committed += size
		}
		granted := int(m.grant(c.by.tenant(), &m.senders))
		switch {
		case c.deaf:
			c.credit = protocol.MostCredit
		case granted == 0:
			c.credit = min(2*c.credit, protocol.MostCredit)
		default:
			c.credit = granted
		}
	}
	return batch
}

func TestCreditBoundsTheQueueWhateverTheNumberOfClients(t *testing.T) {
	for _, clients := range []int{2, 8, 32, 128} {
		m := crowdModel{drains: 200 << 10}
		m.join(clients, modelClient{logs: 1})
		queues := m.run(6)
		want := max(protocol.ShortQueue, clients*protocol.TurnBytes)
		if slices.Min(queues) < want/4 || slices.Max(queues) > 2*want {
			t.Errorf("with %d clients, the queue has %d to %d bytes, want about %d",
				clients, slices.Min(queues), slices.Max(queues), want)
		}
		for !m.empty() {
			m.serve(protocol.MostCredit)
		}
		m.clients = nil
		m.run(2)
		if m.Credit() != 0 {
			t.Errorf("all clients have died, and the credit stays at %d bytes", m.Credit())
		}
	}
}

func TestASlowShardDrainsItsQueueWithinTheDeadline(t *testing.T) {
	m := crowdModel{drains: 4 << 10}
	m.join(128, modelClient{logs: 1})
	if seconds := slices.Max(m.run(30)) / m.drains / 1000; seconds > 3 {
		t.Errorf("the queue takes %d seconds to drain", seconds)
	}
}

// share runs the model, and returns the part of all bytes that some clients commit.
func (m *crowdModel) share(of []*modelClient) float64 {
	m.run(3)
	for _, c := range m.clients {
		c.committed = 0
	}
	m.run(3)
	sum := func(clients []*modelClient) (bytes float64) {
		for _, c := range clients {
			bytes += float64(c.committed)
		}
		return bytes
	}
	return sum(of) / sum(m.clients)
}

func TestTenantsShareAShardEquallyWhateverTheirClients(t *testing.T) {
	m := crowdModel{drains: 200 << 10}
	one := m.join(1, modelClient{logs: 1, by: &caller{account: &account{tenant: new(tenant)}}})
	m.join(32, modelClient{logs: 8, by: &caller{account: &account{tenant: new(tenant)}}})
	if share := m.share(one); share < 0.45 || share > 0.55 {
		t.Errorf("a tenant with one client has %.2f of the bytes, beside one with 32", share)
	}
}

func TestClientsThatIgnoreTheCreditStarveNobody(t *testing.T) {
	m := crowdModel{drains: 200 << 10}
	obeying := m.join(4, modelClient{logs: 1})
	m.join(4, modelClient{logs: 8, deaf: true})
	if share := m.share(obeying); share < 0.4 || share > 0.6 {
		t.Errorf("half of the clients obey the credit, and have %.2f of the bytes", share)
	}
}

// A sender's account ends with its queue, so senders with little in flight always begin anew.
func TestSendersThatComeAndGoStarveNobody(t *testing.T) {
	var b backlog
	push := func(port uint16) {
		address := ring.AddrFrom(netip.AddrPortFrom(netip.IPv6Loopback(), port))
		b.push(1, protocol.LogID(port), item{size: protocol.TurnBytes, from: origin{remote: remote{to: address}}}, true)
	}
	push(1)
	push(1)
	push(2)
	push(3)
	for turn := 0; b.waits(1); turn++ {
		if turn > 20 {
			t.Fatal("the sender that stays gets no second turn")
		}
		q := b.nextTurn()
		log := q.log
		b.beginTurn(1, q)
		b.senders.charge(q.head().sender, protocol.TurnBytes)
		b.pop(q)
		b.drop()
		if log != 1 {
			push(uint16(log))
		}
	}
}
