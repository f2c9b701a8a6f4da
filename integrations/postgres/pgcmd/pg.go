//go:build !nopg

package pgcmd

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

const pgLong = `Keep the write-ahead log (WAL) of an unmodified PostgreSQL server in a log, so that
acknowledged commits survive the loss of the server's host. PostgreSQL 15 or later is
required. Start with 'btrlog pg init'.

A DSN is a libpq connection string or URL, and may name several hosts. Without a DSN, the
PG* environment variables apply. A DSN on the command line must not contain a password.
Use a password file (~/.pgpass or PGPASSFILE) or PGPASSWORD instead.

Additional exit codes of these commands, except wal-get:
  3  the log belongs to another database cluster, or the server is bound to another log
     or is too old
  4  the log is missing, is not a PostgreSQL log, or needs other keys
  5  the server's WAL has diverged from the log
  6  a range of WAL is missing
  7  the server or the log's nodes rejected the login, or a privilege is missing
  8  the log's nodes or the object store are unavailable; try again
  9  doctor found a problem, protect or promote found unsafe settings, or verify found damage
 10  the timeline is sealed for another standby`

// The exit codes in pgLong.
const (
	exitWrongServer = 3
	exitWrongLog    = 4
	exitDiverged    = 5
	exitGap         = 6
	exitDenied      = 7
	exitUnavailable = 8
	exitProblem     = 9
	exitSealed      = 10
)

// pgOptions holds the flags that all pg commands share.
type pgOptions struct {
	cli.Connection
	log string
}

// Command returns the command 'btrlog pg'.
func Command() *cobra.Command {
	cmd, _ := commandWithOptions()
	return cmd
}

func commandWithOptions() (*cobra.Command, *pgOptions) {
	cmd := &cobra.Command{Use: "pg", Short: "Protect a PostgreSQL server against the loss of commits", Long: pgLong}
	cli.Group(cmd)
	var o pgOptions
	o.Flags(cmd)
	o.LogOf = func(*cobra.Command) string { return o.log }
	cmd.PersistentFlags().StringVar(&o.log, "log", "postgres", "`name` of the log that stores the WAL")
	cli.Grouped(cmd, "Protect", pgInit(&o), pgRun(&o), pgProtect(&o), pgDoctor(&o), pgStatus(&o))
	cli.Grouped(cmd, "Fail over and replicate", pgPromote(&o), pgServe(&o))
	cli.Grouped(cmd, "Back up and restore", pgBackup(&o), pgVerify(&o), pgRestore(&o), pgWALGet(&o), pgTrim(&o))
	for _, sub := range cmd.Commands() {
		run := sub.RunE
		sub.RunE = func(cmd *cobra.Command, args []string) error { return pgError(run(cmd, args)) }
	}
	return cmd, &o
}

func slotFlags(f *pflag.FlagSet, slot, name *string) {
	f.StringVar(slot, "slot", postgres.DefaultName, "`name` of the replication slot")
	f.StringVar(name, "name", postgres.DefaultName, "the receivers' `name` in synchronous_standby_names")
}

func asynchronousFlag(f *pflag.FlagSet, asynchronous *bool) {
	f.BoolVar(asynchronous, "asynchronous", false,
		"accept that commits do not wait for the log, so that a failure may lose the last ones")
}

// source gives a command a DSN argument and the slot flags. The result is valid once the command
// runs.
func (o *pgOptions) source(cmd *cobra.Command) *postgres.Source {
	var s postgres.Source
	slotFlags(cmd.Flags(), &s.Slot, &s.Name)
	cmd.Args, cmd.ValidArgsFunction = optionalDSN, cobra.NoFileCompletions
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		s.DSN, s.Log = dsnOf(args), o.log
		return cli.AsUsage(s.Check())
	}
	return &s
}

// pgError gives an error the exit code of its kind.
func pgError(err error) error {
	var e *btrlog.Error
	switch {
	case errors.Is(err, postgres.ErrWrongServer):
		return &cli.Coded{Err: err, Code: exitWrongServer}
	case errors.Is(err, postgres.ErrWrongLog), errors.Is(err, btrlog.ErrKey):
		return &cli.Coded{Err: err, Code: exitWrongLog}
	case errors.Is(err, postgres.ErrDiverged):
		return &cli.Coded{Err: err, Code: exitDiverged}
	case errors.Is(err, postgres.ErrGap):
		return &cli.Coded{Err: err, Code: exitGap}
	case errors.Is(err, postgres.ErrUnprotected), errors.Is(err, postgres.ErrCorrupt):
		return &cli.Coded{Err: err, Code: exitProblem}
	case errors.Is(err, postgres.ErrSealed):
		return &cli.Coded{Err: err, Code: exitSealed}
	case postgres.IsDenied(err), errors.Is(err, btrlog.ErrDenied):
		return &cli.Coded{Err: err, Code: exitDenied}
	case errors.Is(err, btrlog.ErrUnavailable):
		return &cli.Coded{Err: err, Code: exitUnavailable}
	case errors.As(err, &e) && e.Kind == btrlog.ErrNotFound && e.Log != "" && e.From == 0:
		hint := fmt.Sprintf("'btrlog log list' shows the logs, 'btrlog pg init --log %s' creates it", e.Log)
		return &cli.Coded{Err: cli.Hint(err, hint), Code: exitWrongLog}
	}
	return err
}

// dsnPassword matches a password in a keyword, a URL parameter or a URL's user information. The
// user's name may contain an @, and so may a parameter after a port.
var dsnPassword = regexp.MustCompile(
	`(?i)(^|[\s?&'])(ssl)?password\s*=|^\w+://([^/@]*:[^/@]*|[^/?]*:([^/?]*|[^/=]*))@`)

// optionalDSN accepts at most one DSN. Its errors never repeat the arguments.
func optionalDSN(_ *cobra.Command, args []string) error {
	switch {
	case slices.ContainsFunc(args, dsnPassword.MatchString):
		return cli.Usagef("the DSN contains a password, which other users can see in the process list; " +
			"use ~/.pgpass, PGPASSFILE or PGPASSWORD")
	case len(args) > 1:
		return cli.Usagef("the DSN must be one argument; put quotes around it")
	case len(args) == 1 && strings.TrimSpace(args[0]) == "":
		return cli.Usagef("the DSN is empty; check your shell variable, or omit the DSN to use the PG* variables")
	}
	return cli.AsUsage(postgres.Source{DSN: dsnOf(args)}.Check())
}

// dsnOf returns the argument that optionalDSN accepted, or "".
func dsnOf(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}
