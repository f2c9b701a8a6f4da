//go:build !nopg

package pgcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
)

const pgRestoreLong = `Turn an absent or empty directory into a running primary. The command picks the newest
backup that reaches the target, downloads it, starts PostgreSQL, and waits for the end of
recovery. Without --to, it restores every acknowledged commit, and refuses while the old
primary still streams to a receiver. Before the server opens, it seals the timeline, so
that the old primary can never acknowledge a commit again. That needs the right to append.
A backup that is damaged, or has failed 'btrlog pg verify', is used only if --backup names it.

With --copy, --to, an earlier --timeline or a mirror's copy of the log, the server is a
copy, which may run beside the primary. It runs no subscription, archiving or background
worker. The command prints how to turn those on, in case it is to replace the primary.

With --standby, the directory becomes a standby instead. It replays the log's complete
segments, and streams from --primary, which may be 'btrlog pg serve'.

The forms of --to are:
  latest                    every acknowledged commit, which is the default
  immediate                 the end of the backup
  '2030-01-31 14:05:00+01'  the transactions that ended by this time; the zone is required
  16/B374D848               the WAL records that start before this LSN
  7351                      everything through this transaction; see --before
  before_upgrade            a restore point; write name:7351 if the name looks like one
                            of the forms above

PostgreSQL does not run as root. If you are root, the server runs as --user. The default
user is the owner of DIR or of its nearest parent. If that owner is root, the default is
postgres.

The server fetches WAL with the --credentials, --token-file and --key-file that you give
to this command, so the server's user must be able to read those files. The credentials
must stay valid until the recovery ends.`

var (
	pgSettingForm = regexp.MustCompile(`^[A-Za-z_][\w.]*=`)
	// endpointLogin matches the only place in a valid store URL that can hide a password.
	endpointLogin = regexp.MustCompile(`\?.*(@|%40)`)
)

type pgRestoreOptions struct {
	walSource
	to, backup, pgBin, user string
	timeline                uint32
	port                    uint16
	before, noStart, asCopy bool
	tablespaces, settings   []string

	// These are derived from the flags.
	target   postgres.Target
	restore  postgres.RestoreConfig
	launcher postgres.Launcher

	needsNewLog  bool // no receiver can continue the log
	isCopy       bool // the log is read-only in this cluster
	asynchronous bool // the new server's synchronous_standby_names is known to be empty
}

func pgRestore(shared *pgOptions) *cobra.Command {
	o := pgRestoreOptions{walSource: walSource{pgOptions: shared}}
	cmd := &cobra.Command{
		Use:   "restore DIR",
		Short: "Restore a server to its last commit, or to an earlier point",
		Long:  pgRestoreLong,
		Example: `  btrlog pg restore /var/lib/postgresql/restored
  btrlog pg restore /srv/copy --to '2030-01-31 14:05:00+01' --port 5433 --copy
  btrlog pg restore /srv/replica --standby --primary 'host=log1 port=5440 user=replica'`,
		Args: func(cmd *cobra.Command, args []string) error {
			if cli.LooksLikeSubcommand(cmd, 0) && !cli.Exists(args[0]) {
				return cli.NoSuchSubcommand(cmd, args[0], "directory")
			}
			return cli.OneArg("the directory")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			o.restore.Dir = cli.Absolute(args[0])
			err := cmp.Or(o.parseTarget(cmd), o.parseLists(), postgres.CheckEmpty(o.restore.Dir), o.chooseOwner())
			if err == nil && o.restore.WALDir != "" {
				o.restore.WALDir = cli.Absolute(o.restore.WALDir)
				err = postgres.CheckEmpty(o.restore.WALDir)
			}
			if err != nil {
				return cli.AsUsage(err)
			}
			return o.With(o.run)(cmd, args)
		},
	}
	o.walSource.flags(cmd)
	f := cmd.Flags()
	f.StringVar(&o.to, "to", "", "stop at this `target`: a time, an LSN, a transaction ID or a restore point")
	f.BoolVar(&o.before, "before", false, "leave out the transaction that --to names")
	f.Uint32Var(&o.timeline, "timeline", 0, "`number` of the timeline to follow (default: the latest)")
	f.StringVar(&o.backup, "backup", "", "`ID` of the backup to use (default: the newest that reaches the target)")
	f.StringArrayVar(&o.tablespaces, "tablespace", nil, "move a tablespace, as `OLDDIR=NEWDIR`; may be repeated")
	f.StringVar(&o.restore.WALDir, "wal-dir", "", "keep the WAL in this absent or empty `directory`, outside DIR")
	cli.AllowZero(f, "wal-dir") // in DIR
	f.Uint16Var(&o.port, "port", 0, "`port` of the restored server (default: that of the original)")
	f.BoolVar(&o.noStart, "no-start", false, "only write the files; the server recovers when you start it")
	f.BoolVar(&o.asCopy, "copy", false, "make a copy beside the primary, whose commits wait for no receiver")
	f.BoolVar(&o.restore.Standby, "standby", false, "make the server a standby")
	f.StringVar(&o.restore.Primary, "primary", "", "the standby's primary_conninfo, a `DSN` without a password")
	cli.AllowZero(f, "primary") // none
	o.serverFlags(cmd)
	return cmd
}

