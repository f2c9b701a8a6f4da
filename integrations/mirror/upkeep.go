package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

const (
	// maxIndexBytes is the size up to which a changed object of an unknown program counts as an
	// index, and maxHeldBytes bounds all indexes of a log, which wait in memory.
	maxIndexBytes = 1 << 20
	maxHeldBytes  = 64 << 20
	// trimsPerDelay bounds the trims that wait for one log.
	trimsPerDelay = 16
)

// errObjectsChanged means that an index may name an object that was not copied.
var errObjectsChanged = fmt.Errorf("%w: the log's objects have changed while they were copied", btrlog.ErrFenced)

// upkeep does for one copy what need not precede a record. A pass has three steps: look, a round
// that begins after it, and finish. So an index arrives after the objects and the records that it
// names. An upkeep is not safe for concurrent use.
//
// What waits for the delay is known only in memory, on a monotonic clock. A restart therefore only
// keeps things longer.
type upkeep struct {
	*link
	delay time.Duration

	trims     []waitingTrim
	doomed    map[string]time.Time // since when the original lacks an object of the copy
	notBefore time.Time            // see postpone
	// equal has the ETags of the original and the copy of each changing object that was compared.
	equal map[string][2]string
	// hasObjects tells whether either side had objects at the last look.
	hasObjects bool
}

type waitingTrim struct {
	last  protocol.Mark
	since time.Time
}

// pass is what an upkeep has seen.
type pass struct {
	original, replica meta.Log
	indexes           []content
	extra             []string // the keys of the objects that only the copy has
}

// look copies the objects that the copy lacks, and reads the indexes that have changed.
func (u *upkeep) look(ctx context.Context, original, replica *meta.LogRecord) (_ *pass, err error) {
	p := new(pass)
	if p.original, err = u.from.reload(ctx, original); err != nil {
		return nil, err
	}
	if p.replica, err = u.to.reload(ctx, replica); err != nil {
		return nil, err
	}
	in := foldersOf(&p.original.Record)
	wanted, err := u.from.objectsOf(ctx, original, in)
	if err != nil {
		return nil, err
	}
	has, err := u.to.objectsOf(ctx, original, in)
	if err != nil {
		return nil, err
	}
	u.hasObjects = len(wanted)+len(has) > 0
	changed, err := u.readIndexes(ctx, p, wanted, has)
	if err == nil && len(p.indexes) > 0 {
		// Only a later listing is sure to have all that the indexes name.
		wanted, err = u.from.objectsOf(ctx, original, in)
	}
	if err != nil {
		return nil, err
	}
	for key, o := range wanted {
		if there, found := has[key]; !o.index && (!found || !o.changes && there.Size != o.Size) {
			changed = append(changed, o)
		}
	}
	for key := range has {
		if _, found := wanted[key]; !found {
			p.extra = append(p.extra, key)
		}
	}
	all, err := u.copyObjects(ctx, changed, has)
	if err == nil && !all && len(p.indexes) > 0 {
		err = errObjectsChanged
	}
	return p, err
}

// readIndexes reads the indexes that differ into p, and returns the other objects that do.
func (u *upkeep) readIndexes(
	ctx context.Context, p *pass, wanted, has map[string]object,
) (others []object, _ error) {
	held := int64(0)
	equal := map[string][2]string{}
	for key, o := range wanted {
		there, found := has[key]
		if !o.changes || !found && !o.index {
			continue
		}
		same, err := u.isEqual(ctx, o, there)
		switch {
		case err != nil:
			return nil, err
		case same:
			equal[key] = [2]string{o.ETag, there.ETag}
		case !o.index && (o.Size > maxIndexBytes || held > maxHeldBytes):
			others = append(others, o)
		default:
			c, err := u.read(ctx, key, there.ETag)
			if errors.Is(err, objstore.ErrNotFound) {
				continue
			}
			if err != nil {
				return nil, err
			}
			held += int64(len(c.body))
			p.indexes = append(p.indexes, c)
		}
	}
	u.equal = equal
	return others, nil
}

// isEqual asks the copy's object which version it came from. Two stores' ETags cannot be compared.
func (u *upkeep) isEqual(ctx context.Context, o, there object) (bool, error) {
	if there.ETag == "" || there.Size != o.Size {
		return false, nil
	}
	if u.equal[o.Key] == [2]string{o.ETag, there.ETag} {
		return true, nil
	}
	info, err := limited(ctx, func(ctx context.Context) (objstore.Info, error) {
		return u.to.store.Head(ctx, u.to.root+o.Key)
	})
	return info.Metadata[versionKey] == versionOf(o.ETag), err
}

// finish writes the indexes, declares the copy whole, and does the trims and deletions that are
// due.
func (u *upkeep) finish(ctx context.Context, p *pass) error {
	replica, err := u.to.reload(ctx, &p.replica.Record)
	if err != nil {
		return err
	}
	for _, index := range p.indexes {
		err := u.write(ctx, index)
		if errors.Is(err, objstore.ErrPrecondition) {
			return errObjectsChanged
		}
		if err != nil {
			return err
		}
	}
	if replica, err = u.mend(ctx, p, replica); err != nil {
		return err
	}
	p.replica = replica
	u.noteDestruction(p, &replica.Record)
	if replica.Record.Role.Intact != 0 { // its old records and objects are all that is usable
		return nil
	}
	// The records that name an object must go before it.
	if err := u.trimDue(ctx, &replica.Record); err != nil {
		return err
	}
	return u.deleteDue(ctx)
}

