//go:build linux

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/dbhost"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

// ledger remembers the writes that servers have acknowledged. It outlives the servers.
type ledger struct {
	largeBytes int // the size of every 32nd value

	lastID       atomic.Int64
	mu           sync.Mutex
	acknowledged []int64
}

// value returns the letters that are stored under id.
func (l *ledger) value(id int64) string {
	rng := rand.New(rand.NewPCG(uint64(id), 0))
	text := make([]byte, 1+rng.IntN(200))
	if id%32 == 0 {
		text = make([]byte, l.largeBytes)
	}
	for i := range text {
		text[i] = 'a' + byte(rng.IntN(26))
	}
	return string(text)
}

func (l *ledger) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acknowledged)
}

// lost returns how many acknowledged writes are missing from rows. The rows are alternating IDs and
// values, separated by white space. A row that no client wrote is an error.
func (l *ledger) lost(rows string) (lost int, err error) {
	present := make([]bool, l.lastID.Load()+1)
	fields := strings.Fields(rows)
	for ; len(fields) >= 2; fields = fields[2:] {
		id, err := strconv.ParseInt(fields[0], 10, 64)
		if err != nil || id < 1 || id >= int64(len(present)) || present[id] || fields[1] != l.value(id) {
			break
		}
		present[id] = true
	}
	if len(fields) > 0 {
		return 0, violation.Errorf("the row %.40q is damaged, is a duplicate, or was never written", fields[0])
	}
	for _, id := range l.acknowledged {
		if !present[id] {
			lost++
		}
	}
	return lost, nil
}

// session is one client's connection.
type session interface {
	// put returns nil if the server acknowledged the write.
	put(id int64, value string) error
	close()
}

// write puts the next value, and remembers it if the server acknowledges it.
func (l *ledger) write(s session) error {
	id := l.lastID.Add(1)
	if err := s.put(id, l.value(id)); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, id)
	return nil
}

// load is a set of running clients. Each client writes until its connection fails.
type load struct {
	ledger   *ledger
	ctx      context.Context
	cancel   context.CancelFunc
	failed   chan error
	progress chan struct{}
	clients  sync.WaitGroup
}

func (l *ledger) start(ctx context.Context, clients int, connect func(context.Context) (session, error)) *load {
	w := &load{ledger: l, failed: make(chan error, clients), progress: make(chan struct{}, 1)}
	w.ctx, w.cancel = context.WithCancel(ctx)
	for range clients {
		w.clients.Go(func() { w.failed <- w.client(connect) })
	}
	return w
}

func (w *load) client(connect func(context.Context) (session, error)) error {
	s, err := connect(w.ctx)
	if err != nil {
		return err
	}
	defer s.close()
	// The pause bounds the data that piles up while a backup runs on a slow machine.
	for ; ; time.Sleep(time.Millisecond) {
		if err := w.ledger.write(s); err != nil {
			return err
		}
		select {
		case w.progress <- struct{}{}:
		default:
		}
	}
}

// await waits for n more acknowledgements.
func (w *load) await(n int) error { return w.awaitWithin(n, dbhost.Patience) }

func (w *load) awaitWithin(n int, limit time.Duration) error {
	timeout := time.After(limit)
	for goal := w.ledger.count() + n; w.ledger.count() < goal; {
		select {
		case <-w.progress:
		case err := <-w.failed:
			return fmt.Errorf("a client failed: %w", err)
		case <-timeout:
			return fmt.Errorf("the server did not acknowledge %d writes within %v", n, limit)
		}
	}
	return nil
}

// stop gives the clients a moment to read the last replies of a dead server, and then ends them.
func (w *load) stop() {
	defer w.cancel()
	defer time.AfterFunc(2*time.Second, w.cancel).Stop()
	w.clients.Wait()
}