// serverFlags defines the flags that verify shares.
func (o *pgRestoreOptions) serverFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringArrayVar(&o.settings, "set", nil, "add `NAME=VALUE` to postgresql.auto.conf; may be repeated")
	f.StringVar(&o.pgBin, "pg-bin", "", "`directory` that contains pg_ctl (default: PATH, then the usual places)")
	f.StringVar(&o.user, "user", "", "`name` of the system user who owns the restored server; only for root")
	f.IntVar(&o.restore.Jobs, "jobs", postgres.DefaultJobs, "`number` of parts, of 16 MiB each, to download at once")
	cli.RefuseZero(f, "jobs")
	f.DurationVar(&o.restore.Patience, "wait", postgres.DefaultPatience,
		"maximum wait for a failing object store during the download")
}

func (o *pgRestoreOptions) parseTarget(cmd *cobra.Command) (err error) {
	if cmd.Flags().Changed("to") {
		o.target, err = postgres.ParseTarget(o.to)
		if err != nil && strings.Contains(o.to, ":") && !strings.HasPrefix(o.to, "name:") {
			if o.target.Time, err = input.Time(o.to); err != nil {
				err = cli.Usagef("%q is not a time with a zone: %w", o.to, err)
			}
		}
		if err != nil {
			return fmt.Errorf("--to: %w", err)
		}
	}
	if o.before && o.target.XID == 0 {
		return cli.Usagef("--before needs a transaction ID in --to")
	}
	switch {
	case o.restore.Standby && (o.target != postgres.Target{} || o.timeline != 0 || o.archiveOnly):
		return cli.Usagef("a standby follows the log, so --standby excludes --to, --timeline and --archive-only")
	case o.restore.Standby && o.asCopy:
		return cli.Usagef("a standby may always run beside the primary, so --standby excludes --copy")
	case o.restore.Primary != "" && !o.restore.Standby:
		return cli.Usagef("--primary needs --standby")
	case dsnPassword.MatchString(o.restore.Primary):
		return cli.Usagef("--primary contains a password; name a password file with passfile=FILE")
	}
	// A wrong zone or year would otherwise replay the very mistake that the user wants to undo.
	if time.Until(o.target.Time) > time.Minute {
		return cli.Usagef("--to %v is in the future; check the zone, or omit --to to restore everything", o.target)
	}
	o.target.Before, o.target.Timeline, o.target.Backup = o.before, postgres.Timeline(o.timeline), o.backup
	o.target.Copy = o.asCopy
	return nil
}

func (o *pgRestoreOptions) parseLists() error {
	o.restore.Settings = map[string]string{}
	for _, pair := range o.tablespaces {
		from, to, _ := strings.Cut(pair, "=")
		if !filepath.IsAbs(from) || to == "" {
			return cli.Usagef("--tablespace %q is not /old/directory=/new/directory", pair)
		}
	}
	for _, pair := range o.settings {
		if !pgSettingForm.MatchString(pair) {
			return cli.Usagef("--set %q is not NAME=VALUE", pair)
		}
		name, value, _ := strings.Cut(pair, "=")
		o.restore.Settings[strings.ToLower(name)] = value
	}
	if o.port != 0 {
		o.restore.Settings["port"] = fmt.Sprint(o.port)
	}
	return nil
}

// chooseOwner finds the user for the server, if this process is root.
func (o *pgRestoreOptions) chooseOwner() error {
	o.launcher.Env = cli.ChildEnviron()
	if os.Geteuid() != 0 {
		if o.user != "" {
			return cli.Usagef("only root can use --user")
		}
		return nil
	}
	var stat syscall.Stat_t
	for dir := o.restore.Dir; syscall.Stat(dir, &stat) != nil && dir != "/"; {
		dir = filepath.Dir(dir)
	}
	u, err := user.Lookup(cmp.Or(o.user, "postgres"))
	if o.user == "" && stat.Uid != 0 {
		if u, err = user.LookupId(fmt.Sprint(stat.Uid)); err != nil { // for example, a container's volume
			u, err = &user.User{Uid: fmt.Sprint(stat.Uid), Gid: fmt.Sprint(stat.Gid), HomeDir: "/"}, nil
		}
	}
	if err != nil || u.Uid == "0" {
		return cli.Usagef("PostgreSQL cannot run as %q; name an existing user other than root with --user",
			cmp.Or(o.user, "postgres"))
	}
	number := func(id string) uint32 {
		n, _ := strconv.ParseUint(id, 10, 32) // IDs are numbers on every Unix.
		return uint32(n)
	}
	o.restore.Owner = &syscall.Credential{Uid: number(u.Uid), Gid: number(u.Gid)}
	groups, _ := u.GroupIds() // On Debian, a group gives access to the TLS key.
	for _, id := range groups {
		o.restore.Owner.Groups = append(o.restore.Owner.Groups, number(id))
	}
	o.launcher.Env = append(o.launcher.Env, "HOME="+u.HomeDir, "USER="+u.Username, "LOGNAME="+u.Username)
	return nil
}

