package ledger

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Put makes a write through one client's connection. It returns nil if the server has acknowledged
// the write.
type Put func(ctx context.Context, id int64, value string) error

// Session is one client's connection.
type Session struct {
	Put Put
	// Close returns once the client is gone, so that the next one finds no lock of it.
	Close func()
}

// Connect opens a session.
type Connect func(context.Context) (Session, error)

// ErrUnconfirmed is a result of Put after which the client goes on.
var ErrUnconfirmed = errors.New("the server has answered without a promise")

// Load is a set of running clients. Each writes until a write fails.
type Load struct {
	ledger  *Ledger
	cancel  context.CancelFunc
	clients sync.WaitGroup
	failure atomic.Pointer[error] // the first one
}

// Start starts clients, which rest for pause before each write.
func (l *Ledger) Start(ctx context.Context, clients int, pause time.Duration, connect Connect) *Load {
	ctx, cancel := context.WithCancel(ctx)
	load := &Load{ledger: l, cancel: cancel}
	for range clients {
		load.clients.Go(func() {
			err := l.runClient(ctx, pause, connect)
			load.failure.CompareAndSwap(nil, &err)
		})
	}
	return load
}

func (l *Ledger) runClient(ctx context.Context, pause time.Duration, connect Connect) error {
	session, err := connect(ctx)
	if err != nil {
		return err
	}
	defer session.Close()
	for {
		if err := retry.Sleep(ctx, pause); err != nil {
			return err
		}
		if err := l.Record(ctx, session.Put); err != nil && !errors.Is(err, ErrUnconfirmed) {
			return err
		}
	}
}

// Err returns nil while all clients go on.
func (load *Load) Err() error {
	if err := load.failure.Load(); err != nil {
		return fmt.Errorf("a client failed: %w", *err)
	}
	return nil
}

// Await waits for n more acknowledgements, as wait.Poll does. It gives up if a client fails.
func (load *Load) Await(ctx context.Context, n int) error {
	goal := load.ledger.Acknowledged() + n
	return wait.Poll(ctx, fmt.Sprint(n, " acknowledged writes"), func() (bool, error) {
		return load.ledger.Acknowledged() >= goal, load.Err()
	})
}

// Stop ends the clients at once.
func (load *Load) Stop() {
	load.cancel()
	load.clients.Wait()
}

// Drain gives the clients a moment to read the last replies of a dead server, and then ends them.
func (load *Load) Drain() {
	defer load.cancel()
	defer time.AfterFunc(2*time.Second, load.cancel).Stop()
	load.clients.Wait()
}
