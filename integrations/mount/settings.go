package mount

import (
	"cmp"
	"fmt"
	"time"
)

const (
	// DefaultKeepFor and DefaultCheckpointEvery apply to a log with checkpoints.
	DefaultKeepFor         = 24 * time.Hour
	DefaultCheckpointEvery = 5 * time.Minute
	// MinCacheSize is the least value of Config.CacheSize, other than zero.
	MinCacheSize = 2 << 20
	// LargestSize is the highest value of Config.MaxSize for a log with checkpoints. The map of
	// so many extents takes 2.5 GiB of memory.
	LargestSize = 1 << 40
)

// settings are the fields of Config that a log with checkpoints remembers.
type settings struct {
	MaxSize, CacheSize int64
	KeepFor, Every     time.Duration
	SyncWrites         bool
}

var defaultSettings = settings{MaxSize: DefaultMaxSize, KeepFor: DefaultKeepFor, Every: DefaultCheckpointEvery}

func (s *settings) fields(c *codec) {
	for _, v := range []*int64{&s.MaxSize, &s.CacheSize, (*int64)(&s.KeepFor), (*int64)(&s.Every)} {
		c.int(v)
		if *v < 0 {
			c.fail(errMalformed)
		}
	}
	c.bool(&s.SyncWrites)
}

func (s settings) cacheSlots() int { return int(s.CacheSize / extentSize) }

// settings returns the configured values, and for the rest those of the log.
func (cfg *Config) settings(t *tree) settings {
	s := cmp.Or(t.Settings, defaultSettings)
	if !t.Cache.Partial {
		s.SyncWrites = t.note().SyncWrites
	}
	return settings{
		MaxSize: cmp.Or(cfg.MaxSize, s.MaxSize), CacheSize: *cmp.Or(cfg.CacheSize, &s.CacheSize),
		KeepFor: *cmp.Or(cfg.KeepFor, &s.KeepFor), Every: cmp.Or(cfg.CheckpointEvery, s.Every),
		SyncWrites: *cmp.Or(cfg.SyncWrites, &s.SyncWrites),
	}
}

// tunesCheckpoints reports whether a setting is given that means nothing without checkpoints.
func (cfg *Config) tunesCheckpoints() bool {
	return cfg.KeepFor != nil || cfg.CacheSize != nil || cfg.CheckpointEvery != 0
}

// Check returns an error if the settings are out of range or contradict each other. [Run] calls it.
func (cfg *Config) Check() error {
	switch {
	case cfg.Standby && cfg.Force:
		return fmt.Errorf("a standby never replaces a live mount; use only one of --standby and --force")
	case cfg.readOnly() && (cfg.Standby || cfg.Force || cfg.Keep != nil || cfg.KeepFor != nil || cfg.Holds != ""):
		return fmt.Errorf("a read-only mount changes nothing, so it takes none of " +
			"--standby, --force, --holds, --keep and --keep-for")
	}
	if err := cfg.Holds.check(); err != nil {
		return err
	}
	if err := cfg.PageCache.check(cfg.SyncWrites != nil && *cfg.SyncWrites); err != nil {
		return err
	}
	return cfg.checkRanges()
}

func (cfg *Config) checkRanges() error {
	switch {
	case cfg.CacheSize != nil && *cfg.CacheSize != 0 && *cfg.CacheSize < MinCacheSize:
		return fmt.Errorf("--cache-size must be at least %dMiB, or 0 for no limit", MinCacheSize>>20)
	case cfg.KeepFor != nil && *cfg.KeepFor < 0, cfg.CheckpointEvery < 0:
		return fmt.Errorf("--keep-for and --checkpoint-every must not be negative")
	case cfg.KeepFree < 0 || cfg.KeepFree > 99:
		return fmt.Errorf("the share of the disk that stays free must be between 0 and 99 percent")
	case cfg.At.After(time.Now()):
		return fmt.Errorf("--at is %s, which is in the future; check the time zone", stamp(cfg.At.UnixNano()))
	case cfg.BackupTime.After(time.Now()): // It would vouch for every file that has expired.
		return fmt.Errorf("--backup-time is %s, which is in the future; give the time at which the backup began, and "+
			"check the time zone", cfg.BackupTime.UTC().Format(time.RFC3339))
	case cfg.Checkpoints || cfg.tunesCheckpoints():
		return cfg.checkSize()
	}
	return nil
}

func (cfg *Config) checkSize() error {
	if cfg.MaxSize > LargestSize {
		return fmt.Errorf("--max-size can be at most %dTiB for a log with checkpoints", LargestSize>>40)
	}
	return nil
}

func (cfg *Config) readOnly() bool { return cfg.ReadOnly || !cfg.At.IsZero() }

// fits returns an error if the replayed log cannot be mounted as configured.
func (cfg *Config) fits(t *tree) error {
	if err := cfg.PageCache.check(cfg.settings(t).SyncWrites && !cfg.readOnly()); err != nil {
		return fmt.Errorf("%w: log %s remembers --sync-writes, but %w", ErrWrongLog, cfg.Log, err)
	}
	switch {
	case !cfg.BackupTime.IsZero() && t.History.Since >= cfg.BackupTime.UnixNano():
		return fmt.Errorf("%w: %s of log %s lacks files that were deleted up to %s, so a restore of a backup from %s "+
			"could lose writes without an error; use a later backup", ErrWrongLog, historyName, cfg.Log,
			stamp(t.History.Since), stamp(cfg.BackupTime.UnixNano()))
	case t.Cache.Partial:
		return cfg.checkSize()
	case cfg.tunesCheckpoints() && !cfg.Checkpoints:
		return fmt.Errorf("%w: log %s has no checkpoints, which --keep-for, --cache-size and --checkpoint-every need; "+
			"mount it once with --checkpoints", ErrWrongLog, cfg.Log)
	}
	return nil
}

// stamp formats a record's time. It rounds up, so that the result can be used as a lower bound.
func stamp(nanos int64) string {
	return time.Unix(0, nanos).Add(time.Millisecond - 1).UTC().Format("2006-01-02T15:04:05.999Z")
}
