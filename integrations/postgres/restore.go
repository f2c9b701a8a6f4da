package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// incompleteMarker claims a directory while a restore writes to it.
	incompleteMarker = "BTRLOG-RESTORE-INCOMPLETE"
	// pendingControlFile is the name of the control file until everything else is durable.
	pendingControlFile = controlFile + ".pending"
)

// RestoreConfig configures Restore. Dir and Command are required.
type RestoreConfig struct {
	// Dir is the new data directory. It must be absent or empty.
	Dir string
	// Command is the program and the arguments of restore_command, without %f and %p. The program
	// must use the options in RestorePlan.WAL.
	Command []string
	// Reads lists files that Command must read, such as credentials. Only CheckAccess uses it.
	Reads []string
	// Tablespaces maps original locations to new ones. Unlisted tablespaces keep their locations.
	// Each directory must be absent or empty.
	Tablespaces map[string]string
	// WALDir, if not empty, receives the WAL, and pg_wal becomes a link to it. It must be absent or
	// empty, and lie outside the other directories.
	WALDir string
	// Settings are added to postgresql.auto.conf. They override those that keep a copy quiet.
	Settings map[string]string
	// Standby makes the server a standby, which replays the log's complete segments for ever. The
	// plan must have no target, and Command none of its WAL options. Primary, if not empty, is the
	// standby's primary_conninfo.
	Standby bool
	Primary string
	// Jobs is how many parts are downloaded at once. The default is DefaultJobs.
	Jobs int
	// Notify, if not nil, receives what the user should check after the restore.
	Notify func(message string)
	// Owner, if not nil, becomes the owner of all files. Only root can use this option.
	Owner *syscall.Credential
	// Check, if not nil, can refuse the restore before anything is written. It receives the new
	// server's settings as far as they are known: the few that the backup recorded, with Settings
	// applied on top.
	Check func(settings map[string]string) error
	// Patience defaults to DefaultPatience.
	Patience time.Duration
	// Progress, if not nil, is called often with the number of bytes written so far and the
	// backup's total size.
	Progress func(done, total int64)
}

// restoreJob is a restore in progress.
type restoreJob struct {
	RestoreConfig
	plan     RestorePlan
	store    backupStore
	contents backupContents
	layers   []*backupContents // the backup's ancestors, and then its own contents
	chain    chain
	demands  demands
	// copySettings is empty unless the server is a copy.
	copySettings map[string]string
	// roots are the claimed directories, the data directory first. Nothing is written outside them.
	roots       []*os.Root
	done, total int64
}

// Restore fills a data directory, so that a server started there recovers according to the plan.
// If the backup lacks configuration files, Restore writes minimal ones and returns their names.
//
// Unless the server is a copy or a standby, Restore returns ErrPrimaryAlive while a receiver
// streams from the old primary. It waits a few seconds for one that has just died to fall silent.
// The server later seals the old primary out, for which it needs the right to append.
//
// After an error, the directories are empty again. If Restore is killed, PostgreSQL refuses to
// start in the directory.
func (s *Snapshot) Restore(ctx context.Context, plan RestorePlan, c RestoreConfig) (generated []string, err error) {
	ctx = retry.HideCause(ctx)
	j := &restoreJob{RestoreConfig: c, plan: plan, store: s.backupStore(c.Patience)}
	j.chain.identity = s.Identity()
	if c.Standby { // It acts on nothing until it is promoted, and then needs its settings.
		j.plan.Copy = false
	}
	j.copySettings = s.copySettings(j.plan)
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("restore of backup %s: %w", plan.Backup.ID, err), j.undo())
		}
		for _, root := range j.roots {
			_ = root.Close()
		}
	}()
	contents, err := j.store.readContents(ctx, plan.Backup)
	if err != nil {
		return nil, err
	}
	j.contents = *contents
	checkAlone := func() error {
		if c.Standby || plan.Copy {
			return nil
		}
		return s.checkReplacement(ctx)
	}
	if c.Check != nil {
		settings := map[string]string{}
		maps.Copy(settings, j.contents.Settings)
		maps.Copy(settings, j.copySettings)
		maps.Copy(settings, c.Settings)
		if err := c.Check(settings); err != nil {
			return nil, cmp.Or(checkAlone(), err) // A live primary may be why the port is in use.
		}
	}
	if plan.tablespaces != nil { // GetWAL checks these too, but only after the download.
		for _, n := range *plan.tablespaces {
			if err := n.check(fmt.Sprint(s.Identity().Major), c.Dir); err != nil {
				return nil, err
			}
		}
	}
	places, err := j.planPlaces()
	if err != nil {
		return nil, err
	}
	if j.layers, err = j.store.readChain(ctx, &j.contents); err != nil {
		return nil, err
	}
	if err := checkAlone(); err != nil {
		return nil, err
	}
	j.reportChoice()
	if moved := s.describeDeparture(); moved != "" {
		j.notify("%s", moved)
	}
	if err := j.claimAll(places); err != nil {
		return nil, err
	}
	if err := j.fetch(ctx, s, places); err != nil {
		return nil, err
	}
	if generated, err = j.configure(); err != nil {
		return nil, err
	}
	return generated, j.finish(ctx)
}

