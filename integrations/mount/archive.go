package mount

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/objstore"
)

// A checkpoint's chunks are in the object store at once, but its records are only on the nodes
// until those archive them. If all nodes are lost meanwhile, a new host needs the state before. So
// nothing is trimmed or deleted until the keep record that gives it up is archived.

const (
	// archivePatience is how long the nodes may take before the mount warns. It covers the turns
	// of three nodes at writing a pack.
	archivePatience = 3 * time.Minute
	// archivePoll is how often the mount asks about a checkpoint that is not archived yet.
	archivePoll = 2 * time.Second
)

// archive has the log archived up to lsn, and waits for that.
func (v *volume) archive(ctx context.Context, lsn uint64) error {
	if v.archived.Load() >= lsn {
		return nil
	}
	if errno := v.sync(noCaller, lsn); errno != 0 {
		return errno
	}
	ctx, cancel := objstore.WithStallTimeout(ctx, archivePatience)
	defer cancel()
	if err := v.writer.Archive(ctx, btrlog.LSN(lsn)); err != nil {
		return fmt.Errorf("%w; see 'btrlog cluster status'", err)
	}
	v.noteArchived(lsn)
	return nil
}

// archiveKeep returns when the last keep record is archived.
func (t *trimmer) archiveKeep(v *volume) error {
	v.mu.Lock()
	kept := v.kept
	v.mu.Unlock()
	if v.archived.Load() >= kept {
		return nil
	}
	// If the store is away, this says so at once. The wait below would take minutes to.
	if _, err := t.client.Info(v.ctx, t.log); err != nil {
		return err
	}
	return v.archive(v.ctx, kept)
}

// noteArchived raises v.archived. Several goroutines call it, and a late one must not lower it.
func (v *volume) noteArchived(lsn uint64) {
	for known := v.archived.Load(); known < lsn; known = v.archived.Load() {
		v.archived.CompareAndSwap(known, lsn)
	}
}

// lastCheckpointRecord returns the LSN of the last checkpoint's record, or 0.
func (v *volume) lastCheckpointRecord() uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.tree.lastCheckpoint().Done
}

// watchArchive keeps the status true until the volume ends. The status itself must not wait for
// the nodes.
func (v *volume) watchArchive() {
	for {
		if v.archived.Load() < v.lastCheckpointRecord() {
			through, _ := v.reader.Archived(v.ctx) // After a failure, the status claims too little.
			v.noteArchived(uint64(through))
		}
		if retry.Sleep(v.ctx, archivePoll) != nil {
			return
		}
	}
}

// archiveLastCheckpoint returns when the last checkpoint would survive the loss of all nodes.
func (v *volume) archiveLastCheckpoint(caller uint32) error {
	record := v.lastCheckpointRecord()
	if record == 0 {
		return errors.New("the log has no checkpoint")
	}
	ctx, cancel := context.WithCancel(v.ctx)
	defer cancel()
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = v.archive(ctx, record)
	}()
	if errno := v.waitFor(caller, done); errno != 0 {
		return errno
	}
	if err != nil {
		return fmt.Errorf("the checkpoint is taken, but not safe in the bucket yet: %w", err)
	}
	return nil
}

// lastArchivedCheckpoint returns the newest mark whose checkpoint is archived, or the zero mark.
// Callers hold mu.
func (v *volume) lastArchivedCheckpoint() mark {
	for _, m := range slices.Backward(v.tree.Marks) {
		if m.Done != 0 && m.Done <= v.archived.Load() {
			return m
		}
	}
	return mark{}
}
