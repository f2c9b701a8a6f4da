package mount

import (
	"fmt"
	"strings"
	"syscall"
	"time"
)

// A restore takes the first file that is missing for the end of the WAL. So a file that may have
// expired from .history gives EIO in place of ENOENT, unless Config.BackupTime shows that the
// restore cannot need it. The log does not keep the names of such files. But databases number the
// files of their WAL, so an expired one sorts before one that remains.

// fallbackTime is how long a restore may take to turn from .history to the live directory.
const fallbackTime = 5 * time.Second

// restoreWatch is the state of a mount that keeps a restore from missing expired files.
type restoreWatch struct {
	backup int64 // Config.BackupTime, or 0
	// beganShort means that the mount's first state lacked files. A restore may be its purpose.
	beganShort bool

	// The last refusal under .history was for this name in the live directory dir, or for all below
	// dir if the name is empty.
	dir   *inode
	name  string
	until time.Duration // by bootClock
}

// mayLackWAL reports whether a restore could need a file that has expired. Callers hold mu.
func (v *volume) mayLackWAL() bool {
	t := v.tree
	since := t.History.Since
	return since != 0 && since >= v.restore.backup && v.contents() == OnlyWAL
}

// missing returns the error for a name that a directory lacks. Callers hold mu.
//
// PostgreSQL ignores why its restore_command has failed, and then tries the same name in pg_wal.
// Only an error there stops it.
func (v *volume) missing(dir *inode, name string) syscall.Errno {
	t, w := v.tree, &v.restore
	if dir.Ino < historyIno {
		if w.dir != nil && bootClock() < w.until && w.covers(t, dir, name) && hasSuccessor(dir, name) {
			return syscall.EIO
		}
		return syscall.ENOENT
	}

	live := t.liveDir(dir)
	var f *inode
	if live != nil {
		f = t.child(live, name)
	}
	isDir := f != nil && f.isDir()
	isGap := f == nil && (hasSuccessor(dir, name) || live != nil && hasSuccessor(live, name))
	if !isDir && !isGap || !v.mayLackWAL() {
		return syscall.ENOENT
	}

	w.dir, w.name, w.until = live, name, bootClock()+fallbackTime
	if isDir {
		w.dir, w.name = f, ""
	}
	return v.refuseRestore()
}

// checkListing refuses to list a directory under .history if a restore that copies all its files
// could miss some. Callers hold mu.
func (v *volume) checkListing(dir *inode) syscall.Errno {
	if dir.Ino >= historyIno && v.restore.beganShort {
		return v.refuseRestore()
	}
	return 0
}

func (v *volume) refuseRestore() syscall.Errno {
	v.warn("a reader of "+historyName+" got EIO, because a restore could lose commits without an error",
		fmt.Errorf("files that were deleted up to %s may have expired; mount again with --backup-time, for a "+
			"backup that began later", stamp(v.tree.History.Since)))
	return syscall.EIO
}

func (w *restoreWatch) covers(t *tree, dir *inode, name string) bool {
	if w.name != "" {
		return dir == w.dir && name == w.name
	}
	for dir != nil && dir != w.dir {
		dir = t.Inodes[dir.Parent]
	}
	return dir != nil
}

// liveDir returns the directory that has the same path as one under .history, or nil.
func (t *tree) liveDir(old *inode) *inode {
	if old == nil {
		return nil
	} else if old.Ino == historyIno {
		return t.Inodes[rootIno]
	}
	if parent := t.liveDir(t.Inodes[old.Parent]); parent != nil {
		if dir := t.child(parent, old.Name); dir != nil && dir.isDir() {
			return dir
		}
	}
	return nil
}

// hasSuccessor reports whether a directory has the same name with a higher number.
func hasSuccessor(dir *inode, name string) bool {
	stem := withoutNumbers(name)
	for other := range dir.Entries {
		isLater := len(other) > len(name) || len(other) == len(name) && other > name
		if isLater && withoutNumbers(other) == stem {
			return strings.ContainsAny(name, "0123456789")
		}
	}
	return false
}

func withoutNumbers(name string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune("0123456789abcdefABCDEF", r) {
			return -1
		}
		return r
	}, name)
}
