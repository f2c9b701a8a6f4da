package pgtest

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
)

// Main is the body of a TestMain.
func Main(m *testing.M) {
	// The tests must not pick up the settings for somebody's real database.
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "PG") {
			_ = os.Unsetenv(name)
		}
	}
	defer Cleanup()
	m.Run()
}

// Check ends the test if err is not nil.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Context returns a context that ends with the test, or after Patience.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// Eventually waits for a condition.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	Check(t, Poll(t.Context(), what, func() (bool, error) { return ok(), nil }))
}

// TempDir is like t.TempDir, but the directory belongs to the user that runs the servers.
func TempDir(t testing.TB) string {
	t.Helper()
	dir, err := MkdirTemp("")
	Check(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// DB is a Server that ends with a test. Its own methods fail the test instead of returning errors.
type DB struct {
	*Server
	t testing.TB
}

func own(t testing.TB, s *Server, err error) *DB {
	t.Helper()
	Check(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			fmt.Fprintf(t.Output(), "The log of the server on port %d ends with:\n%s", s.Port, s.LogTail())
		}
		Check(t, s.Close())
	})
	return &DB{s, t}
}

// NewDB creates a server, but does not start it.
func NewDB(t testing.TB, o Options) *DB {
	t.Helper()
	s, err := New(t.Context(), o)
	return own(t, s, err)
}

// StartDB creates and starts a server.
func StartDB(t testing.TB, o Options) *DB { t.Helper(); return NewDB(t, o).Start() }

// BlankDB returns a server whose data directory does not exist yet.
func BlankDB(t testing.TB) *DB {
	t.Helper()
	s, err := Blank("")
	return own(t, s, err)
}

// Start calls Server.Start and returns db.
func (db *DB) Start() *DB { db.t.Helper(); Check(db.t, db.Server.Start(db.t.Context())); return db }

// Stop performs a fast shutdown.
func (db *DB) Stop() { db.t.Helper(); Check(db.t, db.Server.Stop()) }

// Kill ends all processes of the server with SIGKILL.
func (db *DB) Kill() { db.t.Helper(); Check(db.t, db.Server.Kill()) }

// Promote turns a standby into a primary.
func (db *DB) Promote() { db.t.Helper(); Check(db.t, db.Server.Promote(db.t.Context())) }

// AwaitPrimary waits for the end of recovery.
func (db *DB) AwaitPrimary() { db.t.Helper(); Check(db.t, db.Server.AwaitPrimary(db.t.Context())) }

// Await repeats a query until it returns the wanted result.
func (db *DB) Await(sql, want string) {
	db.t.Helper()
	Check(db.t, db.Server.Await(db.t.Context(), sql, want))
}

// Set changes a setting and reloads the configuration.
func (db *DB) Set(name, value string) {
	db.t.Helper()
	Check(db.t, db.Server.Set(db.t.Context(), name, value))
}

// SQL calls Server.Query.
func (db *DB) SQL(statements ...string) string {
	db.t.Helper()
	result, err := db.Query(db.t.Context(), statements...)
	Check(db.t, err)
	return result
}

// Clone calls Server.Clone. The copy is not started.
func (db *DB) Clone() *DB {
	db.t.Helper()
	s, err := db.Server.Clone(db.t.Context())
	return own(db.t, s, err)
}

// Standby starts a copy that follows db.
func (db *DB) Standby() *DB {
	db.t.Helper()
	standby := db.Clone()
	Check(db.t, standby.Follow(db.Port))
	return standby.Start()
}

// CatchUp waits until this standby has replayed all WAL that the primary has flushed.
func (db *DB) CatchUp(primary *DB) {
	db.t.Helper()
	db.Await("SELECT pg_last_wal_replay_lsn() >= '"+primary.SQL("SELECT pg_current_wal_flush_lsn()")+"'", "t")
}
