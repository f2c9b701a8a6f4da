package postgres

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
)

// Retention says which backups to keep. A backup stays if either Keep or KeepFor requires it, or if
// such a backup builds on it. The zero Retention keeps all backups and all WAL.
type Retention struct {
	// Keep is the number of newest backups to keep.
	Keep int
	// KeepFor is how far back a point-in-time restore can go. This requires keeping one backup that
	// is older than KeepFor.
	KeepFor time.Duration
}

// expired returns the backups that no rule keeps. Only backups that can restore the latest timeline
// count, so a backup that is damaged or on an abandoned branch never displaces a useful one.
// One of the kept backups must have its WAL archived, or the loss of all nodes would leave none.
func (r Retention) expired(windows []RestoreWindow, now time.Time, archived func(Backup) bool) (expired []Backup) {
	var kept int
	var complete, oldEnough, durable bool
	for _, w := range slices.Backward(windows) {
		if r != (Retention{}) && complete && oldEnough && durable && kept >= r.Keep {
			expired = append(expired, w.Backup)
		} else if w.To != 0 && !w.Backup.Damaged {
			kept++
			complete = complete || w.Complete
			durable = durable || archived(w.Backup)
			oldEnough = r.KeepFor == 0 || now.Sub(w.Backup.Finished) >= r.KeepFor
		}
	}
	return expired
}

// Prune deletes the backups that the retention does not keep, and returns them. It trims the WAL
// that no remaining backup needs, and removes what killed backup processes left behind. It may run
// concurrently with backups and with itself. After a failure, the next call finishes the work.
//
// Prune always keeps a backup whose WAL is archived, if there is one. To let a new backup displace
// all others, call [AwaitArchived] first.
func Prune(ctx context.Context, client *btrlog.Client, log string, r Retention) ([]Backup, error) {
	return pruneAt(ctx, client, log, r, time.Now().UTC())
}

func pruneAt(ctx context.Context, client *btrlog.Client, log string, r Retention, now time.Time) ([]Backup, error) {
	if r.Keep < 0 || r.KeepFor < 0 {
		return nil, fmt.Errorf("the retention %+v is negative", r)
	}
	s, err := OpenSnapshot(ctx, client, log)
	if err != nil {
		return nil, err
	}
	windows, err := s.RestoreWindows(ctx, s.end.last().Timeline)
	if err != nil {
		return nil, err
	}
	archivedEnd, err := s.archivedEnd(ctx)
	if err != nil {
		return nil, err
	}
	archived := func(b Backup) bool {
		end, found := s.endOf(b)
		return found && end <= archivedEnd
	}
	// Delete the descriptors first, then the parts, and then the WAL. If the descriptors were
	// deleted later, a crash would leave a listed backup that cannot be restored.
	expired, store := r.expired(windows, s.present(now), archived), s.backupStore(DefaultPatience)
	var index *backupIndex
	err = store.update(ctx, func(x *backupIndex) error {
		index = x
		x.discard(expired, now)
		return nil
	})
	if err != nil {
		return nil, err
	}
	expired = slices.DeleteFunc(expired, func(b Backup) bool { return index.has(b.ID) })
	err = store.collect(ctx, index, now)
	if err != nil || r == (Retention{}) || len(index.Backups) == 0 || archivedEnd == 0 {
		return expired, err
	}
	return expired, s.trimUnheld(ctx, min(s.neededBy(index), archivedEnd-1))
}

// discard spares the expired backups on which a kept or a running one builds.
func (x *backupIndex) discard(expired []Backup, now time.Time) {
	needed := map[string]bool{}
	for id, lease := range x.Running {
		if now.Sub(lease.Renewed) > leaseFor {
			delete(x.Running, id)
			x.Garbage[cmp.Or(lease.Home, id)] = now
		} else {
			needed[lease.Parent] = true
		}
	}
	for i, b := range slices.Backward(x.Backups) { // A parent was complete before its child.
		if !needed[b.ID] && slices.ContainsFunc(expired, func(e Backup) bool { return e.ID == b.ID }) {
			x.Backups, x.Garbage[b.dir()] = slices.Delete(x.Backups, i, i+1), now
		} else {
			needed[b.Parent] = true
		}
	}
}

// collect deletes the objects of unwanted backups. It removes a backup's ID from the index only
// much later, because an upload may still be in flight, or missing from the listing.
func (b backupStore) collect(ctx context.Context, index *backupIndex, now time.Time) error {
	for id, since := range index.Garbage {
		err := b.deleteObjects(ctx, id)
		if err == nil && now.Sub(since) > leaseFor {
			err = b.update(ctx, func(x *backupIndex) error {
				if x.Garbage[id].Equal(since) {
					delete(x.Garbage, id)
				}
				return nil
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
