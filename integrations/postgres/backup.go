package postgres

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/sparselog"
)

const (
	// leaseFor is how long a backup in progress may be silent before it is assumed to have been
	// killed. A wrong clock can make a backup fail, but cannot damage one, because a backup needs
	// its lease to complete.
	leaseFor   = time.Hour
	renewEvery = 5 * time.Minute
	// A resumable backup renews its lease more often, so that the next one soon knows if it is
	// dead.
	resumableRenewEvery = 10 * time.Second
	resumableAfter      = 3 * resumableRenewEvery
	// checkpointSilence is PostgreSQL's highest checkpoint_timeout.
	checkpointSilence = 24 * time.Hour
	copySilence       = 10 * time.Minute
	// incrementalAttempts is how often an incremental backup begins before a full one replaces it.
	incrementalAttempts = 3

	stateBadPage = "XX001"
)

// savedSettings are the settings that a backup records in case the server keeps its configuration
// outside the data directory. With them, the restored server can recover and stays protected.
var savedSettings = []string{
	"port", "max_connections", "max_prepared_transactions", "max_locks_per_transaction", "max_worker_processes",
	"max_wal_senders", "max_replication_slots", "wal_level", "wal_log_hints", "track_commit_timestamp",
	"synchronous_standby_names", "shared_preload_libraries", "timezone", "wal_keep_size",
	"max_logical_replication_workers",
}

// savedSince18 are limits that PostgreSQL 18 has split off from other settings.
var savedSince18 = []string{"max_active_replication_origins", "autovacuum_worker_slots"}

// BackupConfig configures TakeBackup. Log is required.
type BackupConfig struct {
	// DSN is a libpq connection string or URL. The backup is taken from whichever of its hosts is
	// the primary.
	DSN string
	Log string
	// Fast requests an immediate checkpoint instead of a spread one.
	Fast bool
	// Standby takes the backup from the first host that is a standby instead.
	Standby bool
	// Compress stores the backup compressed with zstd.
	Compress bool
	// Incremental copies only the blocks that have changed since the last backup, if there is one.
	// It needs PostgreSQL 17 or later, with summarize_wal on. It builds on no backup that has
	// failed its verification. If the last backup is unfit in another way, it warns and takes a
	// full one.
	Incremental bool
	// Resume keeps the upload of a backup that fails, and uploads only what such a backup lacks.
	// The server still sends everything.
	Resume bool
	// AllowBadPages completes a backup in which pages have wrong checksums, and marks it Damaged.
	AllowBadPages bool
	// Jobs is how many parts of 16 MiB are compressed and uploaded at once. The default is
	// DefaultJobs.
	Jobs int
	// Patience defaults to DefaultPatience.
	Patience time.Duration
	// Progress, if not nil, is called often with the bytes copied and the server's estimate of the
	// total.
	Progress func(done, total int64)
	// Logger receives the server's warnings. Nil means slog.Default().
	Logger *slog.Logger
}

// backupJob is a backup in progress.
type backupJob struct {
	BackupConfig
	Backup
	log      *Snapshot // the latest one
	store    backupStore
	conn     *conn
	server   serverState
	estimate int64
	contents backupContents

	truncations truncationWatch
	omissions   *omissionWatch
}

// TakeBackup copies a running server to the cluster's object store. The backup contains no WAL, so
// a receiver must be running. The backup is listed only once the log holds the WAL that is needed
// to restore it. If the server leaves data out, TakeBackup returns ErrIncomplete.
func TakeBackup(ctx context.Context, client *btrlog.Client, config BackupConfig) (Backup, error) {
	ctx = retry.HideCause(ctx)
	for attempt := 1; ; attempt++ {
		b, err := tryBackup(ctx, client, config)
		if !errors.Is(err, errLateTruncation) {
			return b, err
		}
		config.Incremental = attempt < incrementalAttempts
		cmp.Or(config.Logger, slog.Default()).Warn("starting again", "reason", err, "incremental", config.Incremental)
	}
}

