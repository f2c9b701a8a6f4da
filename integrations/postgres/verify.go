package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/objstore"
)

const verificationsKey = "verifications.json"

// ErrCorrupt means that Verify has found damage in a restored database.
var ErrCorrupt = errors.New("the restored database is damaged")

// The steps of a verification.
const (
	StepPlan    = "plan"
	StepRestore = "restore"
	StepReplay  = "replay"
	StepCheck   = "check"
)

// Verification is the result of Verify.
type Verification struct {
	Time     time.Time `json:"time"`
	Backup   string    `json:"backup,omitempty"`
	Timeline Timeline  `json:"timeline,omitempty"`
	End      LSN       `json:"end,omitempty"`
	// Failed is the step that failed, or empty. The error is not stored, because it may quote data.
	Failed string `json:"failed,omitempty"`
	// Inconclusive means that the step has failed for a reason that says nothing about the backup,
	// such as a full disk or a missing library. In StepCheck, it means that the backup restores and
	// shows no damage, but that a part of the database could not be checked.
	Inconclusive bool `json:"inconclusive,omitempty"`
}

// partial reports whether the backup has restored, and only the checks are incomplete.
func (v Verification) partial() bool { return v.Inconclusive && v.Failed == StepCheck }

func (v Verification) describeFailure() string {
	return fmt.Sprintf("backup %s failed the step %q of 'btrlog pg verify' at %s",
		v.Backup, v.Failed, v.Time.Format(time.RFC3339))
}

// Verifications is what the object store remembers about the verifications of a log.
type Verifications struct {
	Latest Verification `json:"latest,omitzero"`
	Passed Verification `json:"passed,omitzero"`
}

// VerifyConfig configures Verify. PgCtl and Command are required.
type VerifyConfig struct {
	// Scratch is where Verify creates a directory for the whole database. It is removed afterwards.
	Scratch string
	// Backup is the ID of the backup. The default is the one that a restore would take if no
	// verification had failed.
	Backup string
	// Superuser is a superuser of the database, by default "postgres". It needs no password.
	Superuser string
	// Command returns RestoreConfig.Command for the given options.
	Command func(WALOptions) ([]string, error)
	// PgCtl, Owner and Env are those of Launcher.
	PgCtl string
	Owner *syscall.Credential
	Env   []string
	// Settings, Jobs and Patience are those of RestoreConfig.
	Settings map[string]string
	Jobs     int
	Patience time.Duration
	// Progress, if not nil, is called at the start of each step, and with its bytes where known.
	Progress func(step string, done, total int64)
}

// isolation keeps a scratch server, which is quiet like any copy, out of reach, and from needing
// the original's files and resources.
var isolation = map[string]string{
	"listen_addresses": "", "port": "5432", "ssl": "off", "unix_socket_group": "", "bonjour": "off",
	"autovacuum": "off", "logging_collector": "off",
	"log_destination": "stderr", "fsync": "off", "shared_buffers": "128MB", "huge_pages": "off",
}

// Verify proves that the log can be restored. It restores a backup into a scratch directory,
// replays all WAL of the snapshot, and checks the tables, B-tree indexes and visibility maps of
// every database. It records the result in the object store, unless ctx has ended. Restores,
// incremental backups and retention then avoid a backup that has failed, until it passes. If Verify
// finds no damage but cannot check everything, it returns an error too, and the result is
// Inconclusive. The scratch server is reachable only by its own user.
func (s *Snapshot) Verify(ctx context.Context, config VerifyConfig) (Verification, error) {
	ctx = retry.HideCause(ctx)
	if moved := s.describeDeparture(); moved != "" && config.Backup == "" { // A forgotten job must not pass.
		return Verification{}, fmt.Errorf("%w: %s; verify that log, or choose a backup of this one with --backup",
			ErrWrongServer, moved)
	}
	v := verifier{VerifyConfig: config, log: s}
	if v.Progress == nil {
		v.Progress = func(string, int64, int64) {}
	}
	var err error
	if v.home, err = v.makeDir(config.Scratch); err != nil {
		return Verification{}, err
	}
	// The path of a socket must be short.
	if v.socket, err = v.makeDir(""); err == nil {
		err = v.run(ctx)
	}
	v.result.Time = time.Now().UTC()
	if v.result.Inconclusive = err != nil && !blamesBackup(err); v.result.Inconclusive {
		err = fmt.Errorf("could not check everything, which counts against no backup: %w", err)
	}
	if ctx.Err() == nil && v.socket != "" {
		err = errors.Join(err, s.recordVerification(ctx, v.result))
	}
	return v.result, errors.Join(err, v.cleanUp(ctx))
}

type verifier struct {
	VerifyConfig
	log          *Snapshot
	home, socket string
	launcher     Launcher
	result       Verification
	restored     map[string]bool // the relations that the backup has
}

func (v *verifier) makeDir(parent string) (dir string, err error) {
	if dir, err = os.MkdirTemp(parent, "btrlog-verify-"); err == nil && v.Owner != nil {
		err = os.Chown(dir, int(v.Owner.Uid), int(v.Owner.Gid))
	}
	if err != nil {
		return "", fmt.Errorf("create a scratch directory: %w", err)
	}
	return filepath.Abs(dir)
}

func (v *verifier) begin(step string) {
	v.result.Failed = step
	v.Progress(step, 0, 0)
}