// fetch unpacks the backup, and meanwhile reads what the WAL demands.
func (j *restoreJob) fetch(ctx context.Context, s *Snapshot, places []place) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	read := make(chan error, 1)
	go func() {
		var err error
		j.demands, err = s.readDemands(ctx, j.plan)
		read <- err
	}()
	err := j.unpackAll(ctx, places)
	if err != nil {
		cancel()
	}
	return cmp.Or(err, <-read)
}

func (j *restoreJob) notify(format string, args ...any) {
	if j.Notify != nil {
		j.Notify(fmt.Sprintf(format, args...))
	}
}

// reportChoice tells what speaks against the plan's backup, or against a newer one.
func (j *restoreJob) reportChoice() {
	if failure := j.plan.FailedVerification; failure.Failed != "" {
		j.notify("this backup may be damaged, because %s", failure.describeFailure())
	}
	if failure := j.plan.PassedOver; failure.Failed != "" {
		j.notify("a newer backup is not used, because %s", failure.describeFailure())
	}
	if j.plan.InsteadOf != "" {
		j.notify("an earlier release has taken backup %s or one before it after a vacuum had shortened a table, "+
			"so it may have wrong rows; the restore starts from an ancestor, and replays more WAL", j.plan.InsteadOf)
	}
	if j.plan.Doubtful != "" {
		j.notify("backup %s is from an earlier release, and may have wrong rows in a table that a vacuum has "+
			"shortened; a gap in the WAL keeps the restore from avoiding it, so prefer a full backup", j.plan.Doubtful)
	}
	if j.plan.Unlisted {
		j.notify("the index does not list this backup; find out who has changed it")
	}
}

// CheckEmpty returns an error unless Restore would accept the directory.
func CheckEmpty(dir string) error {
	entries, err := os.ReadDir(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case pathExists(filepath.Join(dir, incompleteMarker)):
		return fmt.Errorf("%s is not empty: it contains an unfinished restore; "+
			"if that is no longer running, move the contents away and try again", dir)
	case len(entries) > 0:
		return fmt.Errorf("%s is not empty: it contains %s; choose another directory", dir, entries[0].Name())
	}
	return err
}

// makeDir creates and opens a directory. It checks the nearest existing parent after opening it, so
// that nobody can swap in a link after the check.
func (j *restoreJob) makeDir(dir string, named bool) (*os.Root, error) {
	base, rest := existingPart(dir)
	if j.Owner == nil {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
		return os.OpenRoot(dir)
	}
	parent, err := os.OpenRoot(base)
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	actual, err := actualPath(parent)
	if err != nil {
		return nil, err
	}
	if err := j.checkOwnership(base, actual, rest, named); err != nil {
		return nil, err
	}
	if err := parent.MkdirAll(rest, 0o755); err != nil { // The owner must be able to pass the parents.
		return nil, err
	}
	created, err := parent.Lstat(rest)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir) // Callers need the absolute name.
	if err != nil {
		return nil, err
	}
	if opened, err := root.Stat("."); err != nil || !os.SameFile(created, opened) {
		return nil, errors.Join(fmt.Errorf("%s was replaced during the restore; try again", dir), root.Close())
	}
	return root, nil
}