func tryBackup(ctx context.Context, client *btrlog.Client, config BackupConfig) (Backup, error) {
	j, err := planBackup(ctx, client, config)
	if err != nil {
		return Backup{}, err
	}
	defer j.conn.close()
	if err := j.takeLease(ctx); err != nil {
		return Backup{}, err
	}
	j.store.OutlastRefusals = true // A write has succeeded, so the credentials are right.
	if err := j.run(ctx); err != nil {
		j.abandon(ctx)
		return Backup{}, fmt.Errorf("backup of %s: %w", j.conn.host.address, err)
	}
	return j.Backup, nil
}

// planBackup runs the checks of a backup, and changes nothing. The caller closes the connection.
func planBackup(ctx context.Context, client *btrlog.Client, config BackupConfig) (_ *backupJob, err error) {
	j := &backupJob{BackupConfig: config}
	j.Logger, j.Jobs = cmp.Or(j.Logger, slog.Default()), max(1, cmp.Or(j.Jobs, DefaultJobs))
	j.ID = time.Now().UTC().Format("20060102T150405Z-") + strings.ToLower(rand.Text()[:6])
	if j.log, err = OpenSnapshot(ctx, client, j.Log); err != nil {
		return nil, err
	}
	if err := j.log.permits(ctx, btrlog.RightAppend); err != nil {
		return nil, err
	}
	j.store, j.Backup.Standby = j.log.backupStore(j.Patience), config.Standby
	sparse := sparselog.New(j.Logger)
	j.store.Waiting = func(err error) {
		if err != nil {
			sparse.Repeat(slog.LevelWarn, "", "the object store fails; the backup waits for it",
				"at_most", j.store.Patience, "error", err)
		}
	}
	connect, latest := host.connectIfPrimary, func() Timeline { return j.log.end.last().Timeline }
	if config.Standby {
		connect = host.connectIfStandby
	}
	if j.conn, err = connectBest(ctx, j.DSN, modePhysical, hearingWarnings(connect), latest); err != nil {
		return nil, err
	}
	if err := j.inspect(ctx); err != nil {
		j.conn.close()
		return nil, err
	}
	return j, nil
}

// inspect checks the server, and chooses the parent.
func (j *backupJob) inspect(ctx context.Context) (err error) {
	if j.server, err = j.conn.identify(ctx); err != nil {
		return err
	}
	if err := j.log.Identity().Admits(j.server.Identity); err != nil {
		return err
	}
	if j.Incremental && j.server.Major < minIncrementalMajor {
		return fmt.Errorf("%w: incremental backups need PostgreSQL %d or later, but %s runs %d",
			ErrWrongServer, minIncrementalMajor, j.conn.host.address, j.server.Major)
	}
	if err := j.readSettings(ctx); err != nil || !j.Incremental {
		return err
	}
	file, err := j.conn.history(ctx, j.server.timeline)
	if err != nil {
		return err
	}
	lineage, err := parseLineage(j.server.timeline, file)
	if err != nil {
		return err
	}
	j.Parent, err = j.chooseParent(ctx, lineage)
	return err
}

// takeLease comes first. Otherwise a faster backup could trim the WAL that this one needs, or
// delete its parent.
func (j *backupJob) takeLease(ctx context.Context) error {
	// A primary starts a new segment for a backup, so none of that WAL is in the log yet. A standby
	// starts at its last restartpoint, which may be of any age.
	lease := backupLease{Position: j.log.end.endPosition(), Resumable: j.Resume}
	if j.Backup.Standby {
		lease.Position = 0
	}
	interrupted, err := j.findInterrupted(ctx)
	if err != nil {
		return err
	}
	return j.store.update(ctx, func(x *backupIndex) error {
		if _, repeated := x.Running[j.ID]; repeated {
			return nil
		}
		if j.Backup.Standby || j.Compress || j.Incremental || j.Resume || j.AllowBadPages {
			j.Home = j.ID
		}
		if old, ok := x.Running[interrupted]; ok {
			j.Home = old.Home
			delete(x.Running, interrupted)
		}
		if !x.has(j.Parent) { // Retention may have deleted it since it was chosen.
			j.Parent = ""
		}
		j.contents.Ancestors = x.ancestors(j.Parent)
		lease.Renewed, lease.Home, lease.Parent = time.Now().UTC(), j.Home, j.Parent
		x.Running[j.ID] = lease
		return nil
	})
}

