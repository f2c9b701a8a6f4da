package drill

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

// Ledger inserts numbered rows and remembers those that the server acknowledged. It can outlive a
// server. The zero value is ready to use.
type Ledger struct {
	// Pause is how long each client rests between commits.
	Pause time.Duration

	lastID atomic.Int64

	mu           sync.Mutex
	acknowledged []int64
	longest      time.Duration
	starts       int
	failure      error // of a client of the latest Start
}

// Start runs clients that commit until their connection fails or stop is called.
func (l *Ledger) Start(ctx context.Context, server *pgtest.Server, clients int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	l.mu.Lock()
	l.starts++
	start := l.starts
	l.failure = nil
	l.mu.Unlock()
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			err := l.client(ctx, server.DSN())
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.starts == start {
				l.failure = fmt.Errorf("a client failed: %w", err)
			}
		})
	}
	return func() {
		cancel()
		wg.Wait()
	}
}

func (l *Ledger) client(ctx context.Context, dsn string) error {
	config, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return err
	}
	// If the wait for the standby is cancelled, PostgreSQL reports success with a warning.
	var warned bool
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warned = warned || n.SeverityUnlocalized == "WARNING" }
	c, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	for ; ; time.Sleep(l.Pause) {
		id, began := l.lastID.Add(1), time.Now()
		warned = false
		if _, err := pgtest.Exec(ctx, c, fmt.Sprintf("INSERT INTO ledger VALUES (%d)", id)); err != nil {
			return err
		}
		if !warned {
			l.mu.Lock()
			l.acknowledged, l.longest = append(l.acknowledged, id), max(l.longest, time.Since(began))
			l.mu.Unlock()
		}
	}
}

// Acknowledged returns the number of acknowledged commits.
func (l *Ledger) Acknowledged() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acknowledged)
}

// TakeLongest returns the longest wait among the commits acknowledged since the previous call.
func (l *Ledger) TakeLongest() (longest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	longest, l.longest = l.longest, 0
	return longest
}

// AwaitMore waits for n more acknowledgements. It gives up if a client or a program fails.
func (l *Ledger) AwaitMore(ctx context.Context, site *Site, n int) error {
	goal := l.Acknowledged() + n
	return pgtest.Poll(ctx, "commits to be acknowledged", func() (bool, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.acknowledged) >= goal, errors.Join(l.failure, site.Check())
	})
}

// Lost returns the number of acknowledged rows that are missing from the server. Stop the clients
// first.
func (l *Ledger) Lost(ctx context.Context, server *pgtest.Server) (int, error) {
	rows, err := server.Query(ctx, "SELECT string_agg(id::text, ' ') FROM ledger")
	if err != nil {
		return 0, err
	}
	present := make([]bool, l.lastID.Load()+1)
	for row := range strings.FieldsSeq(rows) {
		id, err := strconv.Atoi(row)
		if err != nil || id < 1 || id >= len(present) || present[id] {
			return 0, violation.Errorf("the server has the row %q, which is a duplicate or was never inserted", row)
		}
		present[id] = true
	}
	lost := 0
	for _, id := range l.acknowledged {
		if !present[id] {
			lost++
		}
	}
	return lost, nil
}
