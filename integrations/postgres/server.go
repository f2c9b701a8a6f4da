package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog/integrations/postgres/internal/libpq"
)

const (
	// DefaultName is the default name of the role, the replication slot and the standby.
	DefaultName = "btrlog"
	// MinMajor is the oldest supported PostgreSQL version. That version introduced
	// READ_REPLICATION_SLOT.
	MinMajor = 15

	connectTimeout = 5 * time.Second
	queryTimeout   = 10 * time.Second
	// toolName is the application_name of connections that must never confirm a commit.
	toolName = "btrlog-tool"
)

// The SQLSTATE codes that change what this package does.
const (
	stateFileRemoved = "58P01"
	stateInUse       = "55006"
	stateDuplicate   = "42710"
	stateNoPrivilege = "42501"
	stateBadSlot     = "55000"
	stateBadPassword = "28P01"
	stateClassLogin  = "28"
)

func sqlState(err error) string {
	if e := (*pgconn.PgError)(nil); errors.As(err, &e) {
		return e.Code
	}
	return ""
}

var slotPattern = regexp.MustCompile(`^[a-z0-9_]{1,63}$`)

// checkSlotName also makes the name safe to use in a command.
func checkSlotName(name string) error {
	if !slotPattern.MatchString(name) {
		return fmt.Errorf("the slot name %q must have 1 to 63 lower-case letters, digits or underscores", name)
	}
	return nil
}

// host is one of the servers that a connection string names.
type host struct {
	address string
	config  *pgconn.Config
}

// parseHosts splits a libpq connection string into its hosts.
//
// The driver implements target_session_attrs with SQL, which a replication connection rejects. This
// package checks the server's role itself. It always selects the primary.
func parseHosts(dsn string) ([]host, error) {
	configs, err := libpq.Hosts(dsn)
	if err != nil {
		return nil, err
	}
	var hosts []host
	for _, c := range configs {
		c.ValidateConnect, c.ConnectTimeout = nil, cmp.Or(c.ConnectTimeout, connectTimeout)
		hosts = append(hosts, host{net.JoinHostPort(c.Host, strconv.Itoa(int(c.Port))), c})
	}
	return hosts, nil
}

// connMode is a value of the connection parameter "replication".
type connMode string

const (
	modePhysical connMode = "true"
	// modeControl accepts SQL but counts towards max_wal_senders. It therefore works even when
	// waiting commits have used up max_connections.
	modeControl connMode = "database"
	modeSQL     connMode = "false"
)

// conn is a connection to a server. It is not safe for concurrent use.
type conn struct {
	*pgconn.PgConn
	host host
	mode connMode
}

func (h host) connect(ctx context.Context, mode connMode, name string) (*conn, error) {
	config := h.config.Copy()
	config.RuntimeParams["replication"] = string(mode)
	config.RuntimeParams["application_name"] = name
	// These sessions may rest for as long as a takeover, a replay or the object store takes.
	config.RuntimeParams["idle_session_timeout"], config.RuntimeParams["statement_timeout"] = "0", "0"
	config.Password = libpq.ForSCRAM(config.Password)
	config.DialFunc = dialEagerly(config.DialFunc)
	c, err := pgconn.ConnectConfig(ctx, config)
	if isLoginError(err) && config.Password != h.config.Password {
		config.Password = h.config.Password
		c, err = pgconn.ConnectConfig(ctx, config)
	}
	if err != nil {
		return nil, &connectError{h, err}
	}
	return &conn{c, h, mode}, nil
}

// connectError describes a failed connection in one line. The driver prints a line per attempt,
// and makes two attempts if TLS is optional.
type connectError struct {
	host host
	err  error
}

func (e *connectError) Unwrap() error { return e.err }