// findInterrupted returns the ID of a backup to resume, or "". It waits to see whether the latest
// resumable backup is still alive.
func (j *backupJob) findInterrupted(ctx context.Context) (latest string, err error) {
	var first backupLease
	for began := time.Now(); j.Resume; {
		x, err := j.store.readIndex(ctx)
		if err != nil {
			return "", err
		}
		if latest == "" {
			for id, lease := range x.Running {
				if lease.Resumable && id > latest {
					latest, first = id, lease
				}
			}
		}
		switch lease, ok := x.Running[latest]; {
		case ok && (lease.Stopped || max(time.Since(lease.Renewed), time.Since(began)) > resumableAfter):
			return latest, nil
		case !ok || !lease.Renewed.Equal(first.Renewed):
			return "", nil
		case time.Since(began) < time.Second:
			j.Logger.Info("waiting to see whether the last backup is still running", "backup", latest)
		}
		if retry.Sleep(ctx, time.Second) != nil {
			return "", ctx.Err()
		}
	}
	return "", nil
}

func (j *backupJob) run(ctx context.Context) (err error) {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	defer func() {
		// A step that was cancelled blames whatever it was waiting for.
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
	}()
	background.Go(func() {
		every := renewEvery
		if j.Resume {
			every = resumableRenewEvery
		}
		for retry.Sleep(ctx, every) == nil {
			if err := j.store.update(ctx, j.renew); err != nil {
				fail(err)
			}
		}
	})
	u, err := j.prepare(ctx, fail)
	if err != nil {
		return err
	}
	if err := j.copy(ctx, u); err != nil {
		fail(err)
	}
	j.conn.close()
	var sample walSample
	if ctx.Err() == nil {
		if sample, err = j.takeSample(ctx); err != nil {
			fail(err)
		}
	}
	if u.uploads.Wait(); ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := j.verifyWAL(ctx, sample); err != nil {
		return err
	}
	j.Finished = j.log.EndTime()
	if j.Home != "" {
		j.StoredBytes = u.stored
	}
	j.contents.Backup = j.Backup
	if err := j.store.putSealed(ctx, j.contentsKey(), j.contents); err != nil {
		return err
	}
	// The descriptor comes last. Otherwise retention could delete a good backup in favor of one
	// that cannot be restored.
	err = j.store.update(ctx, func(x *backupIndex) error {
		if err := j.renew(x); err != nil || x.has(j.ID) {
			return err
		}
		delete(x.Running, j.ID)
		x.Backups = append(x.Backups, j.Backup)
		return nil
	})
	if err == nil && j.Home != j.ID && j.Resume {
		j.Logger.Info("resumed an interrupted backup", "reused_bytes", u.reused)
		if err := u.dropUnused(ctx); err != nil {
			j.Logger.Warn("some unused objects stay until this backup is deleted", "error", err)
		}
	}
	return err
}

// prepare does everything that precedes BASE_BACKUP.
func (j *backupJob) prepare(ctx context.Context, fail context.CancelCauseFunc) (*uploader, error) {
	if j.contents.Backup = j.Backup; j.Compress {
		j.contents.Compression = zstdName
	}
	u, err := newUploader(j.store, &j.contents, j.Jobs, fail)
	if err == nil && j.Resume {
		err = u.resume(ctx)
	}
	if chain := j.contents.Ancestors; err == nil && len(chain) > 0 {
		err = j.continueChain(ctx, chain[len(chain)-1])
	}
	return u, err
}

func (j *backupJob) renew(x *backupIndex) error {
	if lease, ok := x.Running[j.ID]; ok {
		lease.Renewed = time.Now().UTC()
		x.Running[j.ID] = lease
	} else if !x.has(j.ID) {
		return errors.New("another backup discarded this one, because it seemed silent for too long; " +
			"check the clocks, and try again")
	}
	return nil
}

// abandon cleans up as far as it can in a short time. Prune does the rest.
func (j *backupJob) abandon(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), queryTimeout)
	defer cancel()
	err := j.store.update(ctx, func(x *backupIndex) error {
		if x.has(j.ID) {
			return errors.New("the backup is complete, although the store's reply was lost")
		}
		if !j.Resume {
			delete(x.Running, j.ID)
			x.Garbage[j.ID] = time.Now().UTC()
		} else if lease, ok := x.Running[j.ID]; ok {
			lease.Stopped = true
			x.Running[j.ID] = lease
		}
		return nil
	})
	if err == nil && !j.Resume {
		_ = j.store.deleteObjects(ctx, j.ID)
	}
}

