package node

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// The model's clients always have their credit in flight, and learn a new one a few turns late.
func TestCreditKeepsTheQueueShortWhateverTheNumberOfClients(t *testing.T) {
	const drains = 200 << 10 // bytes in a millisecond
	var c creditor
	now := protocol.Time(1)
	run := func(clients int) (shortest, longest int) {
		told := make([]uint32, 30)
		var queues []int
		for turn := range 4000 {
			credit := int(told[turn%len(told)])
			if credit == 0 {
				credit = mostCredit
			}
			queue := clients * credit
			batch := min(queue, drains)
			now += protocol.Millisecond
			c.note(now, batch, queue-batch, false)
			told[turn%len(told)] = c.credit
			queues = append(queues, queue)
		}
		return slices.Min(queues[3000:]), slices.Max(queues[3000:])
	}
	for _, clients := range []int{8, 100, 2, 32} {
		if shortest, longest := run(clients); shortest < leastQueue/4 || longest > 3*leastQueue/2 {
			t.Errorf("with %d clients, the queue has %d to %d bytes, want about %d",
				clients, shortest, longest, leastQueue)
		}
	}
	run(0)
	if c.credit != 0 {
		t.Errorf("all clients have died, and the credit stays at %d bytes", c.credit)
	}
}

func TestUnreadRequestsLowerTheCredit(t *testing.T) {
	var c creditor
	c.note(creditEvery, maxBatchBytes, 0, false)
	if c.credit != 0 {
		t.Fatalf("one full batch lowers the credit to %d bytes", c.credit)
	}
	c.note(2*creditEvery, maxBatchBytes, 0, true)
	if c.credit != mostCredit/2 {
		t.Errorf("with more in the socket, the credit is %d bytes, want %d", c.credit, mostCredit/2)
	}
}
