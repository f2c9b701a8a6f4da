package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"time"

	"github.com/btrlog/btrlog"
)

// afterUnmount is how long the log must be silent before a mount takes it over after a clean
// unmount. This wait lets only one of several racing mounts win.
const afterUnmount = 5 * beatInterval

// openVolume creates the log if necessary, takes it over and replays it. root gives the attributes
// of the top directory in a new log.
func openVolume(ctx context.Context, client *btrlog.Client, cfg *Config, root attrs) (*volume, error) {
	cacheFile, err := unnamedFile(cfg.CacheDir)
	if err != nil {
		return nil, fmt.Errorf("creating the cache: %w", err)
	}
	writer, reader, err := takeOver(ctx, client, cfg)
	if err != nil {
		return nil, errors.Join(err, cacheFile.Close())
	}
	v := newVolume(cfg, writer, reader)
	stop := context.AfterFunc(ctx, func() { v.fail(context.Cause(ctx)) })
	// A trim that the previous mount began may arrive during the replay.
	for range 3 {
		if err = v.replay(ctx, cacheFile, root, cfg.SkipForeign); !errors.Is(err, btrlog.ErrTrimmed) {
			break
		}
	}
	if v.keep = v.tree.KeepBytes; cfg.Keep != nil {
		v.keep = min(*cfg.Keep, maxKeepBytes)
	}
	// The first record also tells a restarting daemon that the log has had another owner.
	if err == nil && !v.renewLease() {
		err = context.Cause(v.ctx)
	}
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		v.fail(err)
		return nil, errors.Join(err, cacheFile.Close())
	}
	return v, nil
}

// takeOver opens the log for writing. It checks that the log belongs to a mount before it fences
// the previous writer.
func takeOver(ctx context.Context, client *btrlog.Client, cfg *Config) (*btrlog.Writer, *btrlog.Reader, error) {
	info, err := client.Info(ctx, cfg.Log)
	if errors.Is(err, btrlog.ErrNotFound) && !cfg.NoCreate {
		if info, err = client.Create(ctx, cfg.Log, btrlog.LogOptions{}); err == nil {
			cfg.Logger.Info("created the log", "log", cfg.Log)
		} else if errors.Is(err, btrlog.ErrExists) {
			info, err = client.Info(ctx, cfg.Log)
		}
	}
	switch {
	case errors.Is(err, btrlog.ErrNotFound):
		return nil, nil, fmt.Errorf("%w; check the name with 'btrlog log list'", err)
	case err != nil:
		return nil, nil, err
	case info.Options.RetainAge != 0 || info.Options.RetainBytes != 0:
		return nil, nil, fmt.Errorf("%w: log %s has a retention limit, which would delete parts of files; "+
			"remove the limit, because a mount trims its log itself", ErrWrongLog, cfg.Log)
	}
	reader, err := client.OpenReader(ctx, cfg.Log)
	if err != nil {
		return nil, nil, err
	}
	unmounted, err := inspect(ctx, reader, info)
	if err != nil {
		return nil, nil, err
	}
	options := btrlog.WriterOptions{WindowBytes: windowBytes}
	if unmounted && !cfg.Force {
		options.IfSilentFor = afterUnmount
		if err := awaitSilence(ctx, cfg, reader, afterUnmount); err != nil {
			return nil, nil, err
		}
		now, err := client.Info(ctx, cfg.Log)
		unmounted = err == nil && now.UserEpoch == info.UserEpoch // Another mount may hold a lease by now.
	}
	if !unmounted && !cfg.Force {
		options.IfSilentFor = TakeoverAfter
		if err := awaitSilence(ctx, cfg, reader, TakeoverAfter); err != nil {
			return nil, nil, err
		}
	}
	writer, err := client.OpenWriter(ctx, cfg.Log, options)
	return writer, reader, err
}

// inspectTimeout limits the wait for the end of a log whose writer died during an append.
const inspectTimeout = time.Second

// inspect checks that the log is empty or begins with a snapshot. It reports whether the last owner
// unmounted cleanly.
func inspect(ctx context.Context, reader *btrlog.Reader, info btrlog.LogInfo) (unmounted bool, err error) {
	if info.Epoch == 0 {
		return false, nil
	}
	first := info.TrimBefore
	data, err := reader.Read(ctx, first, nil)
	for e := (*btrlog.Error)(nil); errors.Is(err, btrlog.ErrTrimmed) && errors.As(err, &e) && e.To >= first; {
		first = e.To + 1
		data, err = reader.Read(ctx, first, nil)
	}
	var r record
	switch {
	case errors.Is(err, btrlog.ErrNotFound) && first == 1:
		return false, nil
	case err != nil && !errors.Is(err, btrlog.ErrNotFound):
		return false, err
	case len(data) < 2 || data[0] != byte(kindSnapshot) || errors.Is(r.decode(data), errMalformed):
		return false, fmt.Errorf("%w: log %s was not written by a mount, or something else has trimmed it; "+
			"choose another name", ErrWrongLog, info.Name)
	}
	if err := r.decode(data); err != nil {
		return false, fmt.Errorf("%w: log %s: %w", ErrWrongLog, info.Name, err)
	}
	// An error from here on only means that the mount waits longer.
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	if tail, err := reader.Tail(ctx); err == nil {
		for rec, err := range reader.Scan(ctx, tail, tail) {
			unmounted = err == nil && rec.Epoch >= info.UserEpoch && r.decode(rec.Data) == nil &&
				r.kind == kindUnmount
		}
	}
	return unmounted, nil
}