func (j *backupJob) readSettings(ctx context.Context) error {
	const dataDir = "data_directory"
	settings := map[string]string{}
	names := append([]string{dataDir}, savedSettings...)
	if j.server.Major >= 18 {
		names = append(names, savedSince18...)
	}
	for _, name := range names {
		if row, err := j.conn.queryRow(ctx, 1, "SHOW "+name); err == nil {
			settings[name] = row[0]
		} else if sqlState(err) != stateNoPrivilege {
			return err
		}
	}
	j.contents.Settings, j.contents.DataDir = settings, settings[dataDir]
	delete(settings, dataDir)
	row, err := j.conn.queryRow(ctx, 1, "SHOW data_checksums")
	j.contents.PageChecksums = err == nil && row[0] == "on"
	return err
}

// copy runs BASE_BACKUP. The server sends a row with the start, a row for each tablespace, the
// data, and a row with the end. It reports damaged pages only after all that.
func (j *backupJob) copy(ctx context.Context, u *uploader) error {
	checkpoint := "spread"
	if j.Fast {
		checkpoint = "fast"
	}
	options := fmt.Sprintf("LABEL 'btrlog %s', CHECKPOINT '%s', WAIT false, MANIFEST 'yes', PROGRESS", j.ID, checkpoint)
	if j.Parent != "" {
		options += ", INCREMENTAL"
	}
	j.omissions = newOmissionWatch(j.Logger)
	j.conn.Frontend().Send(&pgproto3.Query{String: "BASE_BACKUP (" + options + ")"})
	if err := j.conn.Frontend().Flush(); err != nil {
		return err
	}
	for silence := checkpointSilence; ; {
		if err := j.conn.Conn().SetReadDeadline(time.Now().Add(silence)); err != nil {
			return err
		}
		message, err := j.conn.ReceiveMessage(ctx)
		switch m := message.(type) {
		case *pgproto3.ErrorResponse:
			err = j.judge(pgconn.ErrorResponseToPgError(m))
		case *pgproto3.NoticeResponse:
			j.omissions.notice(m)
		case *pgproto3.DataRow:
			err = j.readRow(m.Values)
		case *pgproto3.CopyOutResponse: // Notice an absent receiver before the copy, which may take hours.
			if silence, err = copySilence, j.awaitLog(ctx, j.Start); err == nil {
				err = j.checkTruncations(ctx)
			}
		case *pgproto3.CopyData:
			err = j.readData(ctx, u, m.Data)
		case *pgproto3.ReadyForQuery:
			if u.flush(ctx); j.End == 0 {
				return errors.New("the server did not report the end of the backup")
			}
			return nil
		}
		// The warnings of the estimate come in a row, so the error can name all of them.
		if _, isNotice := message.(*pgproto3.NoticeResponse); err == nil && !isNotice {
			err = j.omissions.checkSkipped()
		}
		if err != nil {
			return err
		}
	}
}

// judge returns nil for an error of the server that the backup may pass.
func (j *backupJob) judge(err *pgconn.PgError) error {
	switch badPages := err.Code == stateBadPage && j.End != 0; {
	case badPages && j.AllowBadPages:
		j.Damaged = true
		return nil
	case badPages:
		return fmt.Errorf("%w; repair the pages that the warnings name, or add --allow-bad-pages", err)
	case err.Code == stateNoPrivilege && err.Routine == "ReadDirExtended":
		return fmt.Errorf("%w; the server copies every directory within its own, even a lost+found, so let its "+
			"user read that one", err)
	// The next two have no SQLSTATE of their own, so PostgreSQL's wording decides.
	case j.Parent != "" && j.Bytes == 0 && j.Backup.Standby && strings.HasPrefix(err.Message, "manifest requires"):
		return fmt.Errorf("%w; the standby needs a restartpoint after the parent %s, so run CHECKPOINT on the "+
			"primary and then on the standby", err, j.Parent)
	case j.Parent != "" && j.Bytes == 0 && strings.Contains(err.Message, "summar"):
		return fmt.Errorf("%w; %s", err, summariesAdvice(j.Parent))
	}
	return err
}

