package pgtest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// Options configures a new server.
type Options struct {
	// SegmentMiB is the size of a WAL segment. The default is 1.
	SegmentMiB int
	// Fresh runs initdb. Otherwise the server is a copy of a template: it shares its system
	// identifier with the other copies, and its only database is "postgres".
	Fresh bool
	// Stock keeps PostgreSQL's default settings. Otherwise the server is small and does not fsync.
	Stock bool
	// Settings are additional lines for postgresql.conf.
	Settings []string
	// Parent is passed to MkdirTemp.
	Parent string
}

const cheapSettings = `fsync = off
shared_buffers = 4MB
max_connections = 30
autovacuum = off
jit = off
max_logical_replication_workers = 0
dynamic_shared_memory_type = mmap
wal_init_zero = off
wal_retrieve_retry_interval = 100ms`

// Server listens on 127.0.0.1. Queries may run concurrently with any method.
type Server struct{ *pgserver.Server }

// Blank returns a server whose data directory does not exist yet. Put the data files in Dir, and
// then call Start.
func Blank(parent string) (*Server, error) {
	port, err := FreePort()
	if err != nil {
		return nil, err
	}
	home, err := MkdirTemp(parent)
	if err != nil {
		return nil, err
	}
	return &Server{Server: &pgserver.Server{Home: home, Dir: filepath.Join(home, "data"), Port: port}}, nil
}

// New creates a server, but does not start it.
func New(ctx context.Context, o Options) (*Server, error) {
	s, err := Blank(o.Parent)
	if err != nil {
		return nil, err
	}
	fill := s.copyTemplate
	if o.Fresh {
		fill = s.initdb
	}
	if err := fill(ctx, cmp.Or(o.SegmentMiB, 1)); err != nil {
		return nil, err
	}
	if !o.Stock {
		o.Settings = append([]string{cheapSettings}, o.Settings...)
	}
	return s, s.Configure(o.Settings...)
}

func (s *Server) initdb(ctx context.Context, segmentMiB int) error {
	return s.Init(ctx, "--wal-segsize", strconv.Itoa(segmentMiB))
}

var templates sync.Map // from the segment size to a function that returns the directory

func (s *Server) copyTemplate(ctx context.Context, segmentMiB int) error {
	template, _ := templates.LoadOrStore(segmentMiB, sync.OnceValues(func() (string, error) {
		return makeTemplate(segmentMiB)
	}))
	dir, err := template.(func() (string, error))()
	if err == nil {
		_, err = pgserver.Run(ctx, "/bin/cp", "-a", dir, s.Dir)
	}
	return err
}

// makeTemplate drops two of the three databases, which makes copies and backups cheaper.
func makeTemplate(segmentMiB int) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	s, err := Blank("")
	if err != nil {
		return "", err
	}
	if err := s.initdb(ctx, segmentMiB); err != nil {
		return "", err
	}
	cmd := pgserver.Command(ctx, "postgres", "--single", "-F", "-D", s.Dir,
		"-c", "exit_on_error=on", "-c", "wal_recycle=off",
		"-c", "max_connections=10", "postgres") // A standby refuses to start with a lower limit than this.
	cmd.Stdin = strings.NewReader("UPDATE pg_database SET datistemplate = false\n" +
		"DROP DATABASE template0\nDROP DATABASE template1\n")
	_, err = pgserver.Output(cmd)
	return s.Dir, err
}

// Configure appends lines to postgresql.conf. They apply from the next start or reload.
func (s *Server) Configure(lines ...string) error {
	old, err := os.ReadFile(filepath.Join(s.Dir, "postgresql.conf"))
	if err != nil {
		return err
	}
	return s.WriteFile("postgresql.conf", string(old)+strings.Join(lines, "\n")+"\n")
}

// WriteFile replaces a file in the data directory.
func (s *Server) WriteFile(name, content string) error {
	path := filepath.Join(s.Dir, name)
	return cmp.Or(os.WriteFile(path, []byte(content), 0o600), pgserver.Chown(path))
}

// DSN returns a connection string for the superuser. To override a setting, append its keyword with
// the new value.
func (s *Server) DSN() string { return DSN(s.Port) }