// mend declares a broken copy whole, if it has all that the original had at the look.
func (u *upkeep) mend(ctx context.Context, p *pass, replica meta.Log) (meta.Log, error) {
	original := &p.original.Record
	if replica.Record.Role.Broken == "" || lacks(original, &replica.Record) {
		return replica, nil
	}
	role := replica.Record.Role
	if role.Broken == meta.Incomplete && original.TrimBefore > role.Seed.LSN+1 {
		role.Seed = lastTrimmed(original)
	}
	role.Broken = ""
	role.Intact = 0
	return u.to.setRole(ctx, &replica.Record, role)
}

// noteDestruction starts the delay of what the original has trimmed and deleted since the last
// pass.
func (u *upkeep) noteDestruction(p *pass, replica *meta.LogRecord) {
	now := time.Now()
	trim := waitingTrim{last: lastTrimmed(&p.original.Record), since: now}
	// A restore may have moved the original's trim point back.
	u.trims = slices.DeleteFunc(u.trims, func(t waitingTrim) bool { return t.last.LSN > trim.last.LSN })
	switch n := len(u.trims); {
	case trim.last.LSN < replica.TrimBefore, n > 0 && u.trims[n-1].last.LSN == trim.last.LSN:
	case n > 1 && now.Sub(u.trims[n-2].since) < u.delay/trimsPerDelay:
		u.trims[n-1] = trim
	default:
		u.trims = append(u.trims, trim)
	}
	doomed := make(map[string]time.Time, len(p.extra))
	for _, key := range p.extra {
		since, found := u.doomed[key]
		if !found {
			since = now
		}
		doomed[key] = since
	}
	u.doomed = doomed
}

func (u *upkeep) trimDue(ctx context.Context, replica *meta.LogRecord) error {
	due := 0
	for due < len(u.trims) && time.Since(u.trims[due].since) >= u.delay {
		due++
	}
	if due == 0 {
		return nil
	}
	if _, err := u.to.trim(ctx, replica, u.trims[due-1].last); err != nil {
		return err
	}
	u.trims = u.trims[due:]
	return nil
}

func (u *upkeep) deleteDue(ctx context.Context) error {
	// Joining two trims has postponed the first, so its objects must wait as well.
	wait := u.delay + u.delay/trimsPerDelay
	var due []string
	for key, since := range u.doomed {
		if time.Since(since) >= wait {
			due = append(due, key)
		}
	}
	if err := u.to.deleteObjects(ctx, due); err != nil {
		return err
	}
	for _, key := range due {
		delete(u.doomed, key)
	}
	return nil
}

func (c *side) deleteObjects(ctx context.Context, keys []string) error {
	return each(ctx, keys, objectsAtOnce, func(ctx context.Context, i int) error {
		_, err := limited(ctx, func(ctx context.Context) (struct{}, error) {
			return struct{}{}, c.store.Delete(ctx, c.root+keys[i])
		})
		return err
	})
}

// postpone keeps nextDue from a trim that has just been refused.
func (u *upkeep) postpone(d time.Duration) { u.notBefore = time.Now().Add(d) }

// nextDue returns when the next trim or deletion is due. It returns false if none waits.
func (u *upkeep) nextDue() (time.Time, bool) {
	var times []time.Time
	if len(u.trims) > 0 {
		times = append(times, u.trims[0].since.Add(u.delay))
	}
	for _, since := range u.doomed {
		times = append(times, since.Add(u.delay+u.delay/trimsPerDelay))
	}
	if len(times) == 0 {
		return time.Time{}, false
	}
	due := slices.MinFunc(times, time.Time.Compare)
	if due.Before(u.notBefore) {
		due = u.notBefore
	}
	return due, true
}

// deleteOrphan deletes the copy of a deleted log, and those of its objects that the original has
// not left behind.
func (l *link) deleteOrphan(ctx context.Context, replica *meta.LogRecord) error {
	in := foldersOf(replica)
	kept, err := l.from.objectsOf(ctx, replica, in)
	if err != nil {
		return err
	}
	has, err := l.to.objectsOf(ctx, replica, in)
	if err != nil {
		return err
	}
	info, err := l.to.client.Info(ctx, replica.Name)
	if err != nil {
		return err
	}
	// A promotion opens the log after this check, and so makes DeleteUnchanged fail.
	if _, err := l.to.reload(ctx, replica); err != nil {
		return err
	}
	_, err = limited(ctx, func(ctx context.Context) (meta.Log, error) {
		return l.to.catalog.ReleaseHolds(ctx, replica.Name, replica.ID, meta.Hold.IsMirrored)
	})
	if err != nil {
		return err
	}
	if err := l.to.client.DeleteUnchanged(ctx, info); err != nil {
		return err
	}
	maps.DeleteFunc(has, func(key string, _ object) bool {
		_, found := kept[key]
		return found
	})
	return l.to.deleteObjects(ctx, slices.Collect(maps.Keys(has)))
}