// restoreCommand contains no secret, only the paths of the credentials. The server inherits the
// store's credentials only if the user has put them into the environment.
func (o *pgRestoreOptions) restoreCommand(cmd *cobra.Command, wal postgres.WALOptions) ([]string, error) {
	if endpointLogin.MatchString(o.Store) {
		return nil, cli.Usagef("the store's URL contains a login, which restore_command would reveal; use --nodes")
	}
	if cli.HasBorrowedKeys() && !o.noStart && !strings.HasPrefix(o.Store, "file:") {
		return nil, cli.Usagef("the server would need the store's keys to fetch WAL, and does not get those of " +
			"node.env; use --nodes, or put keys that the server may have into the environment")
	}
	program, errProgram := os.Executable()
	source, errSource := o.arguments(cmd)
	command := append([]string{program, "pg", "wal-get", "--timeout=" + o.Timeout.String()}, source...)
	if wal.PastFork {
		command = append(command, "--past-fork")
	}
	if wal.SkipRefused {
		command = append(command, "--skip-refused")
	}
	if wal.Until != 0 {
		command = append(command, "--until="+wal.Until.String())
	}
	if wal.Replaces != 0 {
		command = append(command, fmt.Sprint("--replaces=", wal.Replaces))
	}
	return command, cmp.Or(errProgram, errSource)
}

func (o *pgRestoreOptions) run(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
	out, stderr := cmd.OutOrStdout(), cmd.ErrOrStderr()
	if o.restore.Standby { // it waits for what a copy lacks
		client = client.AcceptingLag()
	}
	s, err := o.open(ctx, cmd, client)
	if err != nil {
		return err
	}
	o.needsNewLog = s.Cut() != nil
	o.isCopy = s.Info().Role != btrlog.Writable
	planned := cli.SlowNotice(stderr, "looking for the target in the WAL")
	plan, err := s.PlanRestore(ctx, o.target)
	if planned(); err != nil {
		return err
	}
	if o.restore.Tablespaces, err = s.MapTablespaces(ctx, plan, o.tablespaces, o.restore.Patience); err != nil {
		return err
	}
	if o.launcher.PgCtl, err = postgres.FindPgCtl(ctx, o.pgBin, s.Identity().Major); err != nil && !o.noStart {
		return err
	}
	if o.restore.Standby {
		plan.WAL = postgres.WALOptions{}
	}
	if o.restore.Command, err = o.restoreCommand(cmd, plan.WAL); err != nil {
		return err
	}
	if o.restore.Reads = o.Login.Paths(); o.KeyFile != "" {
		o.restore.Reads = append(o.restore.Reads, cli.Absolute(o.KeyFile))
	}
	if err := o.checkHost(ctx, stderr); err != nil {
		return err
	}
	o.launcher.Dir, o.launcher.Owner, o.restore.Check = o.restore.Dir, o.restore.Owner, o.checkSettings
	walBytes := int64(plan.End - plan.Backup.Start)
	fmt.Fprintf(out, "Restoring backup %s (%s) and %s of WAL, up to %v on timeline %d.\n",
		plan.Backup.ID, cli.HumanBytes(plan.Backup.Bytes), cli.HumanBytes(walBytes), plan.End, plan.Timeline)
	if !plan.LastCommit.IsZero() {
		fmt.Fprintf(out, "The last included transaction ended at %s.\n", plan.LastCommit.Format(time.RFC3339Nano))
	}
	if o.target.Time.After(s.EndTime()) {
		fmt.Fprintf(out, "The log has no WAL from after %s.\n", cli.Stamp(s.EndTime()))
	}
	o.restore.Notify = func(message string) { fmt.Fprintf(stderr, "Warning: %s.\n", message) }
	if plan.Backup.Damaged {
		o.restore.Notify("this backup has pages with wrong checksums")
	}
	meter := newByteMeter(stderr, "downloaded")
	o.restore.Progress = meter.show
	generated, err := s.Restore(ctx, plan, o.restore)
	if meter.done(); err != nil {
		return err
	}
	debian := debianStartLine(o.restore.Dir, s.Identity().Major)
	if debian != "" && !o.noStart {
		fmt.Fprintf(out, "To use this cluster's own configuration, stop the server afterwards and run: %s\n", debian)
	} else if debian == "" && len(generated) > 0 {
		fmt.Fprintf(out, "The backup has no %s.\nThe substitutes admit only local users; replace them.\n",
			strings.Join(generated, ", "))
	}
	if o.noStart {
		fmt.Fprintf(out, "The files are ready. The server recovers when its owner starts it:\n  %s\n",
			cmp.Or(debian, o.launcher.StartLine()))
		o.printNextStep(cmd, plan, s.NextTimeline())
		return nil
	}
	fmt.Fprintf(out, "Starting PostgreSQL. Its log is %s.\n", filepath.Join(o.restore.Dir, postgres.RecoveryLog))
	meter = newByteMeter(stderr, "replayed")
	o.launcher.Progress = func(lsn postgres.LSN) { meter.show(max(0, int64(lsn-plan.Backup.Start)), walBytes) }
	server, err := o.launcher.Start(ctx, s.Identity())
	if meter.done(); err != nil {
		if ctx.Err() != nil {
			fmt.Fprintln(out, "The server may still be recovering; 'pg_ctl stop' ends it.")
		} else if e := (*postgres.StartError)(nil); errors.As(err, &e) && len(e.Excerpt) > 0 {
			fmt.Fprintf(stderr, "The server's log says:\n  %s\n", strings.Join(e.Excerpt, "\n  "))
		}
		return err
	}
	if o.restore.Standby {
		fmt.Fprintf(out, "The server is running on port %s, as a standby.\n", server.Port)
		fmt.Fprintln(out, "If it should stream, check pg_stat_wal_receiver; a failed login shows only in its log.")
		return nil
	}
	if err := o.launcher.Verify(ctx, s, plan, server); err != nil {
		return err
	}
	fmt.Fprintf(out, "The server is running on port %s, as a primary on timeline %d.\n", server.Port, server.Timeline)
	o.printNextStep(cmd, plan, server.Timeline)
	return nil
}

