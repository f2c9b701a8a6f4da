package region

import (
	"context"
	"fmt"
	"os/exec"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/ledger"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const (
	sqliteLog    = "shop"
	sqliteCreate = "PRAGMA journal_mode = WAL; CREATE TABLE ledger (id INTEGER PRIMARY KEY, value TEXT);"
	sqliteInsert = "INSERT INTO ledger VALUES (%d, '%s'); SELECT 1;"
)

// sqlite is a database that SQLite's shell opens through the extension. It has a live replica in
// the other region, which must go on when the copy there becomes the original.
type sqlite struct {
	*site
	replica ledger.Shell
	// inherited is the replica of the previous instance, if there was one.
	inherited ledger.Shell
}

// sqliteShell prepares SQLite's shell, which ends at the first error.
func sqliteShell(args ...string) *exec.Cmd {
	cmd := exec.Command("sqlite3", append([]string{"-bail", "-separator", " ", "-cmd", ".log stderr"}, args...)...)
	cmd.Env = process.Environ()
	return cmd
}

// sqliteRows checks the integrity of the database that the arguments open, and returns its rows.
func (s *site) sqliteRows(ctx context.Context, open ...string) (string, error) {
	cmd := sqliteShell(append(open, "PRAGMA integrity_check; SELECT id, value FROM ledger")...)
	out, err := s.region.outputOf(ctx, cmd)
	if err != nil {
		return "", err
	}
	rows, intact := strings.CutPrefix(out, "ok\n")
	if !intact {
		return "", fmt.Errorf("integrity_check says %.500q", out)
	}
	return rows, nil
}

// opening returns the shell's arguments that open the database of a site through the extension.
func opening(s *site, parameters string) []string {
	uri := fmt.Sprintf("file:%s?vfs=btrlog&log=%s&nodes=%s&timeout=%s%s",
		s.Path("shop.db"), sqliteLog, s.region.Addresses(), dbhost.Patience, parameters)
	return []string{"-cmd", ".load " + s.region.extension, "-cmd", ".open " + uri, ":memory:"}
}

func (s *sqlite) create(ctx context.Context) error {
	_, err := s.region.finish(ctx, sqliteShell(append(opening(s.site, "&create=true"), sqliteCreate)...))
	return err
}

func (s *sqlite) resume(ctx context.Context, a arrival) (string, error) {
	s.inherited = a.previous.(*sqlite).replica
	return s.sqliteRows(ctx, opening(s.site, "&mode=rw")...)
}

func (s *sqlite) connect(context.Context) (ledger.Put, error) {
	return s.startWriter(sqliteShell(opening(s.site, "&mode=rw")...), sqliteInsert)
}

func (s *sqlite) readCopy(ctx context.Context) (string, error) {
	file := s.Path("restored.db")
	if err := s.region.Does("sqlite", "restore", sqliteLog, file)(ctx); err != nil {
		return "", err
	}
	return s.sqliteRows(ctx, file)
}

// startReplica follows the copy in the other region, until that has what the original has now.
func (s *sqlite) startReplica(ctx context.Context) error {
	there, err := s.region.other.newSite("replica")
	if err != nil {
		return err
	}
	if s.replica, err = there.startShell(sqliteShell(opening(there, "&mode=ro&follow=true")...)); err != nil {
		return err
	}
	return awaitNewRow(ctx, s.replica)
}

// awaitNewRow waits until a replica shows a write that begins after the call.
func awaitNewRow(ctx context.Context, replica ledger.Shell) error {
	query := fmt.Sprintf("SELECT max(id) > %d FROM ledger;", ledger.LastID())
	return wait.Poll(ctx, "a new row in the replica", func() (bool, error) {
		reply, err := replica.Ask(ctx, query)
		return reply == "1", err
	})
}

func (s *sqlite) confirm(ctx context.Context) error {
	if s.inherited.Process == nil {
		return nil
	}
	if err := awaitNewRow(ctx, s.inherited); err != nil {
		return err
	}
	reply, err := s.inherited.Ask(ctx, "PRAGMA integrity_check;")
	if err == nil && reply != "ok" {
		err = fmt.Errorf("integrity_check says %q on the replica", reply)
	}
	s.inherited.Kill()
	s.inherited = ledger.Shell{}
	return err
}
