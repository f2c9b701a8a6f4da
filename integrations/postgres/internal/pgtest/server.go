package pgtest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"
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

// Server is a PostgreSQL server on 127.0.0.1. It trusts every user, and its superuser is
// "postgres". Queries may run concurrently with any method. Starts and stops must not overlap.
type Server struct {
	Home string // a private directory, which contains Dir and the server's log
	Dir  string // the data directory
	Port int
	Env  []string // additional variables, for example for restore_command
	Args []string // additional ones for postgres

	process *Process
}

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
	return &Server{Home: home, Dir: filepath.Join(home, "data"), Port: port}, nil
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
	_, err := Run(ctx, "initdb", "-D", s.Dir, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale",
		"--no-sync", "--wal-segsize", strconv.Itoa(segmentMiB))
	return err
}

var templates sync.Map // from the segment size to a function that returns the directory

func (s *Server) copyTemplate(ctx context.Context, segmentMiB int) error {
	template, _ := templates.LoadOrStore(segmentMiB, sync.OnceValues(func() (string, error) {
		return makeTemplate(segmentMiB)
	}))
	dir, err := template.(func() (string, error))()
	if err == nil {
		_, err = Run(ctx, "/bin/cp", "-a", dir, s.Dir)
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
	cmd := Command(ctx, "postgres", "--single", "-F", "-D", s.Dir,
		"-c", "exit_on_error=on", "-c", "wal_recycle=off",
		"-c", "max_connections=10", "postgres") // A standby refuses to start with a lower limit than this.
	cmd.Stdin = strings.NewReader("UPDATE pg_database SET datistemplate = false\n" +
		"DROP DATABASE template0\nDROP DATABASE template1\n")
	_, err = output(cmd)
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
	return cmp.Or(os.WriteFile(path, []byte(content), 0o600), Chown(path))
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

// Start waits until the server accepts connections. If the server exits first, the error includes
// the server's log. After Start returns, the server may still be in recovery; see AwaitPrimary.
func (s *Server) Start(ctx context.Context) error {
	if err := Chown(s.Dir); err != nil {
		return err
	}
	log, err := os.OpenFile(filepath.Join(s.Home, "server.log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := Command(context.Background(), "postgres", "-D", s.Dir, "-p", strconv.Itoa(s.Port),
		"-h", "127.0.0.1", "-c", "unix_socket_directories=")
	cmd.Args = append(cmd.Args, s.Args...)
	cmd.Stdout, cmd.Stderr, cmd.Env = log, log, append(cmd.Env, s.Env...)
	if s.process, err = Spawn(cmd); err != nil {
		return err
	}
	return s.await(ctx, "the server to start", func() bool {
		lines := s.pidFile()
		return lines[0] == strconv.Itoa(s.process.Pid) &&
			(strings.HasPrefix(lines[7], "ready") || strings.HasPrefix(lines[7], "standby"))
	})
}

func (s *Server) pidFile() (lines [8]string) {
	text, _ := os.ReadFile(filepath.Join(s.Dir, "postmaster.pid"))
	copy(lines[:], strings.Split(string(text), "\n"))
	return lines
}

func (s *Server) await(ctx context.Context, what string, done func() bool) error {
	err := Poll(ctx, what, func() (bool, error) {
		if !s.Running() {
			return false, fmt.Errorf("waiting for %s: the server has exited", what)
		}
		return done(), nil
	})
	if err != nil {
		return fmt.Errorf("%w; its log ends with:\n%s", err, s.logTail())
	}
	return nil
}

// Await repeats a query until it returns the wanted result. It ignores errors of the query.
func (s *Server) Await(ctx context.Context, sql, want string) error {
	return s.await(ctx, fmt.Sprintf("%q to return %q", sql, want), func() bool {
		got, err := s.Query(ctx, sql)
		return err == nil && got == want
	})
}

// AwaitPrimary waits for the end of recovery.
func (s *Server) AwaitPrimary(ctx context.Context) error {
	return s.Await(ctx, "SELECT pg_is_in_recovery()", "f")
}

// Running reports whether the server's main process exists.
func (s *Server) Running() bool { return s.process != nil && !s.process.Exited() }

// Stop performs a fast shutdown.
func (s *Server) Stop() error {
	if !s.Running() {
		return nil
	}
	return cmp.Or(s.process.Signal(syscall.SIGINT), s.process.Wait())
}

// Kill ends all processes of the server with SIGKILL.
func (s *Server) Kill() error {
	if !s.Running() {
		return nil
	}
	return s.killWith(s.process.Kill)
}

// KillDetached is like Kill for a server that another program has started in Dir.
func (s *Server) KillDetached() error {
	if dir, _ := os.Readlink(fmt.Sprintf("/proc/%d/cwd", s.PID())); dir != s.Dir {
		return nil
	}
	return s.killWith(func() error { return killFamily(s.PID(), func() bool { return true }) })
}

func (s *Server) killWith(kill func() error) error {
	memory := strings.Fields(s.pidFile()[6])
	err := kill()
	if len(memory) == 2 { // The kernel would keep the server's shared memory segment forever.
		_ = exec.Command("ipcrm", "-m", memory[1]).Run()
	}
	return err
}

// PID returns the main process in the server's lock file, or zero.
func (s *Server) PID() int {
	pid, _ := strconv.Atoi(s.pidFile()[0])
	return pid
}

// Freeze stops all processes of a running server with SIGSTOP, and returns them.
func (s *Server) Freeze() []int { return freeze(s.process.Pid) }

// Senders returns the processes that stream to clients whose names match a pattern of LIKE.
func (s *Server) Senders(ctx context.Context, pattern string) (pids []int, err error) {
	rows, err := s.Query(ctx, "SELECT pid FROM pg_stat_replication WHERE application_name LIKE '"+pattern+"'")
	for row := range strings.FieldsSeq(rows) {
		pid, _ := strconv.Atoi(row) // The column is an integer.
		pids = append(pids, pid)
	}
	return pids, err
}

// Close kills the server and deletes Home.
func (s *Server) Close() error { return errors.Join(s.Kill(), os.RemoveAll(s.Home)) }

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
		_, err = Run(ctx, "pg_basebackup", "-d", s.DSN(), "-D", clone.Dir, "-c", "fast", "--no-sync", "--no-manifest")
	} else {
		_, err = Run(ctx, "/bin/cp", "-a", s.Dir, clone.Dir)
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

// Log returns everything that the server has logged.
func (s *Server) Log() string {
	text, _ := os.ReadFile(filepath.Join(s.Home, "server.log"))
	return string(text)
}

func (s *Server) logTail() string {
	lines := strings.SplitAfter(s.Log(), "\n")
	return strings.Join(lines[max(0, len(lines)-25):], "")
}
