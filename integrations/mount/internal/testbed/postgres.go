package testbed

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// Nobody is the user and group that runs PostgreSQL, which refuses to run as root.
const Nobody = pgserver.Nobody

// Postgres is a server whose WAL is in the directory pg of a mount.
type Postgres struct {
	// Data is the data directory.
	Data string

	server *pgserver.Server
	t      T
}

// PostgresProgram returns the path of one of PostgreSQL's programs.
func PostgresProgram(t T, name string) string {
	dir, err := pgserver.BinDir()
	Check(t, err)
	return filepath.Join(dir, name)
}

// InitPostgres creates a database cluster. The flags are initdb's.
func InitPostgres(t T, m *Mount, flags ...string) *Postgres {
	Check(t, os.Chown(m.Dir, Nobody, Nobody))
	home := TempDir(t)
	Check(t, pgserver.Chown(home))
	server := &pgserver.Server{Home: home, Dir: filepath.Join(home, "data")}
	Check(t, server.Init(context.Background(), append(flags, "-X", m.Path("pg"))...))
	return &Postgres{Data: server.Dir, server: server, t: t}
}

// ServerFlags returns the flags of 'btrlog mount' that run the server with the given settings.
func (pg *Postgres) ServerFlags(settings ...string) []string {
	postmaster := pg.server.Postmaster(context.Background(), settings...)
	command := fmt.Sprintf("exec setpriv --reuid %d --regid %[1]d --clear-groups %s", Nobody, postmaster)
	return []string{"--stop-signal", "INT", "--exec", command}
}

// Start starts one of PostgreSQL's programs, with the server's address in its environment.
func (pg *Postgres) Start(program string, args ...string) *Process {
	return Start(pg.t, pg.server.Client(context.Background(), program, args...))
}

// AwaitReady waits until the server accepts writes.
func (pg *Postgres) AwaitReady() {
	pg.t.Helper()
	Await(pg.t, "PostgreSQL", func() bool { return pg.server.IsPrimary(context.Background()) == nil })
}

// Query runs SQL and returns the result as text.
func (pg *Postgres) Query(sql string) string {
	pg.t.Helper()
	out, err := pg.server.Psql(context.Background(), sql)
	Check(pg.t, err)
	return out
}

// Number runs SQL that returns one integer.
func (pg *Postgres) Number(sql string) int64 {
	pg.t.Helper()
	n, err := strconv.ParseInt(pg.Query(sql), 10, 64)
	Check(pg.t, err)
	return n
}
