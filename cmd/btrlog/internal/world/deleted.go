package world

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
)

// This file has the rule that a deleted log stays deleted, and that its former home still loses
// nothing unsaved.

// deleterOf returns the region that has deleted a log as a newer home than the record's, or nil.
func (w *world) deleterOf(record *meta.LogRecord) (deleter *region, when time.Time) {
	w.ledger.with(record.ID, func(h *history) {
		for _, r := range w.regions {
			at, deleted := h.deletedAtHome[r]
			if !deleted {
				continue
			}
			// A sealed log has the term of its new home.
			term := h.records[r].Role.Term
			if term > record.Role.Term || term == record.Role.Term && record.Role.Kind == meta.Sealed {
				deleter, when = r, at
			}
		}
	})
	return deleter, when
}

// buryDeleted tests that a mirror seals each former home of a deleted log, and that a rejoin makes
// it a copy that waits.
func (w *world) buryDeleted() {
	for _, r := range w.regions {
		for _, record := range r.bucket.logs() {
			if deleter, _ := w.deleterOf(record); deleter != nil && record.Role.Kind != meta.Copy {
				w.bury(place{r, record.Name}, record, deleter)
			}
		}
	}
}

func (w *world) bury(at place, seen *meta.LogRecord, deleter *region) {
	has := func(kinds ...meta.RoleKind) error {
		now := at.region.bucket.record(at.name)
		if now != nil && now.ID == seen.ID && slices.Contains(kinds, now.Role.Kind) {
			return fmt.Errorf("%s has deleted %s, but its role in %s is %+v",
				deleter.name, at.name, at.region.name, now.Role)
		}
		return nil
	}

	if w.isFollowed(deleter, at.region) {
		if err := w.eventually(recoveryLimit, func() error { return has(meta.Writable) }); err != nil {
			w.fail(Durability, "a mirror runs, and %v", err)
		}
	}
	rejoin := func() error {
		w.operate(deleter, "mirror rejoin", at.name, "--overrule --save=./lost",
			flag("to-store", storeURL(at.region.name)))
		return has(meta.Writable)
	}
	if w.maxLogs > 0 { // a full cluster may be unable to fence it
		return
	}
	if err := w.eventually(recoveryLimit, rejoin); err != nil {
		w.fail(Durability, "after a rejoin, %v", err)
	}
}

// judgeRejoined tests that a rejoin has saved all that a mirror may destroy from now on. The caller
// holds the ledger's lock.
func (l *ledger) judgeRejoined(p *process, c change) {
	i := slices.IndexFunc(p.consents, func(given consent) bool { return given.savedIn != "" })
	if i < 0 || c.before == nil || c.after == nil || c.before.Role.Kind == meta.Copy || c.after.Role.Kind != meta.Copy {
		return
	}
	dir := p.consents[i].savedIn
	home := l.world.sourceOf(c.after)
	switch {
	case home == nil:
	case c.after.Role.Orphan:
		l.wantRecordsSaved(p, c, home, dir)
	default:
		l.wantObjectsSaved(p, c, home, dir)
	}
}

// wantRecordsSaved demands the records that lie in the gap of the deleted log's last promotion.
func (l *ledger) wantRecordsSaved(p *process, c change, home *region, dir string) {
	h := l.of(c.after.ID)
	last := h.records[home]
	if last == nil {
		return
	}
	saved := l.world.savedRecords(dir, c.after)
	for lsn, e := range h.entries {
		isOnlyHere := e.owedBy[0] == c.region && last.Role.Shared < lsn && lsn < last.Role.Next
		if isOnlyHere && !h.isGone(c.region, lsn) && !slices.Contains(saved[lsn], string(e.bytes())) {
			l.world.fail(Durability, "%s lets the deletion of %s reach %s, and has not saved LSN %d",
				p.name, c.name, c.region.name, lsn)
		}
	}
}

// wantObjectsSaved demands the objects that the home has never had, and that are older than the
// command.
func (l *ledger) wantObjectsSaved(p *process, c change, home *region, dir string) {
	saved := l.world.savedObjects(dir, c.after)
	for _, folder := range []string{"mount", "kafka", "objects", "pg", "proofs"} {
		for _, key := range c.region.bucket.keys(fmt.Sprintf("%s/%v/", folder, c.after.ID)) {
			isOnlyHere := home.bucket.writtenAt(key).IsZero() && c.region.bucket.writtenAt(key).Before(p.began)
			if isOnlyHere && !saved[key] {
				l.world.fail(Durability, "%s makes %s in %s a copy, and has not saved %s",
					p.name, c.name, c.region.name, key)
			}
		}
	}
}

// savedObjects returns the keys of the objects that rejoins have saved of a log.
func (w *world) savedObjects(dir string, log *meta.LogRecord) map[string]bool {
	saved := map[string]bool{}
	for _, name := range parsed(filepath.Glob(w.path(dir, fmt.Sprintf("%s-%v-*.tar", log.Name, log.ID)))) {
		file := parsed(os.Open(name))
		archive := tar.NewReader(file)
		header, err := archive.Next()
		for ; err == nil; header, err = archive.Next() {
			saved[header.Name] = true
		}
		if !errors.Is(err, io.EOF) {
			w.fail(Durability, "%s is no whole archive: %v", name, err)
		}
		_ = file.Close() // it was only read
	}
	return saved
}
