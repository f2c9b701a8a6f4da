package memnet

import (
	"net"
	"net/netip"
	"os"
	"time"
)

// packet is a datagram, or a part of a stream. Without data, it is the end of the stream.
type packet struct {
	from netip.AddrPort
	data []byte
	due  time.Time
}

// queue has the packets on their way to one reader. It has no limit, because net/http holds a
// sync.Mutex while it writes, and a wait for that would stop the clock.
type queue struct {
	network *Network
	to      netip.Addr
	changed chan struct{}

	// The network's lock guards these.
	packets  []packet
	deadline time.Time
	closed   bool
	ofStream bool
	silenced bool // see Network.Silence
}

func (n *Network) newQueue(to netip.Addr) *queue {
	q := &queue{network: n, to: to, changed: make(chan struct{}, 1)}
	n.queues[q] = struct{}{}
	return q
}

func (q *queue) wake() {
	select {
	case q.changed <- struct{}{}:
	default:
	}
}

// add copies data to the queue. The caller holds the network's lock.
func (q *queue) add(from netip.AddrPort, data []byte) {
	if q.closed || q.silenced {
		return
	}
	due := time.Now().Add(Delay + q.network.lag/2)
	if rate := q.network.rates[from.Addr()]; rate > 0 {
		if last := len(q.packets) - 1; last >= 0 && q.packets[last].due.After(due) {
			due = q.packets[last].due
		}
		due = due.Add(time.Duration(len(data)) * time.Second / time.Duration(rate))
	}
	q.packets = append(q.packets, packet{from: from, data: append([]byte(nil), data...), due: due})
	if len(q.packets) == 1 {
		q.wake()
	}
}

func (q *queue) closeLocked() {
	q.closed = true
	q.packets = nil
	delete(q.network.queues, q)
	q.wake()
}

func (q *queue) setDeadline(t time.Time) {
	q.network.mu.Lock()
	defer q.network.mu.Unlock()
	q.deadline = t
	q.wake()
}

// await waits until the first packet has arrived, and passes it to take under the network's lock.
// That reports whether it has used the packet up.
func (q *queue) await(take func(*packet) (used bool)) error {
	q.network.mu.Lock()
	defer q.network.mu.Unlock()
	for {
		now := time.Now()
		until := q.deadline
		switch {
		case q.closed:
			q.wake() // for the next reader
			return net.ErrClosed
		case !until.IsZero() && !now.Before(until):
			return os.ErrDeadlineExceeded
		case len(q.packets) == 0 || q.network.cut(q.packets[0].from.Addr(), q.to):
		case now.Before(q.packets[0].due):
			if due := q.packets[0].due; until.IsZero() || due.Before(until) {
				until = due
			}
		default:
			if take(&q.packets[0]) {
				q.packets[0] = packet{}
				q.packets = q.packets[1:]
			}
			return nil
		}

		q.network.mu.Unlock()
		q.sleep(until)
		q.network.mu.Lock()
	}
}

// sleep waits for a change, or until a time if that is not zero.
func (q *queue) sleep(until time.Time) {
	if until.IsZero() {
		<-q.changed
		return
	}
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case <-q.changed:
	case <-timer.C:
	}
}