// actualPath returns the path of an open directory without links.
func actualPath(root *os.Root) (string, error) {
	f, err := root.Open(".")
	if err != nil {
		return "", err
	}
	defer f.Close()
	if path, err := os.Readlink(fmt.Sprint("/proc/self/fd/", f.Fd())); err == nil {
		return path, nil
	}
	return filepath.EvalSymlinks(root.Name())
}

// ownsPartOf reports whether a user owns a directory or one of its parents.
func ownsPartOf(uid uint32, dir string) bool {
	var stat syscall.Stat_t
	if syscall.Lstat(dir, &stat) == nil && stat.Uid == uid {
		return true
	}
	return dir != filepath.Dir(dir) && ownsPartOf(uid, filepath.Dir(dir))
}

// claim reserves an empty directory. The argument named is false if the path comes from the backup
// and not from the caller.
func (j *restoreJob) claim(dir string, named bool) (*os.Root, error) {
	dir, err := filepath.Abs(dir)
	if err := cmp.Or(err, CheckEmpty(dir)); err != nil {
		return nil, err
	}
	root, err := j.makeDir(dir, named)
	if err != nil {
		return nil, err
	}
	if err := createIn(root, incompleteMarker, strings.NewReader("")); err != nil {
		_ = root.Close()
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	j.roots = append(j.roots, root)
	return root, root.Chmod(".", 0o700)
}

// undo empties the claimed directories. The control file goes first, so that a crash cannot leave a
// partial directory in which the server would start.
func (j *restoreJob) undo() (err error) {
	for _, root := range j.roots {
		for _, name := range append([]string{controlFile}, namesIn(root.Name())...) {
			err = cmp.Or(err, root.RemoveAll(name))
		}
	}
	return err
}

func createIn(root *os.Root, name string, content io.Reader) error {
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return cmp.Or(err, f.Close())
}

// editIn rewrites a file. A missing file counts as empty.
func editIn(root *os.Root, name string, edit func([]byte) []byte) error {
	old, err := root.ReadFile(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if edited := edit(old); !bytes.Equal(edited, old) {
		return root.WriteFile(name, edited, 0o600)
	}
	return nil
}

// finish makes everything durable, and only then puts the control file in place. In the other
// order, a server could start after a power cut with files that have lost their contents.
func (j *restoreJob) finish(ctx context.Context) error {
	for _, root := range slices.Backward(j.roots) {
		err := fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
			if err = cmp.Or(err, ctx.Err()); err == nil && j.Owner != nil {
				err = root.Lchown(name, int(j.Owner.Uid), int(j.Owner.Gid))
			}
			if err != nil || entry.Type() == fs.ModeSymlink {
				return err
			}
			return syncOpened(root.Open(name))
		})
		if err != nil {
			return err
		}
		// The directory may be new. If its parent is unreadable, somebody else created it.
		if err := syncOpened(os.Open(filepath.Dir(root.Name()))); err != nil && !errors.Is(err, fs.ErrPermission) {
			return err
		}
		if err := cmp.Or(root.Remove(incompleteMarker), syncOpened(root.Open("."))); err != nil {
			return err
		}
	}
	data := j.roots[0]
	return cmp.Or(data.Rename(pendingControlFile, controlFile), syncOpened(data.Open(filepath.Dir(controlFile))))
}

func syncOpened(f *os.File, err error) error {
	if err != nil {
		return err
	}
	return cmp.Or(f.Sync(), f.Close())
}
