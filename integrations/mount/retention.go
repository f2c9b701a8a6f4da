package mount

import (
	"cmp"
	"errors"
	"time"
)

// cutFor returns the oldest snapshot that a log without checkpoints needs in order to keep that
// many bytes.
func (t *tree) cutFor(keep int64) uint64 {
	cut := t.Keep
	for _, m := range t.Marks {
		if t.Position-m.Position >= max(keep, liveFactor*t.Cache.used()) {
			cut = m.LSN
		}
	}
	return cut
}

// floorFor is like cutFor for a log with checkpoints, which also keeps all since an uptime.
func (t *tree) floorFor(keep int64, horizon time.Duration) mark {
	floor := t.Marks[0]
	for _, m := range t.Marks {
		if m.Done != 0 && m.Checkpoint.Uptime <= horizon && t.Position-m.Position >= keep {
			floor = m
		}
	}
	return floor
}

// sparePast returns to the log's own retention if the configured one would delete something at
// once, and nobody has consented. A refusal would be as safe, but could stop a failover.
func (v *volume) sparePast(cfg *Config) {
	v.mu.Lock()
	defer v.mu.Unlock()
	t := v.tree
	if cfg.ShortenHistory || len(t.Marks) == 0 {
		return
	}
	keep := min(v.keep, *cmp.Or(cfg.Keep, &v.keep)) // A restart must decide as its start did.
	shortens := t.cutFor(keep) > t.cutFor(t.KeepBytes)
	if t.Cache.Partial {
		now := v.uptime()
		shortens = t.floorFor(keep, now-v.settings.KeepFor).LSN > t.floorFor(t.KeepBytes, now-t.Settings.KeepFor).LSN
	}
	if !shortens {
		return
	}

	v.keep = max(v.keep, t.KeepBytes)
	v.settings.KeepFor = max(v.settings.KeepFor, t.Settings.KeepFor)
	v.logger.Warn("the log's --keep and --keep-for stay, because the lower values would delete past states and " +
		"files under " + historyName + "; to delete those, mount with --yes")
}

// keepsAll reports whether a backup may need the log's deleted files, and nobody has said how much
// to keep.
func (v *volume) keepsAll() bool {
	n := v.tree.note()
	return !v.tree.Cache.Partial && n.FromStart && !n.KeepChosen && v.holds != WholeDirectory
}

// awaitsKeep reports whether trimming must wait, because it could drop such files. Callers hold mu.
func (v *volume) awaitsKeep() bool {
	if v.tree.History.Count == 0 || !v.keepsAll() {
		return false
	}
	v.warn("the log is not trimmed, and grows", errors.New("a backup may need its deleted files; mount it with "+
		"--keep, or with --holds directory if it holds the database's whole directory"))
	return true
}
