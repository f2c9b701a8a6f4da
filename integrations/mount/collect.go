package mount

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// A keep record that names a checkpoint declares dead every object of an earlier cut that this
// checkpoint does not use. No later checkpoint can use one, because each takes its old chunks from
// the one before. The verdict never changes and names are never used again, so a delete does no
// harm however late it arrives, even from a fenced host.

const (
	// restPerObject spaces the collections in proportion to the cost of their listing.
	restPerObject = 10 * time.Millisecond
	// collectEvery is how often a mount looks for deleted forks and late uploads.
	collectEvery = time.Hour
)

// keepRetained bounds the log and the objects of a log with checkpoints, until the volume ends.
func (v *volume) keepRetained(t *trimmer) {
	var collected uint64 // the floor of the last collection that succeeded
	last := time.Now()   // when it did
	looked := time.Now() // when a trim that a hold has stopped was last tried again
	for v.ctx.Err() == nil {
		floor, latest := v.floor()
		if floor.Done != 0 && (floor.LSN > collected || time.Since(last) > collectEvery) {
			listed, err := v.collect(t, floor)
			v.trouble.note(trimmingLog, err)
			rest := time.Duration(listed) * restPerObject
			if err == nil {
				collected = floor.LSN
				last = time.Now()
			} else {
				rest += warnInterval
				if v.ctx.Err() == nil {
					v.warn("cannot trim the log or delete old checkpoints; they stay until that succeeds", err)
				}
			}
			// If the newest manifest is unreadable, only a new checkpoint lets the floor move on.
			if latest && errors.Is(err, errManifest) && v.checkpointNow(noCaller) == nil {
				rest = renewInterval
			}
			_ = retry.Sleep(v.ctx, rest) // The loop checks the context.
		} else if len(t.cuts) > 0 && time.Since(looked) >= heldInterval {
			if err := t.trim(v, slices.Max(t.cuts)); err != nil && v.ctx.Err() == nil {
				v.warn(cannotTrim, err)
			}
			looked = time.Now()
		}
		select {
		case <-v.ctx.Done():
		case <-v.trimDue:
		case <-time.After(time.Second):
		}
	}
}

// floor returns the oldest snapshot that retention needs, and whether it has the last checkpoint.
// That is the newest checkpoint behind which lie both the time and the bytes that the mount must
// keep.
func (v *volume) floor() (floor mark, latest bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	t := v.tree
	floor = t.floorFor(v.keep, v.uptime()-v.settings.KeepFor)
	return floor, floor.LSN == t.Base
}

// collect removes what lies before floor, in this order:
//
//  1. It reads the floor's manifest, or it could give up the last checkpoint that works.
//  2. It commits the keep record, or a crash could leave a state whose chunks are gone.
//  3. It has that record archived, or the loss of all nodes could.
//  4. It raises the index's floor, or a fork could pin a checkpoint that is being deleted.
//
// A hold keeps only records. The checkpoints before the floor go in any case.
func (v *volume) collect(t *trimmer, floor mark) (listed int, err error) {
	live, err := v.declare(floor)
	if err != nil {
		return 0, err
	}
	waiting, stop := context.WithCancel(v.ctx)
	var declarer sync.WaitGroup
	declarer.Go(func() { v.declareLater(waiting, floor) })
	err = t.archiveKeep(v)
	stop()
	declarer.Wait()
	if err != nil {
		return 0, err
	}
	x, err := v.publish(func(x *index) {
		x.Floor = max(x.Floor, floor.LSN)
		x.dropDeadPins(v.ctx, t.client)
	})
	if err != nil {
		return 0, err
	}
	if err := t.trimArchived(v, floor.LSN); err != nil {
		return 0, err
	}
	for _, p := range x.Pins {
		if err := v.objects.usedBy(v.ctx, p.Manifest, live); err != nil {
			v.warn("keeping all objects from before the fork "+p.Fork, err)
			x.Spare = max(x.Spare, p.Manifest.Cut)
		}
	}
	return v.objects.sweep(v.ctx, func(name string) bool {
		prefix, _, _ := strings.Cut(name, "-")
		cut, err := strconv.ParseUint(prefix, 16, 64)
		return err == nil && cut > x.Spare && cut < floor.LSN && !live[name]
	})
}

// declare takes steps 1 and 2 of collect, and returns the objects that the floor uses.
func (v *volume) declare(floor mark) (live map[string]bool, err error) {
	live = map[string]bool{}
	if err := v.objects.usedBy(v.ctx, floor.Checkpoint.Manifest, live); err != nil {
		return nil, err
	}
	_, errno := v.change(noCaller, func(r *record) syscall.Errno {
		if floor.LSN > v.tree.Keep {
			r.kind = kindKeep
			r.keep = floor.LSN
		}
		return 0
	})
	if errno != 0 {
		return nil, errno
	}
	return live, nil
}

// declareLater declares each floor that follows one, until ctx ends. The nodes' next pack then has
// those keep records too, so the next collection need not wait for another.
func (v *volume) declareLater(ctx context.Context, declared mark) {
	unended := false
	for retry.Sleep(ctx, time.Second) == nil {
		if floor, _ := v.floor(); floor.LSN > declared.LSN {
			if _, err := v.declare(floor); err != nil {
				return // The next collection reports it.
			}
			declared = floor
			unended = true
		}
		unended = unended && !v.writer.EndSegment()
	}
}

// usedBy adds the names of a checkpoint's objects to a set.
func (o objects) usedBy(ctx context.Context, name manifestName, names map[string]bool) error {
	m, err := o.readManifest(ctx, name)
	if err != nil {
		return err
	}
	for i := range name.Parts {
		names[name.part(i)] = true
	}
	for _, k := range m.chunks {
		names[k.name()] = true
	}
	return nil
}

// sweep deletes the dead objects. A listing that lags only delays that.
func (o objects) sweep(ctx context.Context, dead func(name string) bool) (listed int, err error) {
	o.Patience = 5 * storePatience
	return o.Sweep(ctx, "", dead)
}
