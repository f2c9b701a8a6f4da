package mount

import (
	"cmp"
	"fmt"
)

// Contents says what a log holds. Only its user knows that: a file's name proves nothing.
type Contents string

// The values of [Config.Holds].
const (
	// WholeDirectory is all that a database needs, so any host may mount it at any time.
	WholeDirectory Contents = "directory"
	// OnlyWAL is of use only with a data directory outside the mount. A host that another one has
	// replaced must restore that directory first.
	OnlyWAL Contents = "wal"

	// untold is a log that no mount has said anything about.
	untold Contents = "untold"
	// unrecognized is a log of release 0.7.0 or before, whose files that release did not know.
	unrecognized Contents = "unrecognized"
)

func (c Contents) isKnown() bool { return c == WholeDirectory || c == OnlyWAL }

func (c Contents) check() error {
	if c != "" && !c.isKnown() {
		return fmt.Errorf("--holds is %q; use %s or %s", c, WholeDirectory, OnlyWAL)
	}
	return nil
}

// stored returns what the log remembers. Callers hold mu.
func (t *tree) stored() Contents {
	switch n := t.note(); {
	case n.Holds != "":
		return n.Holds
	case t.NextIno == rootIno+1, t.Cache.Partial && !n.Restored:
		return untold
	}
	return t.inheritedContents()
}

// holdsOnlyWAL reports whether a log must be treated as a WAL, given what it is said to hold. One
// that was never told gets the safe side, unless it has checkpoints and has never been restored.
func (t *tree) holdsOnlyWAL(said Contents, checkpoints bool) bool {
	n := t.note()
	switch said {
	case WholeDirectory:
		return false
	case untold:
		return !checkpoints || n.Restored
	case unrecognized:
		return !checkpoints && (n.Restored || n.FromStart && n.KeepChosen && t.KeepBytes > 0)
	}
	return true
}

// checkContents refuses a flag that contradicts the log, because it may be left over in the service
// of a former host. It also makes a standby ask now, and not when it is needed.
func (cfg *Config) checkContents(t *tree) error {
	stored := t.stored()
	if stored.isKnown() && cmp.Or(cfg.Holds, stored) != stored && !cfg.ChangeHolds {
		return fmt.Errorf("%w: log %s remembers --holds %s; leave the flag out, or if the log is wrong, mount it once "+
			"with --holds %s --yes", ErrWrongLog, cfg.Log, stored, cfg.Holds)
	}
	if cfg.Standby && cfg.Holds == "" && stored == untold && !cfg.hasCheckpoints(t) {
		return fmt.Errorf("%w: a standby must know what log %s holds; add --holds %s if that is the database's whole "+
			"directory, or --holds %s if it is only a write-ahead log", ErrWrongLog, cfg.Log, WholeDirectory, OnlyWAL)
	}
	return nil
}

func (cfg *Config) hasCheckpoints(t *tree) bool {
	return t.Cache.Partial || cfg.Checkpoints || cfg.tunesCheckpoints()
}

// contents returns what the mount treats its log as. Callers hold mu.
func (v *volume) contents() Contents {
	if v.tree.holdsOnlyWAL(v.holds, v.checkpoints) {
		return OnlyWAL
	}
	return WholeDirectory
}
