package heal

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/network/wire"
)

const (
	// orderLife is how long a node keeps an order for clients that ask late.
	orderLife = 10 * time.Second
	// maxOrders bounds the orders that a node keeps.
	maxOrders = 4096
)

// board is a node's copy of the leader's recent orders and of its status.
type board struct {
	process string // part of each cursor, so that a cursor from another process is recognized

	mu       sync.Mutex
	orders   []posted // oldest first
	last     uint64   // the number of the newest order
	news     chan struct{}
	status   Status
	statusAt time.Time
}

type posted struct {
	wire.Order
	number uint64
	at     time.Time
}

func (b *board) init(process string) { b.process, b.news = process, make(chan struct{}) }

// post stores an update from the leader. If it has orders, or the running nodes have changed, post
// wakes the clients that wait.
func (b *board) post(u *update) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	changed := len(u.Orders) > 0 || !slices.Equal(u.Status.Running, b.status.Running)
	b.status, b.statusAt = u.Status, now
	for _, o := range u.Orders {
		b.last++
		b.orders = append(b.orders, posted{o, b.last, now})
	}
	for len(b.orders) > maxOrders || len(b.orders) > 0 && now.Sub(b.orders[0].at) > orderLife {
		b.orders = b.orders[1:]
	}
	if changed {
		b.last++
		close(b.news)
		b.news = make(chan struct{})
	}
}

// read returns the orders after a cursor that the filter accepts. The channel is closed when there
// is more to read.
func (b *board) read(cursor string, visible func(log string) bool) (wire.Orders, <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var after uint64
	if number, ours := strings.CutPrefix(cursor, b.process+"-"); ours {
		after, _ = strconv.ParseUint(number, 10, 64) // a malformed cursor gets everything
	}
	out := wire.Orders{Cursor: fmt.Sprintf("%s-%d", b.process, b.last), Nodes: b.status.Running}
	for _, p := range b.orders {
		if p.number > after && time.Since(p.at) <= orderLife && visible(p.Name) {
			out.Orders = append(out.Orders, p.Order)
		}
	}
	return out, b.news
}

// latest returns the leader's last status, and its age.
func (b *board) latest() (Status, time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.status, time.Since(b.statusAt)
}
