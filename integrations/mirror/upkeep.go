package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/objstore"
)

const (
	// maxIndexBytes is the size up to which a changed object of an unknown program counts as an
	// index, and maxHeldBytes bounds all indexes of a log, which wait in memory.
	maxIndexBytes = 1 << 20
	maxHeldBytes  = 64 << 20
	// deletionsPerCheck is how many objects are deleted on one decision of the gate.
	deletionsPerCheck = 256
)

// errObjectsChanged means that an index may name an object that was not copied.
var errObjectsChanged = fmt.Errorf("%w: the log's objects have changed while they were copied", btrlog.ErrFenced)

// upkeep does for one copy what need not precede a record. A pass has three steps: look, a round
// that begins after it, and finish. So an index arrives after the objects and the records that it
// names. An upkeep is not safe for concurrent use.
type upkeep struct {
	link  *link
	waits waits

	// equal has the ETags of the original and the copy of each changing object that was compared.
	equal map[string][2]string
	// hasObjects tells whether either side had objects at the last look.
	hasObjects bool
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
	if p.original, err = u.link.from.reload(ctx, original); err != nil {
		return nil, err
	}
	if p.replica, err = u.link.to.reload(ctx, replica); err != nil {
		return nil, err
	}

	in := foldersOf(&p.original.Record)
	wanted, err := u.link.from.objectsOf(ctx, original, in)
	if err != nil {
		return nil, err
	}
	has, err := u.link.to.objectsOf(ctx, original, in)
	if err != nil {
		return nil, err
	}
	u.hasObjects = len(wanted)+len(has) > 0

	changed, err := u.readIndexes(ctx, p, wanted, has)
	if err == nil && len(p.indexes) > 0 {
		// Only a later listing is sure to have all that the indexes name.
		wanted, err = u.link.from.objectsOf(ctx, original, in)
	}
	if err != nil {
		return nil, err
	}

	for key, o := range wanted {
		if there, found := has[key]; !o.index && (!found || !o.changes && there.size != o.size) {
			changed = append(changed, o)
		}
	}
	for key := range has {
		if _, found := wanted[key]; !found {
			p.extra = append(p.extra, key)
		}
	}

	if slices.ContainsFunc(changed, func(o object) bool { return has[o.key].etag != "" }) {
		if err := u.link.mayReplace(ctx, &p.replica.Record); err != nil {
			return nil, err
		}
	}
	all, err := u.link.copyObjects(ctx, changed, has)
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
			equal[key] = [2]string{o.etag, there.etag}
		case !o.index && (o.size > maxIndexBytes || held > maxHeldBytes):
			others = append(others, o)
		default:
			c, err := u.link.from.read(ctx, key, there.etag)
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

// isEqual asks the copy's object which version it came from, unless it has done so before.
func (u *upkeep) isEqual(ctx context.Context, o, there object) (bool, error) {
	if there.etag == "" || there.size != o.size {
		return false, nil
	}
	if u.equal[o.key] == [2]string{o.etag, there.etag} {
		return true, nil
	}
	return u.link.to.isCopyOf(ctx, o.key, o.etag)
}

// finish writes the indexes, declares the copy whole, and does the trims and deletions that are
// due.
func (u *upkeep) finish(ctx context.Context, p *pass) error {
	replica, err := u.link.to.reload(ctx, &p.replica.Record)
	if err != nil {
		return err
	}

	if slices.ContainsFunc(p.indexes, func(c content) bool { return c.replaces != "" }) {
		if err := u.link.mayReplace(ctx, &replica.Record); err != nil {
			return err
		}
	}
	for _, index := range p.indexes {
		err := u.link.write(ctx, index)
		if errors.Is(err, objstore.ErrPrecondition) {
			return errObjectsChanged
		}
		if err != nil {
			return err
		}
	}

	// The copy counts as whole only after its indexes have arrived, or a promotion would give no
	// warning about a log that its program cannot open.
	if replica, err = u.mend(ctx, p, replica); err != nil {
		return err
	}
	p.replica = replica

	if err := u.waits.update(ctx, u.link.to, &p.original.Record, &replica.Record, p.extra); err != nil {
		return err
	}
	if replica.Record.Role.Intact != 0 { // its old records and objects are all that is usable
		return nil
	}

	// The records that name an object must go before it.
	if err := u.trimDue(ctx, p); err != nil {
		return err
	}
	return u.deleteDue(ctx, &replica.Record)
}

// mend declares a broken copy whole, if it has all that the original had at the look.
func (u *upkeep) mend(ctx context.Context, p *pass, replica meta.Log) (meta.Log, error) {
	original := &p.original.Record
	if replica.Record.Role.Broken == "" || pairs.Lacks(original, &replica.Record) {
		return replica, nil
	}
	role := replica.Record.Role
	if role.Broken == meta.Incomplete && original.TrimBefore > role.Seed.LSN+1 {
		role.Seed = lastTrimmed(original)
	}
	role.Broken = ""
	role.Intact = 0
	return u.link.to.setRole(ctx, &replica.Record, role)
}

func (u *upkeep) trimDue(ctx context.Context, p *pass) error {
	last, due := u.waits.dueTrim()
	if !due {
		return nil
	}
	if err := assert(last.LSN < p.original.Record.TrimBefore, "MR17", &p.replica.Record); err != nil {
		return err
	}
	if _, err := u.link.to.trim(ctx, &p.replica.Record, last); err != nil {
		return err
	}
	u.waits.trimmed(last)
	return nil
}

func (u *upkeep) deleteDue(ctx context.Context, replica *meta.LogRecord) error {
	for keys := range slices.Chunk(u.waits.dueObjects(), deletionsPerCheck) {
		// The gate is asked again for each chunk, because the copy may be promoted during a long
		// deletion.
		if err := u.link.mayReplace(ctx, replica); err != nil {
			return err
		}
		if err := u.link.to.deleteObjects(ctx, keys); err != nil {
			return err
		}
		u.waits.removed(keys)
	}
	return u.waits.store(ctx, u.link.to, replica)
}

func (c *side) deleteObjects(ctx context.Context, keys []string) error {
	return each(ctx, keys, objectsAtOnce, func(ctx context.Context, i int) error {
		return limitedStep(ctx, func(ctx context.Context) error { return c.store.Delete(ctx, c.root+keys[i]) })
	})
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
	now, err := l.to.reload(ctx, replica)
	if err != nil {
		return err
	}
	if len(has) > 0 {
		if err := l.mayReplace(ctx, replica); err != nil {
			return err
		}
	}

	if err := l.copyKeptIndexes(ctx, kept, has); err != nil {
		return err
	}
	if err := l.to.client.DeleteLog(ctx, info, orphanTerms(&now.Record)); err != nil {
		return err
	}

	// The objects go after the log, because a promotion or a hold may still stop its deletion.
	maps.DeleteFunc(has, func(key string, _ object) bool {
		_, found := kept[key]
		return found
	})
	return l.to.deleteObjects(ctx, slices.Collect(maps.Keys(has)))
}

// copyKeptIndexes must precede the deletion of a copy. The nodes then sweep its objects, and only
// the original's last index tells them of every fork that shares those.
func (l *link) copyKeptIndexes(ctx context.Context, kept, has map[string]object) error {
	for key, o := range kept {
		there, found := has[key]
		if !o.index || !found {
			continue
		}
		index, err := l.from.read(ctx, key, there.etag)
		if err == nil {
			err = l.write(ctx, index)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// orphanTerms let only the original's holds go with a copy. A promotion opens the log and then
// changes its role, and either stops the deletion.
func orphanTerms(replica *meta.LogRecord) btrlog.Terms {
	t := btrlog.Terms{Unchanged: true, OwnHolds: mirroredHolds(replica)}
	t.Reason = func(now btrlog.LogInfo) error {
		if now.ID != btrlog.LogID(replica.ID) || now.Role != btrlog.Mirrored {
			return fmt.Errorf("%w: it is no copy any more", btrlog.ErrFenced)
		}
		return nil
	}
	return t
}

// mirroredHolds names the holds of a copy that stand for those of its original.
func mirroredHolds(replica *meta.LogRecord) (names []string) {
	for _, h := range replica.Holds {
		if h.IsMirrored() {
			names = append(names, h.Name)
		}
	}
	return names
}
