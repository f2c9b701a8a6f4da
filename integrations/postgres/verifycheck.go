package postgres

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

// quotedLines limits how much of a program's output an error quotes.
const quotedLines = 20

// check looks for damage in the scratch server.
func (v *verifier) check(ctx context.Context, port string) error {
	if err := v.checkRelations(ctx, port); err != nil {
		return err
	}
	return v.checkVisibility(ctx, port)
}

func (v *verifier) checkRelations(ctx context.Context, port string) error {
	cmd := v.client(ctx, "pg_amcheck", port, "--all", "--install-missing", "--heapallindexed", "--parent-check",
		fmt.Sprint("--jobs=", cmp.Or(v.Jobs, DefaultJobs)))
	output, err := cmd.CombinedOutput()
	switch {
	case err == nil, ctx.Err() != nil:
		return ctx.Err()
	case cmd.ProcessState.ExitCode() == 2:
		return fmt.Errorf("%w, so check the primary too; pg_amcheck says: %s", ErrCorrupt, excerpt(string(output)))
	}
	return fmt.Errorf("cannot run pg_amcheck, which needs the extension amcheck and --superuser: %w: %s",
		err, excerpt(string(output)))
}

const (
	// databasesQuery selects the databases that pg_amcheck does.
	databasesQuery = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2"

	// wrongMapsQuery names the tables whose visibility map claims more than their pages bear out.
	// The extension may be installed in any schema.
	wrongMapsQuery = `CREATE EXTENSION IF NOT EXISTS pg_visibility SCHEMA pg_catalog;
DO $$ BEGIN
	PERFORM set_config('search_path', 'pg_catalog, ' || extnamespace::regnamespace, false)
	FROM pg_extension WHERE extname = 'pg_visibility';
END $$;
WITH tables AS MATERIALIZED (
	SELECT c.oid::regclass AS name FROM pg_class c JOIN pg_am a ON a.oid = c.relam
	WHERE c.relkind IN ('r', 'm', 't') AND c.relpersistence <> 't' AND a.amhandler = 'heap_tableam_handler'::regproc
)
SELECT name FROM tables
WHERE EXISTS (SELECT FROM pg_visibility(name) WHERE all_visible AND NOT pd_all_visible)
	OR EXISTS (SELECT FROM pg_check_visible(name))
	OR EXISTS (SELECT FROM pg_check_frozen(name))`
)

// checkVisibility covers what pg_amcheck does not look at. Index-only scans and vacuums skip the
// pages that a visibility map vouches for.
func (v *verifier) checkVisibility(ctx context.Context, port string) error {
	databases, err := v.query(ctx, port, "postgres", databasesQuery)
	if err != nil { // Like PostgreSQL's own programs, try the other database that usually exists.
		var errTemplate error
		if databases, errTemplate = v.query(ctx, port, "template1", databasesQuery); errTemplate != nil {
			return fmt.Errorf("cannot list the databases with psql: %w", err)
		}
	}

	var wrong []string
	for _, database := range databases {
		tables, err := v.query(ctx, port, database, wrongMapsQuery)
		if err != nil {
			return fmt.Errorf("cannot check the visibility maps of database %q, which needs the extension "+
				"pg_visibility: %w", database, err)
		}
		for _, table := range tables {
			wrong = append(wrong, fmt.Sprintf("%s in database %q", table, database))
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	return fmt.Errorf("%w: a visibility map is wrong, so index-only scans can return deleted rows; on the primary, "+
		"run pg_truncate_visibility_map of the extension pg_visibility and then VACUUM for each of these tables, "+
		"and take a full backup: %s", ErrCorrupt, excerpt(strings.Join(wrong, "\n")))
}

// query returns the rows of a statement that selects one column.
func (v *verifier) query(ctx context.Context, port, database, sql string) ([]string, error) {
	cmd := v.client(ctx, "psql", port, "--no-psqlrc", "--quiet", "--no-align", "--tuples-only",
		"--record-separator-zero", "--command", sql)
	// An argument would be read as a DSN if the name has an equals sign.
	cmd.Env = append(cmd.Env, "PGDATABASE="+database, "PGCLIENTENCODING=SQL_ASCII")
	var messages strings.Builder
	cmd.Stderr = &messages

	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", cmp.Or(ctx.Err(), err), excerpt(messages.String()))
	}
	return strings.FieldsFunc(string(output), func(r rune) bool { return r == 0 }), nil
}

// clientOptions override what a database or a role may have set. Only a prepared transaction can
// hold a lock in the scratch server, and it would do so for ever.
const clientOptions = "-c statement_timeout=0 -c default_transaction_read_only=off -c search_path=pg_catalog " +
	"-c lock_timeout=1min"

// client prepares one of PostgreSQL's programs to connect to the scratch server.
func (v *verifier) client(ctx context.Context, program, port string, args ...string) *exec.Cmd {
	user := cmp.Or(v.Superuser, "postgres")
	login := []string{"--no-password", "--host", v.socket, "--port", port, "--username", user}
	cmd := v.launcher.command(ctx, append(login, args...)...)
	cmd.Path = filepath.Join(filepath.Dir(v.PgCtl), program)
	if target, err := filepath.EvalSymlinks(v.PgCtl); err == nil {
		cmd.Path = filepath.Join(filepath.Dir(target), program)
	}
	cmd.Args[0] = cmd.Path

	cmd.Env = []string{"PGOPTIONS=" + clientOptions}
	for _, variable := range (&exec.Cmd{Env: v.Env}).Environ() {
		if !strings.HasPrefix(variable, "PG") { // Those would name another server.
			cmd.Env = append(cmd.Env, variable)
		}
	}
	return cmd
}

func excerpt(output string) string {
	lines := strings.Split(strings.TrimSpace(output), "\n")
	return strings.Join(lines[:min(len(lines), quotedLines)], "\n")
}