func (j *backupJob) readRow(row [][]byte) (err error) {
	switch {
	case len(row) == 3:
		kibibytes, _ := strconv.ParseInt(string(row[2]), 10, 64)
		j.estimate += kibibytes << 10
	case len(row) != 2 || string(row[1]) != fmt.Sprint(j.server.timeline) && (j.Start != 0 || !j.Backup.Standby):
		err = fmt.Errorf("the server sent the unexpected row %q", row)
	case j.Start == 0: // A standby's last restartpoint may be on an ancestor of its timeline.
		j.Timeline = j.server.timeline
		err = j.Start.UnmarshalText(row[0])
	default:
		err = j.End.UnmarshalText(row[0])
	}
	return err
}

func (j *backupJob) readData(ctx context.Context, u *uploader, data []byte) error {
	switch kind := string(data[:min(1, len(data))]); {
	case kind == "n":
		name, location, _ := strings.Cut(strings.TrimRight(string(data[1:]), "\x00"), "\x00")
		j.beginStream(ctx, u, backupStream{Name: name, Location: location})
	case kind == "m":
		j.beginStream(ctx, u, backupStream{Name: manifestStream})
	case kind == "d" && len(j.contents.Streams) > 0:
		if err := j.omissions.scan(data[1:]); err != nil {
			return err
		}
		u.write(ctx, data[1:])
		if j.Bytes += int64(len(data) - 1); j.Progress != nil {
			j.Progress(j.Bytes, max(j.Bytes, j.estimate))
		}
	case kind != "p":
		return fmt.Errorf("the server sent backup data of the unexpected type %q", kind)
	}
	return nil
}

func (j *backupJob) beginStream(ctx context.Context, u *uploader, stream backupStream) {
	j.omissions.begin(stream)
	u.begin(ctx, stream)
}

// awaitLog waits until the log has reached an LSN of the backup. It keeps waiting as long as the
// log grows.
func (j *backupJob) awaitLog(ctx context.Context, lsn LSN) error {
	for grew, pause := time.Now(), retryAfter; ; pause = min(2*pause, maxPause) {
		s, err := OpenSnapshot(ctx, j.log.client, j.Log)
		switch {
		case errors.Is(err, btrlog.ErrUnavailable) && time.Since(grew) < j.store.Patience:
			s = j.log
		case err != nil:
			return err
		case s.info.ID != j.log.info.ID:
			return fmt.Errorf("%w: log %q was deleted and created again", ErrWrongLog, j.Log)
		}
		if err := s.Identity().Admits(j.server.Identity); err != nil {
			return err
		}
		timeline, end := s.End()
		if _, before := j.log.End(); end != before && end <= lsn {
			grew = time.Now()
		}
		if j.log = s; timeline > j.Timeline || timeline == j.Timeline && end >= lsn {
			return nil
		}
		if time.Since(grew) > j.store.Patience {
			return fmt.Errorf("%w: log %q has not reached %v on timeline %d after %v; "+
				"a backup needs a running receiver, so start 'btrlog pg run' and try again",
				ErrGap, j.Log, lsn, j.Timeline, j.store.Patience)
		}
		if retry.Sleep(ctx, pause) != nil {
			return context.Cause(ctx)
		}
	}
}

// verifyWAL waits for the backup's WAL, and checks that it leads to the end of the log.
func (j *backupJob) verifyWAL(ctx context.Context, sample walSample) error {
	if err := j.awaitLog(ctx, sample.End); err != nil {
		return err
	}
	latest, _ := j.log.End()
	lineage, err := j.log.Lineage(latest)
	if err != nil {
		return err
	}
	if !j.leadsTo(lineage) {
		return fmt.Errorf("%w: it is on timeline %d, but the log has moved to timeline %d; back up the new primary",
			ErrDiverged, j.Timeline, latest)
	}
	stored, _, err := j.log.Coverage(ctx, latest)
	if err != nil {
		return err
	}
	if to := reach(stored, j.server.SegmentStart(j.Start)); to < j.End {
		return j.log.lacks(Span{j.Timeline, to, j.End})
	}
	return j.compareSample(ctx, sample)
}