// awaitSilence waits until the log's writer has been silent for long enough. It returns early when
// the writer turns out to be alive, because the open that follows will then be refused.
func awaitSilence(ctx context.Context, cfg *Config, reader *btrlog.Reader, need time.Duration) error {
	const slack = time.Second // The nodes' reports differ, and a busy machine delays them.
	for began, told := time.Now(), false; ; {
		waited := time.Since(began)
		silence, err := reader.WriterSilence(ctx)
		alive := silence < slack && waited > 2*slack || waited > 3*TakeoverAfter
		if err != nil || silence >= need+beatInterval || alive {
			return err
		}
		if !told && silence > slack {
			told = true
			cfg.Logger.Info("waiting for the lease of the previous mount to end",
				"remaining", (need - silence).Round(beatInterval))
		}
		if err := sleep(ctx, beatInterval); err != nil {
			return err
		}
	}
}

// collectEagerly lowers the garbage collector's threshold until the caller calls restore. A scan's
// read-ahead would otherwise take twice its size.
func collectEagerly() (restore func()) {
	before := debug.SetGCPercent(20)
	return func() { debug.SetGCPercent(before) }
}

// replay builds the tree from the log. It ignores the maximum size, so that a lower limit cannot
// make a log unreadable. If an operator has accepted a loss, the tree ends before the lost records.
//
// Foreign records leave a gap like lost ones. The snapshot that closes the gap shows that an
// operator has accepted them.
func (v *volume) replay(ctx context.Context, cacheFile *os.File, root attrs, skipForeign bool) error {
	t, info := newTree(cacheFile, root), v.writer.Info()
	v.tree = t
	if info.Recovered == 0 {
		return nil
	}
	defer collectEagerly()()
	var start uint64
	var foreign error // about the first foreign record in the open gap
	told := time.Now()
	for next := btrlog.LSN(0); next <= info.Recovered; {
		for rec, err := range v.reader.Scan(ctx, next, info.Recovered) {
			// The error carries an epoch only if an operator has accepted the loss.
			if lost := (*btrlog.Error)(nil); err != nil {
				if !errors.As(err, &lost) || lost.Kind != btrlog.ErrDataLoss || lost.Epoch == 0 || start == 0 {
					return err
				}
				next, t.broken = lost.To+1, true
				break
			}
			start, next = cmp.Or(start, uint64(rec.LSN)), rec.LSN+1
			switch err := t.replay(uint64(rec.LSN), rec.Data, t.Cache.reserve); {
			case isForeign(err) && len(t.Marks) > 0 && !decodes(rec.Data):
				t.broken, foreign = true, cmp.Or(foreign, replayError(info.Log, rec.LSN, err))
			case err != nil:
				return replayError(info.Log, rec.LSN, err)
			case !t.broken:
				foreign = nil
			case foreign != nil && kind(rec.Data[0]) != kindLease:
				// A mount understood the record and appended more. Skipping the record would lose
				// that mount's changes.
				return fmt.Errorf("%w; a mount wrote LSN %d after it, so try a newer release", foreign, rec.LSN)
			}
			if rec.LSN%256 == 0 && time.Since(told) > warnInterval {
				told = time.Now()
				v.logger.Info("replaying the log", "lsn", rec.LSN, "last", info.Recovered, "bytes", t.Position)
			}
		}
		if next == 0 {
			break
		}
	}
	switch {
	case foreign != nil && !skipForeign:
		return fmt.Errorf("%w; if so, mount once with --skip-foreign", foreign)
	case foreign != nil:
		v.logger.Warn("skipping the records of another program", "from_lsn", t.Last+1, "to_lsn", info.Recovered)
	case t.broken:
		v.logger.Warn("records were declared lost; the files are as they were before the first of them",
			"last_lsn", t.Last)
	}
	if start == 0 || t.Keep < start {
		return fmt.Errorf("%w: something else has trimmed log %s, so parts of its files are lost",
			ErrWrongLog, info.Log)
	}
	return nil
}

// isForeign reports whether err says that a record is not in the mount's format.
func isForeign(err error) bool { return errors.Is(err, errMalformed) || errors.Is(err, errUnknownKind) }

func decodes(data []byte) bool { return new(record).decode(data) == nil }

// replayError distinguishes a bad record from a failure of the cache. A bad record will make every
// later attempt fail too.
func replayError(log string, lsn btrlog.LSN, err error) error {
	err = fmt.Errorf("replaying LSN %d of log %s: %w", lsn, log, err)
	if isForeign(err) || errors.Is(err, errMisfit) {
		return fmt.Errorf("%w: %w; check whether another program has appended to the log", ErrWrongLog, err)
	}
	return err
}
