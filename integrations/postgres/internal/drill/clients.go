package drill

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/ledger"
)

// CreateTable creates the table that Clients write to.
const CreateTable = "CREATE TABLE ledger (id bigint, value text)"

// Clients insert the writes of a ledger into a server. The zero value is ready to use.
type Clients struct {
	ledger.Ledger
	// Pause is how long each client rests between commits.
	Pause time.Duration

	latest *ledger.Load
}

// Start runs clients that commit until their connection fails or stop is called.
func (c *Clients) Start(ctx context.Context, server *pgtest.Server, clients int) (stop func()) {
	c.latest = c.Ledger.Start(ctx, clients, c.Pause, func(ctx context.Context) (ledger.Session, error) {
		return connect(ctx, server.DSN())
	})
	return c.latest.Stop
}

// AwaitMore waits for n more acknowledgements. It gives up if a program fails, or a client of the
// latest Start.
func (c *Clients) AwaitMore(ctx context.Context, site *Site, n int) error {
	goal := c.Acknowledged() + n
	return pgtest.Poll(ctx, "commits to be acknowledged", func() (bool, error) {
		return c.Acknowledged() >= goal, errors.Join(c.latest.Err(), site.Check())
	})
}

// Lost returns the number of acknowledged rows that are missing from the server. Stop the clients
// first.
func (c *Clients) Lost(ctx context.Context, server *pgtest.Server) (int, error) {
	rows, err := server.Query(ctx, "SELECT string_agg(id || ' ' || value, ' ') FROM ledger")
	if err != nil {
		return 0, err
	}
	return c.Ledger.Lost(rows)
}

func connect(ctx context.Context, dsn string) (ledger.Session, error) {
	config, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return ledger.Session{}, err
	}
	// If the wait for the standby is cancelled, PostgreSQL reports success with a warning.
	var warned bool
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warned = warned || n.SeverityUnlocalized == "WARNING" }
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return ledger.Session{}, err
	}

	put := func(ctx context.Context, id int64, value string) error {
		warned = false
		_, err := pgtest.Exec(ctx, conn, fmt.Sprintf("INSERT INTO ledger VALUES (%d, '%s')", id, value))
		if err == nil && warned {
			return ledger.ErrUnconfirmed
		}
		return err
	}
	return ledger.Session{Put: put, Close: func() { _ = conn.Close(ctx) }}, nil // the server may be dead
}