// checkHost reports what the user should learn before a long download.
func (o *pgRestoreOptions) checkHost(ctx context.Context, stderr io.Writer) error {
	if err := o.restore.CheckAccess(ctx); err != nil {
		if !o.noStart {
			return err
		}
		fmt.Fprintf(stderr, "Warning: %v.\n", err) // The server may run elsewhere, as in a container.
	}
	return nil
}

func (o *pgRestoreOptions) checkSettings(settings map[string]string) error {
	names, known := settings["synchronous_standby_names"]
	o.asynchronous = known && strings.TrimSpace(names) == ""
	if o.noStart {
		return nil
	}
	return postgres.CheckPort(settings)
}

func (o *pgRestoreOptions) printNextStep(cmd *cobra.Command, plan postgres.RestorePlan, timeline postgres.Timeline) {
	if o.restore.Standby {
		return
	}
	out := cmd.OutOrStdout()
	run := postgres.ShellLine(append([]string{"btrlog", "pg", "run", "DSN", "--log", o.log}, o.Given(cmd)...)...)
	fmt.Fprintln(out, cli.OrElse(o.asynchronous,
		"\nCommits do not wait for the log, because synchronous_standby_names is empty.",
		"\nSynchronous commits wait until a receiver connects."))
	if plan.Copy {
		fmt.Fprintln(out, "This server is a copy: its subscriptions, archiving and background workers are off.")
	}
	if o.isCopy && !o.archiveOnly {
		fmt.Fprintln(out, "This server is from a read-only copy, and may lack commits. To replace the old one,\n"+
			"move the log here with 'btrlog mirror switch' or 'btrlog mirror promote', and restore again.")
		return
	}
	if plan.Copy {
		fmt.Fprintf(out, "To turn them on, stop the old primary, run this with PGPORT set to the copy's port,\n"+
			"and restart the copy:\n  %s\n", postgres.ActivateCopy)
	}
	fmt.Fprintln(out, cli.OrElse(o.archiveOnly || o.needsNewLog || plan.Copy,
		"If this server replaces the old one, stop any running receivers, and run:",
		"Running receivers reconnect by themselves if their DSN names this server.\n"+
			"Otherwise, if this server replaces the old one, run:"))
	switch {
	case o.archiveOnly:
		fmt.Fprintln(out, "  btrlog pg init DSN --log NEW    # with new nodes")
	case o.needsNewLog:
		fmt.Fprintln(out, "  btrlog pg init DSN --log NEW    # this log has lost records, and cannot go on")
	case plan.Copy:
		fmt.Fprintf(out, "  %s --accept-timeline %d\n", run, timeline)
	default:
		fmt.Fprintf(out, "  %s\n", run)
	}
	if o.asynchronous && !plan.Copy {
		fmt.Fprintln(out, "Then make commits wait for the log with 'btrlog pg protect'.")
	}
}
