package mount

import (
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// A checkpoint takes these steps, while programs keep writing:
//
//  1. A snapshot record, the cut, is appended, and the tree of that moment is noted.
//  2. The extents that changed before the cut are stored, each as it is when its turn comes.
//  3. The manifest is stored, and then named in a checkpoint record.
//
// The stored content is thus of no single moment. A replay from the cut mends that, because the
// first change of a block after a cut holds the whole block (see staleEdge). For the same reason, a
// replay never fetches a chunk.
//
// Copying each extent before its next write would give a true state at the cut. But writes would
// then wait for copies, and the cache would need room for them.

const (
	// checkpointBytes is how much a mount appends between checkpoints, and so what a replay reads.
	checkpointBytes = 64 << 20
	// idleRecords is the number of lease records after which even an idle mount takes a checkpoint.
	idleRecords = 20_000
	// restPerExtent paces a checkpoint that is in no hurry.
	restPerExtent = 2 * time.Millisecond
)

// checkpoint is the content of a checkpoint record.
type checkpoint struct {
	Time int64
	// Uptime is how long the log has been mounted, by monotonic clocks. Retention uses it, so that
	// a wrong clock cannot expire the history.
	Uptime   time.Duration
	Manifest manifestName
}

func (k *checkpoint) fields(c *codec) {
	c.int(&k.Time)
	c.int((*int64)(&k.Uptime))
	k.Manifest.fields(c)
}

// markAt returns the snapshot with an LSN, or nil.
func (t *tree) markAt(lsn uint64) *mark {
	for i, m := range slices.Backward(t.Marks) {
		if m.LSN == lsn {
			return &t.Marks[i]
		}
	}
	return nil
}

// lastCheckpoint returns the newest mark that has a checkpoint, or the zero mark.
func (t *tree) lastCheckpoint() mark {
	for _, m := range slices.Backward(t.Marks) {
		if m.Done != 0 {
			return m
		}
	}
	return mark{}
}

// staleEdge finds a block that r changes in part, and that no record since the last cut holds
// whole.
func (t *tree) staleEdge(r *record) (block uint64, found bool) {
	f := t.Inodes[r.ino]
	// Only the blocks in which a change begins or ends can be changed in part.
	edges := [2]uint64{}
	switch {
	case r.kind == kindAttr && r.size < f.Size:
		edges[0] = r.size
	case (r.kind == kindWrite || r.kind == kindZero) && r.length > 0:
		edges = [2]uint64{r.offset, r.offset + r.length}
	}
	for _, edge := range edges {
		block = edge &^ (blockSize - 1)
		if block == edge {
			continue
		}
		if needs := f.needsAt(block); needs != 0 && needs <= t.Marks[len(t.Marks)-1].LSN {
			return block, true
		}
	}
	return 0, false
}

var errCacheFull = errors.New("it is full of changes that no checkpoint has yet")

// prepare makes sure that the cache can take r, and that a replay from the last cut can apply it.
// EAGAIN means that the caller must wait, for *held if that is set, and then build r again.
// ERESTART means that another record was appended first, and that the caller must build r again at
// once. Callers hold mu.
func (v *volume) prepare(r *record, held *want) (uint64, syscall.Errno) {
	t := v.tree
	block, stale := t.staleEdge(r)
	slots := 0
	if stale {
		slots = 1
	} else if r.kind == kindWrite && len(r.body) > 0 {
		slots = extentsFor(r.offset+r.length) - int(r.offset/extentSize)
		if extents := t.Inodes[r.ino].Extents; len(extents) > 0 && extents[0].Room != 0 {
			slots++ // a small file that grows has two places for a moment
		}
	}
	// Once one write waits, all do. Rewrites of pinned slots could otherwise keep it out for good.
	if slots > 0 && v.starved != 0 || !t.Cache.admit(slots) {
		if v.starved == 0 {
			v.starved = bootClock()
		} else if bootClock()-v.starved > Lease {
			v.warn("writes wait for room in the cache", errCacheFull)
		}
		signalOnce(v.checkpointDue)
		return 0, syscall.EAGAIN
	}
	if !stale {
		return 0, 0
	}
	return v.carryBlock(r, block, held)
}

// carryBlock appends the present content of a block that r would change in part, and overwrites r
// to do so. It returns like prepare. Callers hold mu.
func (v *volume) carryBlock(r *record, block uint64, held *want) (uint64, syscall.Errno) {
	content := v.old[:blockSize]
	wants, err := v.gather(nil, v.tree.Inodes[r.ino], block, content)
	switch {
	case err != nil:
		return 0, syscall.EIO
	case len(wants) == 0:
		// The cache has the block.
	case held.at == wants[0].at:
		// The caller has waited for this frame. Its fetch has a copy, even if the cache had no
		// room.
		wants[0].fetch = held.fetch
		_ = wants[0].finish() // The caller has seen it succeed.
	default:
		v.request(wants)
		*held = wants[0]
		held.dst = nil // Other changes reuse v.old while the caller waits.
		return 0, syscall.EAGAIN
	}
	v.body = appendPiece(v.body[:0], block, content)
	*r = record{kind: kindCarry, ino: r.ino, body: v.body}
	if lsn, errno := v.commit(r); errno != 0 {
		return lsn, errno
	}
	return 0, syscall.ERESTART
}

// signalOnce never blocks. A signal that is still pending stands for this one too.
func signalOnce(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// backlog returns 1 when the log or the cache call for a checkpoint, and more when it is overdue.
// Callers hold mu.
func (v *volume) backlog() float64 {
	t := v.tree
	if v.starved != 0 {
		return 2
	}
	tail := float64(t.Position - t.lastCheckpoint().Position)
	byLog := tail / checkpointBytes
	byCache := 2 * float64(t.Cache.pinned) / float64(t.Cache.capacity()) // 1 when half of it is pinned
	affordable := tail / float64(8*v.manifestBytes+1)                    // Manifests must stay small beside the log.
	return min(max(byLog, byCache), affordable)
}

// keepCheckpointed takes checkpoints until the volume ends. Nothing else takes one, so two never
// overlap.
func (v *volume) keepCheckpointed() {
	ticker := time.NewTicker(beatInterval)
	defer ticker.Stop()
	last := time.Now()
	pauses := retry.Backoff{First: time.Second, Longest: time.Minute}
	var pause time.Duration // after a failure
	v.mu.Lock()
	v.compacting = v.tree.Base != 0 && v.tree.draft().sparseBytes(v.objects.log) > 0
	v.mu.Unlock()
	for {
		var reply chan<- error // nil unless somebody has asked for this checkpoint
		select {
		case <-v.ctx.Done():
			return
		case reply = <-v.checkpointAsked:
		case <-v.checkpointDue:
		case <-ticker.C:
		}
		v.mu.Lock()
		t := v.tree
		worthwhile := t.Changed > t.Base || v.compacting || t.Last-t.Base >= idleRecords
		due := v.backlog() >= 1 || worthwhile && time.Since(last) >= v.settings.Every
		v.mu.Unlock()
		if reply == nil && (!due || time.Since(last) < pause) {
			continue
		}
		err := v.takeCheckpoint(reply != nil)
		v.trouble.note(takingCheckpoint, err)
		last = time.Now()
		if err == nil {
			pause = 0
			pauses.Reset()
		} else {
			pause = pauses.Next()
			if v.ctx.Err() == nil {
				v.warn("cannot take a checkpoint; the log grows until one succeeds", err)
			}
		}
		if reply != nil {
			reply <- err
		}
	}
}

// takeCheckpoint runs the steps at the top of this file. After a success, the checkpoint's record
// is committed and the index names it, but that record need not be archived yet. A failure may
// leave objects behind, which a later collection deletes.
func (v *volume) takeCheckpoint(hurry bool) error {
	v.uploading.Store(true)
	defer v.uploading.Store(false)
	// The index exists before the first checkpoint does, so that its loss can be noticed.
	if v.manifestBytes == 0 {
		if _, err := v.publish(nil); err != nil {
			return err
		}
	}
	u := &upload{from: v.files, to: v.objects, calm: func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return !hurry && v.backlog() < 1.75
	}}
	// Step 1. The draft is made under the same lock as the cut, so no change comes between them.
	_, errno := v.change(noCaller, func(r *record) syscall.Errno {
		*r = v.snapshot()
		r.applied = func() { u.draft = v.tree.draft() }
		return 0
	})
	if errno != 0 {
		return errno
	}
	// Steps 2 and 3. The objects come before the record, or a replay could miss what it names.
	sparseBefore := u.sparseBytes(v.objects.log)
	name, err := u.run(v.ctx)
	if err != nil {
		return err
	}
	sparse := u.sparseBytes(v.objects.log)
	_, errno = v.change(noCaller, func(r *record) syscall.Errno {
		r.kind = kindCheckpoint
		r.checkpoint = checkpoint{Time: r.time, Uptime: v.uptime(), Manifest: name}
		r.manifest = &u.manifest
		r.applied = func() {
			v.counters.Checkpoints++
			v.counters.UploadedBytes += u.chunkTotal + u.manifestBytes
			v.manifestBytes = u.manifestBytes
			v.starved = 0
			v.compacting = sparse > 0 && sparse < sparseBefore // Unreadable frames never move.
		}
		return 0
	})
	if errno != 0 {
		return errno
	}
	defer v.wakeTrimmer()
	_, err = v.publish(nil)
	return err
}

// uptime continues from that of the last checkpoint which this mount has found; see
// checkpoint.Uptime.
func (v *volume) uptime() time.Duration { return bootClock() - v.uptimeZero }

// publish notes the last checkpoint in the index, and applies change if it is not nil. It first
// waits until all records so far are committed. Otherwise a takeover could give the LSN in the
// index to another record.
func (v *volume) publish(change func(*index)) (index, error) {
	v.mu.Lock()
	latest := v.tree.lastCheckpoint()
	last := v.tree.Last
	v.mu.Unlock()
	if errno := v.sync(noCaller, last); errno != 0 {
		return index{}, errno
	}
	return v.objects.updateIndex(v.ctx, func(x *index) error {
		if x.Version == 0 && latest.Done != 0 {
			x.Spare = latest.LSN
			v.logger.Warn("the list of forks is lost, so no object that exists now will be collected",
				"object", v.objects.Key(indexName))
		}
		x.Latest = max(x.Latest, latest.Done)
		if change != nil {
			change(x)
		}
		return nil
	})
}

// checkpointNow has keepCheckpointed take a checkpoint at full speed, and waits for it. If the wait
// ends early, the checkpoint goes on.
func (v *volume) checkpointNow(caller uint32) error {
	if !v.checkpoints {
		return errors.New("the log has no checkpoints; mount it with --checkpoints")
	}
	reply := make(chan error, 1)
	ask := v.checkpointAsked
	began := time.Now()
	for time.Since(began) < replaceTimeout && v.giveUp(caller) == 0 {
		select {
		case ask <- reply:
			ask = nil // From now on, only wait.
		case err := <-reply:
			return err
		case <-v.beat().Done():
		}
	}
	return errors.New("the checkpoint has not finished yet; the daemon's messages show its progress")
}