// DSN returns a connection string for the superuser. The string names one host for each port.
func DSN(ports ...int) string {
	var hosts, numbers []string
	for _, port := range ports {
		hosts, numbers = append(hosts, "127.0.0.1"), append(numbers, strconv.Itoa(port))
	}
	return fmt.Sprintf("host=%s port=%s user=postgres dbname=postgres sslmode=disable",
		strings.Join(hosts, ","), strings.Join(numbers, ","))
}

// Await repeats a query until it returns the wanted result. It ignores errors of the query.
func (s *Server) Await(ctx context.Context, sql, want string) error {
	return s.Poll(ctx, fmt.Sprintf("%q to return %q", sql, want), func() bool {
		got, err := s.Query(ctx, sql)
		return err == nil && got == want
	})
}

// AwaitPrimary waits for the end of recovery.
func (s *Server) AwaitPrimary(ctx context.Context) error {
	return s.Await(ctx, "SELECT pg_is_in_recovery()", "f")
}

// Senders returns the processes that stream to clients whose names match a pattern of LIKE.
func (s *Server) Senders(ctx context.Context, pattern string) (pids []int, err error) {
	rows, err := s.Query(ctx, "SELECT pid FROM pg_stat_replication WHERE application_name LIKE '"+pattern+"'")
	for row := range strings.FieldsSeq(rows) {
		pid, _ := strconv.Atoi(row) // The column is an integer.
		pids = append(pids, pid)
	}
	return pids, err
}

// Promote turns a standby into a primary.
func (s *Server) Promote(ctx context.Context) error {
	if _, err := s.Query(ctx, "SELECT pg_promote(false)"); err != nil {
		return err
	}
	// A server that notices the request on its way into a pause sleeps for all of
	// wal_retrieve_retry_interval, which some tests make long. A reload wakes it.
	const wake = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_reload_conf() ELSE false END"
	return s.Await(ctx, wake, "f")
}

// Clone returns a copy with its own port, and does not start it. A running server is copied with
// pg_basebackup, which omits its slots. A stopped one is copied file by file.
func (s *Server) Clone(ctx context.Context) (*Server, error) {
	clone, err := Blank(filepath.Dir(s.Home))
	if err != nil {
		return nil, err
	}
	if s.Running() {
		_, err = pgserver.Run(ctx, "pg_basebackup", "-d", s.DSN(), "-D", clone.Dir,
			"-c", "fast", "--no-sync", "--no-manifest")
	} else {
		_, err = pgserver.Run(ctx, "/bin/cp", "-a", s.Dir, clone.Dir)
	}
	return clone, err
}

// Follow makes a stopped server a standby of the server on the given port. The standby uses no
// slot, and its application_name is "standby".
func (s *Server) Follow(port int) error {
	return cmp.Or(s.WriteFile("standby.signal", ""),
		s.Configure("primary_conninfo = '"+DSN(port)+" application_name=standby'"))
}

// Connect opens a session as the superuser.
func (s *Server) Connect(ctx context.Context) (*pgconn.PgConn, error) {
	return pgconn.Connect(ctx, s.DSN())
}

// Query runs statements in a new session, each as its own transaction. It returns the last
// statement's rows in the format of "psql -At", with "|" between columns and a newline between
// rows.
func (s *Server) Query(ctx context.Context, statements ...string) (result string, err error) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	c, err := s.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer c.Close(ctx)
	for _, sql := range statements {
		if result, err = Exec(ctx, c, sql); err != nil {
			return "", err
		}
	}
	return result, nil
}

// Exec is like Server.Query for an open session.
func Exec(ctx context.Context, c *pgconn.PgConn, sql string) (string, error) {
	results, err := c.Exec(ctx, sql).ReadAll()
	if err != nil {
		return "", fmt.Errorf("%s: %w", sql, err)
	}
	var rows []string
	for _, result := range results {
		for _, row := range result.Rows {
			rows = append(rows, string(bytes.Join(row, []byte("|"))))
		}
	}
	return strings.Join(rows, "\n"), nil
}

// Set changes a setting with ALTER SYSTEM, and waits until the server has reloaded its files.
func (s *Server) Set(ctx context.Context, name, value string) error {
	loaded, err := s.Query(ctx, fmt.Sprintf("ALTER SYSTEM SET %s = '%s'", name, strings.ReplaceAll(value, "'", "''")),
		"SELECT pg_conf_load_time() WHERE pg_reload_conf()")
	if err != nil {
		return err
	}
	return s.Await(ctx, "SELECT pg_conf_load_time() > '"+loaded+"'", "t")
}
