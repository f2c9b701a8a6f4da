package testbed

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Nobody is the user and group that runs PostgreSQL, which refuses to run as root.
const Nobody = 65534

// Postgres is a server whose WAL is in the directory pg of a mount.
type Postgres struct {
	// Data is the data directory.
	Data string

	home string // has the socket
	t    T
}

// PostgresProgram returns the path of one of PostgreSQL's programs. It prefers $BTRLOG_PG_BIN, and
// then the newest packaged version.
func PostgresProgram(t T, name string) string {
	if dir := os.Getenv("BTRLOG_PG_BIN"); dir != "" {
		return filepath.Join(dir, name)
	}
	if found, _ := filepath.Glob("/usr/lib/postgresql/??/bin/" + name); len(found) > 0 {
		return slices.Max(found)
	}
	path, err := exec.LookPath(name)
	if err != nil {
		t.Fatalf("%v; install PostgreSQL 15 or later, or set PG_BIN (BTRLOG_PG_BIN)", err)
	}
	return path
}

// InitPostgres creates a database cluster.
func InitPostgres(t T, m *Mount) *Postgres {
	home := TempDir(t)
	return initPostgres(&Postgres{filepath.Join(home, "data"), home, t}, m, "-X", m.Path("pg"))
}

// InitWholePostgres creates a database cluster whose data directory is in the mount too.
func InitWholePostgres(t T, m *Mount) *Postgres {
	return initPostgres(&Postgres{m.Path("pg"), TempDir(t), t}, m)
}

// StartLocalPostgres runs a new server without a mount, in a directory below parent.
func StartLocalPostgres(t T, parent string, settings ...string) *Postgres {
	home, err := os.MkdirTemp(parent, "btrlog-postgres-")
	Check(t, err)
	t.Cleanup(func() { Check(t, os.RemoveAll(home)) })
	Check(t, os.Chown(home, Nobody, Nobody))
	pg := &Postgres{Data: filepath.Join(home, "data"), home: home, t: t}
	pg.Start("initdb", "--no-sync", "-U", "postgres", "-D", pg.Data).Succeed()

	args := []string{"-D", pg.Data, "-k", home, "-c", "listen_addresses="}
	for _, s := range settings {
		args = append(args, "-c", s)
	}
	server := pg.Start("postgres", args...)
	t.Cleanup(func() { Check(t, server.End(syscall.SIGINT)) })
	pg.AwaitReady()
	return pg
}

func initPostgres(pg *Postgres, m *Mount, flags ...string) *Postgres {
	Check(pg.t, os.Chown(pg.home, Nobody, Nobody))
	Check(pg.t, os.Chown(m.Dir, Nobody, Nobody))
	pg.Start("initdb", append(flags, "--no-sync", "-U", "postgres", "-D", pg.Data)...).Succeed()
	return pg
}

// ServerFlags returns the flags of 'btrlog mount' that run the server with the given settings.
func (pg *Postgres) ServerFlags(settings ...string) []string {
	command := fmt.Sprintf("exec setpriv --reuid %d --regid %[1]d --clear-groups %s -D %s -k %s -c listen_addresses=",
		Nobody, PostgresProgram(pg.t, "postgres"), pg.Data, pg.home)
	for _, s := range settings {
		command += " -c " + s
	}
	return []string{"--stop-signal", "INT", "--exec", command}
}

// Start starts one of PostgreSQL's programs, with the server's address in its environment.
func (pg *Postgres) Start(program string, args ...string) *Process {
	return Start(pg.t, pg.command(program, args...))
}

func (pg *Postgres) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(PostgresProgram(pg.t, program), args...)
	cmd.Dir = pg.home
	cmd.Env = []string{"LC_ALL=C", "PGUSER=postgres", "PGHOST=" + cmd.Dir, "PATH=" + os.Getenv("PATH")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: Nobody, Gid: Nobody}}
	return cmd
}

// AwaitReady waits until the server accepts writes.
func (pg *Postgres) AwaitReady() {
	pg.t.Helper()
	Await(pg.t, "PostgreSQL", func() bool {
		out, _ := pg.command("psql", "-XAtc", "select pg_is_in_recovery()").Output()
		return string(out) == "f\n"
	})
}

// Query runs SQL and returns the result as text.
func (pg *Postgres) Query(sql string) string {
	pg.t.Helper()
	out, err := pg.command("psql", "-XAtqc", sql).CombinedOutput()
	if err != nil {
		pg.t.Fatalf("%s: %v: %s", sql, err, out)
	}
	return strings.TrimSpace(string(out))
}

// Number runs SQL that returns one integer.
func (pg *Postgres) Number(sql string) int64 {
	pg.t.Helper()
	n, err := strconv.ParseInt(pg.Query(sql), 10, 64)
	Check(pg.t, err)
	return n
}

// WALBytes returns the position of the end of the flushed WAL.
func (pg *Postgres) WALBytes() int64 { return pg.Number("select pg_current_wal_flush_lsn() - '0/0'") }