func (v *verifier) run(ctx context.Context) error {
	v.begin(StepPlan)
	plan, err := v.log.PlanRestore(ctx, Target{Backup: v.Backup, Copy: true, retrial: true})
	if errors.Is(err, ErrGap) {
		return damning{err}
	} else if err != nil {
		return err
	}
	plan.WAL.Until = plan.End // A busy primary could keep the replay going for ever.
	v.result.Backup = cmp.Or(plan.InsteadOf, plan.Backup.ID)
	v.result.Timeline = plan.Timeline
	v.result.End = plan.End
	v.begin(StepRestore)
	if err := v.restore(ctx, plan); errors.Is(err, ErrGap) { // It reads the WAL too.
		return damning{err}
	} else if err != nil {
		return err
	}
	v.begin(StepReplay)
	v.launcher = Launcher{PgCtl: v.PgCtl, Dir: filepath.Join(v.home, "data"), Owner: v.Owner, Env: v.Env,
		Progress: func(lsn LSN) {
			v.Progress(StepReplay, max(0, int64(lsn-plan.Backup.Start)), int64(plan.End-plan.Backup.Start))
		}}
	server, err := v.launcher.Start(ctx, v.log.Identity())
	if e := (*StartError)(nil); errors.As(err, &e) {
		return v.judgeRecovery(ctx, plan, e)
	} else if err != nil {
		return err
	}
	if rest, err := v.launcher.unreplayed(ctx, v.log, plan, server.Timeline); err != nil {
		return err
	} else if rest != (Span{}) {
		return damning{fmt.Errorf("%w: recovery ended early, without %v; take a new backup", ErrGap, rest)}
	}
	v.begin(StepCheck)
	if err := v.check(ctx, server.Port, Span{plan.Timeline, plan.Backup.Start, plan.End}); err != nil {
		return err
	}
	v.result.Failed = ""
	return nil
}

func (v *verifier) restore(ctx context.Context, plan RestorePlan) (err error) {
	var unpacking bool
	c := RestoreConfig{Dir: filepath.Join(v.home, "data"), Owner: v.Owner, Jobs: v.Jobs, Patience: v.Patience,
		Tablespaces: map[string]string{}, Settings: maps.Clone(isolation),
		Progress: func(done, total int64) {
			unpacking = true
			v.Progress(StepRestore, done, total)
		}}
	hba := filepath.Join(v.socket, "pg_hba.conf")
	ident := filepath.Join(v.socket, "pg_ident.conf")
	c.Settings["unix_socket_directories"] = v.socket
	c.Settings["hba_file"] = hba
	c.Settings["ident_file"] = ident
	maps.Copy(c.Settings, checkable)
	maps.Copy(c.Settings, v.Settings)
	maps.Copy(c.Settings, readableLog)
	if c.Command, err = v.Command(plan.WAL); err != nil {
		return err
	}
	contents, err := v.log.backupStore(v.Patience).readContents(ctx, plan.Backup)
	if err != nil {
		return err
	}
	for i, stream := range contents.Streams {
		if filepath.IsAbs(stream.Location) {
			c.Tablespaces[stream.Location] = filepath.Join(v.home, fmt.Sprint("tablespace", i))
		}
	}
	// Only the server's user can enter the directory of the socket.
	root, err := os.OpenRoot(v.socket)
	if err != nil {
		return err
	}
	for name, content := range map[string]string{hba: "local all all trust\n", ident: ""} {
		name = filepath.Base(name)
		err = cmp.Or(err, createIn(root, name, strings.NewReader(content)), root.Chmod(name, 0o644))
	}
	if err := cmp.Or(err, root.Close(), c.CheckAccess(ctx)); err != nil {
		return err
	}
	if _, err := v.log.Restore(ctx, plan, c); err != nil {
		if unpacking {
			return judgeUnpacking(c.Dir, err)
		}
		return err
	}
	v.restored, err = relationsIn(c.Dir)
	return cmp.Or(err, checkLayout(c.Dir))
}

func (v *verifier) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), DefaultPatience)
	defer cancel()
	if v.launcher.Dir != "" {
		stop := v.launcher.command(ctx, "stop", "--silent", "-D", v.launcher.Dir, "-m", "immediate")
		_ = stop.Run() // The server may be gone.
	}
	return errors.Join(os.RemoveAll(v.home), os.RemoveAll(v.socket))
}

// Verifications returns the recorded results of Verify.
func (s *Snapshot) Verifications(ctx context.Context) (v Verifications, err error) {
	err = s.backupStore(queryTimeout).readSealed(ctx, verificationsKey, &v)
	if errors.Is(err, objstore.ErrNotFound) {
		err = nil
	}
	return v, err
}

// recordVerification needs no condition: if two verifications end together, either may stand.
func (s *Snapshot) recordVerification(ctx context.Context, result Verification) error {
	v, err := s.Verifications(ctx)
	earlier := v
	if !earlier.Latest.outlasts(result) {
		v.Latest = result
	}
	if result.Failed == "" {
		v.Passed = result
	}
	if err == nil || errors.Is(err, objstore.ErrDamaged) {
		// The verdicts come first, because they may lack what an earlier release has recorded.
		err = cmp.Or(s.recordVerdicts(ctx, earlier.Passed, earlier.Latest, result),
			s.backupStore(0).putSealed(ctx, verificationsKey, v))
	}
	if err != nil {
		return fmt.Errorf("the result could not be recorded: %w", err)
	}
	return nil
}
