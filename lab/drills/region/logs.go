package region

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
)

// This file looks at the logs themselves, whatever program has written them.

// IgnoreGap lets a reader cross the gap that a promotion leaves.
func IgnoreGap(btrlog.LostRange) error { return nil }

// Tails returns the end of each log whose home is this region.
func (r *Region) Tails(ctx context.Context) (map[string]btrlog.LSN, error) {
	logs, err := r.logs(ctx)
	if err != nil {
		return nil, err
	}
	tails := map[string]btrlog.LSN{}
	for _, log := range logs {
		if log.Role != btrlog.Writable {
			continue
		}
		if tails[log.Name], err = r.tail(ctx, log.Name); err != nil {
			return nil, err
		}
	}
	return tails, nil
}

// AwaitTails waits until the region's copies have reached the given ends.
func (r *Region) AwaitTails(ctx context.Context, tails map[string]btrlog.LSN) error {
	for name, goal := range tails {
		err := eventually(ctx, "the copy of "+name, func() error {
			tail, err := r.tail(ctx, name)
			if err == nil && tail < goal {
				err = fmt.Errorf("it ends at LSN %d of %d", tail, goal)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// AwaitCopies waits until the region has whole copies of all that the other one has now.
func (r *Region) AwaitCopies(ctx context.Context) error {
	tails, err := r.other.Tails(ctx)
	if err != nil {
		return err
	}
	if err := r.AwaitTails(ctx, tails); err != nil {
		return err
	}
	return eventually(ctx, "a status without problems", func() error {
		status, err := mirror.ReadStatus(ctx, r.Client, nil)
		for _, log := range status.Logs {
			if tails[log.Name] != 0 && (log.Role != "copy" || log.Problem != "") {
				return fmt.Errorf("log %s has the role %s: %s", log.Name, log.Role, log.Problem)
			}
		}
		return err
	})
}

// expectRole fails unless each of the named logs has the role.
func (r *Region) expectRole(ctx context.Context, names []string, role btrlog.Role) error {
	for _, name := range names {
		log, err := r.Client.Info(ctx, name)
		if err != nil {
			return err
		}
		if log.Role != role {
			return fmt.Errorf("in the %s, log %s has the role %q instead of %q", r.name, name, log.Role, role)
		}
	}
	return nil
}

// checkOneHome fails if a log that is moving here is writable on both sides. It reads this side
// first. A log stays writable here, so it still is when the other side is read.
func (r *Region) checkOneHome(ctx context.Context, names []string) error {
	for _, name := range names {
		here, err := r.Client.Info(ctx, name)
		if err != nil {
			return err
		}
		there, err := r.other.Client.Info(ctx, name)
		if err != nil {
			return err
		}
		if here.Role == btrlog.Writable && there.Role == btrlog.Writable {
			return fmt.Errorf("log %s is writable in both regions", name)
		}
	}
	return nil
}

// ObjectBytes returns the size of the objects that records may name, for the logs whose id has the
// given prefix.
func (r *Region) ObjectBytes(ctx context.Context, id string) (int64, error) {
	checkpoints, errCheckpoints := r.bytesBelow(ctx, "mount/"+id)
	chunks, errChunks := r.bytesBelow(ctx, "kafka/"+id)
	return checkpoints + chunks, errors.Join(errCheckpoints, errChunks)
}

func (r *Region) bytesBelow(ctx context.Context, prefix string) (bytes int64, _ error) {
	store, root := r.Client.ObjectStore()
	for after, more := "", true; more; {
		page, err := store.List(ctx, root+prefix, after, 0)
		if err != nil {
			return 0, err
		}
		for _, object := range page.Objects {
			bytes += object.Size
			after = object.Key
		}
		more = page.More
	}
	return bytes, nil
}

// fingerprint is what two regions must agree on about a record.
type fingerprint struct {
	lsn      btrlog.LSN
	position btrlog.Position
	more     bool
	sum      uint32
}

func (r *Region) fingerprints(ctx context.Context, name string, from, to btrlog.LSN) (all []fingerprint, _ error) {
	reader, err := r.Client.OpenReader(ctx, name)
	if err != nil {
		return nil, err
	}
	for rec, err := range reader.CrossingGaps(IgnoreGap).ScanStored(ctx, from, to) {
		if err != nil {
			return nil, err
		}
		sum := crc32.ChecksumIEEE(rec.Data)
		all = append(all, fingerprint{lsn: rec.LSN, position: rec.Position, more: rec.More, sum: sum})
	}
	return all, nil
}

// comparePrefix checks that both regions have the same records up to an LSN, as far as neither has
// trimmed them. It returns their number.
func (rig *Rig) comparePrefix(ctx context.Context, name string, last btrlog.LSN) (int, error) {
	for {
		east, errEast := rig.East.Client.Info(ctx, name)
		west, errWest := rig.West.Client.Info(ctx, name)
		from := max(east.TrimBefore, west.TrimBefore)
		if err := errors.Join(errEast, errWest); err != nil || from > last {
			return 0, err
		}
		a, errEast := rig.East.fingerprints(ctx, name, from, last)
		b, errWest := rig.West.fingerprints(ctx, name, from, last)
		err := errors.Join(errEast, errWest)
		if errors.Is(err, btrlog.ErrTrimmed) { // by its program, meanwhile
			continue
		}
		if err == nil && !slices.Equal(a, b) {
			err = fmt.Errorf("the regions differ in the LSNs %d to %d of log %s", from, last, name)
		}
		return len(a), err
	}
}