func (e *connectError) Error() string {
	config := e.host.config
	optionalTLS := len(config.Fallbacks) > 0
	var reasons []string
	for line := range strings.Lines(cmp.Or(errors.Unwrap(e.err), e.err).Error()) {
		reason := attemptPrefix.ReplaceAllString(strings.TrimSpace(line), "")
		// pgconn has no type for this error.
		harmless := optionalTLS && strings.Contains(reason, "server refused TLS connection")
		if !harmless && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	if sqlState(e.err) == stateBadPassword && config.Password == "" {
		reasons = append(reasons, "no password was found, so check that passfile=, PGPASSFILE or ~/.pgpass "+
			"is a readable file with a matching line (a ~ in a DSN is not expanded)")
	}
	return fmt.Sprintf("cannot connect to %s as %q: %s", e.host.address, config.User, strings.Join(reasons, "; "))
}

// attemptPrefix matches the address and the phase that the driver puts before each reason.
var attemptPrefix = regexp.MustCompile(`^\S+ \(\S+\): (dial error: |server error: )?`)

// connectPrimary tries each host of a connection string once.
func connectPrimary(ctx context.Context, dsn string, mode connMode) (*conn, error) {
	return connectBest(ctx, dsn, mode, host.connectIfPrimary, nil)
}

// connectBest returns the first host that connect accepts and that is on the wanted timeline, or
// else the first that connect accepts. A former primary may still be running. The function wanted
// may be nil, and is called only if there is a choice.
func connectBest(
	ctx context.Context, dsn string, mode connMode,
	connect func(host, context.Context, connMode, string) (*conn, error), wanted func() Timeline,
) (first *conn, err error) {
	hosts, err := parseHosts(dsn)
	if err != nil {
		return nil, err
	}
	var errs []error
	for i, h := range hosts {
		c, err := connect(h, ctx, mode, toolName)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if wanted == nil || first == nil && i == len(hosts)-1 {
			return c, nil
		}
		if server, err := c.identify(ctx); err == nil && server.timeline == wanted() {
			if first != nil {
				first.close()
			}
			return c, nil
		}
		if first == nil {
			first = c
		} else {
			c.close()
		}
	}
	if first != nil {
		return first, nil
	}
	return nil, errors.Join(errs...)
}

var errStandby = errors.New("the server is a standby, not the primary")

func (h host) connectIfPrimary(ctx context.Context, mode connMode, name string) (*conn, error) {
	c, err := h.connect(ctx, mode, name)
	if err == nil && c.isStandby() {
		c.close()
		return nil, fmt.Errorf("%s: %w", h.address, errStandby)
	}
	return c, err
}

func (h host) connectIfStandby(ctx context.Context, mode connMode, name string) (*conn, error) {
	c, err := h.connect(ctx, mode, name)
	if err == nil && !c.isStandby() {
		c.close()
		return nil, fmt.Errorf("%s: the server is the primary, not a standby", h.address)
	}
	return c, err
}

func (c *conn) isStandby() bool { return c.ParameterStatus("in_hot_standby") == "on" }

func (c *conn) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = c.Close(ctx) // The socket is closed in any case.
}

// query runs a command and returns its rows as text. NULL becomes the empty string.
func (c *conn) query(ctx context.Context, command string) ([][]string, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	results, err := c.Exec(ctx, command).ReadAll()
	if err != nil {
		verb, _, _ := strings.Cut(command, " ") // The rest may contain a secret.
		return nil, fmt.Errorf("%s on %s: %w", verb, c.host.address, err)
	}
	var rows [][]string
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

// queryRow runs a command that returns one row with at least the given number of columns.
func (c *conn) queryRow(ctx context.Context, columns int, command string) ([]string, error) {
	rows, err := c.query(ctx, command)
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 || len(rows[0]) < columns {
		return nil, fmt.Errorf("%s on %s returned the unexpected result %q", command, c.host.address, rows)
	}
	return rows[0], nil
}

// serverState is what a server says about itself.
type serverState struct {
	Identity
	timeline Timeline
	flushed  LSN
}

// identify needs modePhysical or modeControl.
func (c *conn) identify(ctx context.Context) (serverState, error) {
	var s serverState
	version := c.ParameterStatus("server_version")
	if _, err := fmt.Sscanf(version, "%d", &s.Major); err != nil || s.Major < MinMajor {
		return s, fmt.Errorf("%w: %s runs PostgreSQL %s; version %d or later is required",
			ErrWrongServer, c.host.address, version, MinMajor)
	}
	row, err := c.queryRow(ctx, 3, "IDENTIFY_SYSTEM")
	if err != nil {
		return s, err
	}
	if s.SegmentBytes, err = c.showBytes(ctx, "wal_segment_size"); err != nil {
		return s, err
	}
	if s.PageBytes, err = c.showBytes(ctx, "wal_block_size"); err != nil {
		return s, err
	}
	if _, err := fmt.Sscan(row[0]+" "+row[1], &s.SystemID, &s.timeline); err != nil || !s.valid() {
		return s, fmt.Errorf("%w: %s describes itself as %q, %v", ErrWrongServer, c.host.address, row, s.Identity)
	}
	s.flushed, err = ParseLSN(row[2])
	return s, err
}

func (c *conn) showBytes(ctx context.Context, setting string) (int64, error) {
	row, err := c.queryRow(ctx, 1, "SHOW "+setting)
	if err != nil {
		return 0, err
	}
	digits := strings.TrimRight(row[0], "kMGB")
	n, err := strconv.ParseInt(digits, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("%s on %s is %q, which is not a size", setting, c.host.address, row[0])
	}
	return n << map[string]int{"kB": 10, "MB": 20, "GB": 30}[row[0][len(digits):]], nil
}

// history returns the history file of a timeline. Timeline 1 has none.
func (c *conn) history(ctx context.Context, timeline Timeline) ([]byte, error) {
	if timeline == 1 {
		return nil, nil
	}
	row, err := c.queryRow(ctx, 2, fmt.Sprintf("TIMELINE_HISTORY %d", timeline))
	if err != nil {
		return nil, err
	}
	return []byte(row[1]), nil
}
