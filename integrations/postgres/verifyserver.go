package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// statementTimeout bounds a statement in the scratch server, which may read a huge table.
const statementTimeout = 24 * time.Hour

// checkable lets the scratch server start without the original's locales, survive the crash of a
// check, and hide no damage.
var checkable = map[string]string{
	"lc_monetary": "C", "lc_numeric": "C", "lc_time": "C", "restart_after_crash": "on", "exit_on_error": "off",
	"ignore_invalid_pages": "off", "ignore_checksum_failure": "off", "zero_damaged_pages": "off",
}

// sessionSettings override what a database or a role may have set. Only a prepared transaction that
// could not be rolled back holds a lock in the scratch server, and it would do so for ever.
var sessionSettings = map[string]string{
	"client_encoding": "SQL_ASCII", "lc_messages": "C", "lock_timeout": "10s", "role": "none", "jit": "off",
	"default_transaction_read_only": "off", "default_transaction_isolation": "read committed",
	"session_preload_libraries": "", "local_preload_libraries": "", "synchronous_commit": "local",
	"exit_on_error": "off", "ignore_checksum_failure": "off", "zero_damaged_pages": "off",
	"standard_conforming_strings": "on",
}

// scratchServer is the server that a verification has restored. It is thrown away afterwards, so
// the checks may change it.
type scratchServer struct {
	socket, port, user string
	major              int
}

// scratchSession is a superuser's connection to one of its databases.
type scratchSession struct{ *conn }

// connect waits while the server recovers from the crash of an earlier session.
func (s scratchServer) connect(ctx context.Context, database string) (scratchSession, error) {
	config, err := pgconn.ParseConfig("host=/ port=1 sslmode=disable channel_binding=disable connect_timeout=60")
	if err != nil {
		return scratchSession{}, err
	}
	port, err := strconv.ParseUint(s.port, 10, 16)
	if err != nil {
		return scratchSession{}, err
	}
	// The environment describes another server.
	config.Host, config.Port, config.User, config.Database = s.socket, uint16(port), s.user, database
	config.Password, config.RequireAuth, config.ValidateConnect = "", "", nil
	config.RuntimeParams = maps.Clone(sessionSettings)
	if s.major >= 17 {
		config.RuntimeParams["transaction_timeout"], config.RuntimeParams["event_triggers"] = "0", "off"
	}

	for began := time.Now(); ; {
		c, err := host{"the scratch server", config}.connect(ctx, modeSQL, toolName)
		if err == nil {
			session := scratchSession{c}
			// In the settings above, it would hide the database's own path from checkIndex.
			if _, err = session.run(ctx, "SET search_path = pg_catalog"); err == nil {
				return session, nil
			}
			c.close()
		}
		restarting := strings.HasPrefix(sqlState(err), "57P") || errors.Is(err, errSessionLost) ||
			errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, io.ErrUnexpectedEOF)
		if !restarting || time.Since(began) > DefaultPatience || retry.Sleep(ctx, tickEvery) != nil {
			return scratchSession{}, err
		}
	}
}

var errSessionLost = errors.New("the server's process has died, perhaps for lack of memory")

// run returns the rows of all statements as text.
func (s scratchSession) run(ctx context.Context, sql string) (rows [][]string, err error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	results, err := s.Exec(ctx, sql).ReadAll()
	if err != nil && sqlState(err) == "" {
		return nil, fmt.Errorf("%w: %w", cmp.Or(ctx.Err(), errSessionLost), err)
	} else if err != nil {
		return nil, err
	}
	for _, result := range results {
		for _, values := range result.Rows {
			row := make([]string, len(values))
			for i, value := range values {
				row[i] = string(value)
			}
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// rollBackPrepared releases the locks of the database's prepared transactions.
func (s scratchSession) rollBackPrepared(ctx context.Context) error {
	names, err := s.run(ctx, "SELECT quote_literal(gid) FROM pg_prepared_xacts WHERE database = current_database()")
	for _, name := range names {
		if _, err := s.run(ctx, "ROLLBACK PREPARED "+name[0]); err != nil {
			return err
		}
	}
	return err
}

// install returns the quoted schema of an extension, which the database may have in any schema.
// It updates the extension, because pg_upgrade keeps old versions, which lack some checks.
func (s scratchSession) install(ctx context.Context, extension string) (string, error) {
	rows, err := s.run(ctx, fmt.Sprintf(`UPDATE pg_event_trigger SET evtenabled = 'D'; COMMIT;
		CREATE EXTENSION IF NOT EXISTS %[1]s SCHEMA pg_catalog; ALTER EXTENSION %[1]s UPDATE;
		SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = '%[1]s'`, extension))
	if err != nil {
		return "", err
	}
	if len(rows) != 1 {
		return "", errors.New("the catalog does not list it")
	}
	return rows[0][0], nil
}
