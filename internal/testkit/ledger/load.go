package ledger

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Session is one client's connection.
type Session interface {
	// Put returns nil if the server has acknowledged the write.
	Put(id int64, value string) error
	Close()
}

// ErrUnconfirmed is a result of Put after which the session goes on.
var ErrUnconfirmed = errors.New("the server has answered without a promise")

// Load is a set of running clients. Each writes until its session fails.
type Load struct {
	ledger  *Ledger
	cancel  context.CancelFunc
	clients sync.WaitGroup
	failure atomic.Pointer[error] // the first one
}

// Start starts clients, which rest for pause after each write. A session must end with its context.
func (l *Ledger) Start(
	ctx context.Context, clients int, pause time.Duration, connect func(context.Context) (Session, error),
) *Load {
	ctx, cancel := context.WithCancel(ctx)
	load := &Load{ledger: l, cancel: cancel}
	for range clients {
		load.clients.Go(func() {
			session, err := connect(ctx)
			if err == nil {
				err = l.keepWriting(session, pause)
			}
			load.failure.CompareAndSwap(nil, &err)
		})
	}
	return load
}

func (l *Ledger) keepWriting(session Session, pause time.Duration) error {
	defer session.Close()
	for {
		if err := l.Record(session.Put); err != nil && !errors.Is(err, ErrUnconfirmed) {
			return err
		}
		time.Sleep(pause)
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

// Stop gives the clients a moment to read the last replies of a dead server, and then ends them.
func (load *Load) Stop() {
	defer load.cancel()
	defer time.AfterFunc(2*time.Second, load.cancel).Stop()
	load.clients.Wait()
}
