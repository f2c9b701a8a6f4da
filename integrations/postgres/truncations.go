package postgres

import (
	"context"
	"errors"
	"fmt"
)

// A vacuum may cut empty pages off a table, which later grows again. The incremental files of 17.10
// and 18.6 are then wrong in two ways, also for pg_combinebackup:
//
//   - They keep the parent's pages beyond the cut where the new pages are still unused, so deleted
//     rows come back.
//   - The server merges its summaries in the order of their directory. If the cut is merged last,
//     it hides the pages that were written after it, so new rows are lost.
//
// A backup therefore asks for such a file whole. Only the WAL tells of the cuts.

// truncations has the shortest length in blocks to which each relation was cut, by relationName. It
// leaves out cuts to nothing, after which the server sends the relation whole by itself.
type truncations map[string]uint32

// readTruncations adds those of a span. It returns the start of the span's last record, from which
// a later call can go on.
func (s *Snapshot) readTruncations(ctx context.Context, span Span, cuts truncations) (last LSN, err error) {
	last = span.Start
	if span.End <= span.Start {
		return last, nil
	}
	err = s.walkRecords(ctx, span, func(r walRecord) bool {
		shortest, known := cuts[r.truncated]
		if r.truncated != "" && r.blocks > 0 && (!known || r.blocks < shortest) {
			cuts[r.truncated] = r.blocks
		}
		last = r.start
		return true
	})
	return last, err
}

// truncationWatch follows the WAL from the start of a backup's parent to its own.
type truncationWatch struct {
	cuts          truncations
	segmentBlocks int64
	// read is the WAL that cuts covers.
	read Span
}

// affects reports whether a file holds the shortest cut of its relation. The server sends the later
// files whole by itself.
func (w *truncationWatch) affects(file relationFile) bool {
	blocks, cut := w.cuts[file.relation]
	return cut && file.fork == "" && file.segment == int64(blocks)/w.segmentBlocks
}

// findTruncations reads the log up to its end.
func (j *backupJob) findTruncations(ctx context.Context, parent Backup) error {
	segmentBytes, err := j.conn.showBytes(ctx, "segment_size")
	if err != nil {
		return err
	}
	w := &j.truncations
	w.cuts = truncations{}
	w.segmentBlocks = segmentBytes / j.contents.BlockBytes
	w.read.Start = parent.Start

	// The first pass may take long, so a second one reads what has come meanwhile.
	for range 2 {
		s, err := OpenSnapshot(ctx, j.log.client, j.Log)
		if err != nil {
			return err
		}
		timeline, end := s.End()
		rest := w.rest(timeline, end)
		if w.read.End, err = s.readTruncations(ctx, rest, w.cuts); err != nil {
			return fmt.Errorf("read the WAL since its parent %s: %w", parent.ID, err)
		}
		w.read.Timeline = timeline
	}
	return nil
}

// rest returns the WAL up to an LSN that has not been read yet.
func (w *truncationWatch) rest(timeline Timeline, end LSN) Span {
	if timeline != w.read.Timeline {
		return Span{Timeline: timeline, Start: w.read.Start, End: end}
	}
	return Span{Timeline: timeline, Start: w.read.End, End: end}
}

var errLateTruncation = errors.New("a vacuum has shortened a table just before the backup began")

// checkTruncations runs once the log has the WAL up to the backup's start. It returns
// errLateTruncation if the server is about to send a file of which it may lose pages.
func (j *backupJob) checkTruncations(ctx context.Context) error {
	if j.Parent == "" {
		return nil
	}
	w := &j.truncations
	late := truncations{}
	if _, err := j.log.readTruncations(ctx, w.rest(j.Timeline, j.Start), late); err != nil {
		return err
	}
	for relation, blocks := range late {
		if known, ok := w.cuts[relation]; !ok || int64(blocks)/w.segmentBlocks < int64(known)/w.segmentBlocks {
			return errLateTruncation
		}
	}
	return nil
}

// avoidTruncations changes a plan whose chain has an incremental backup of release 0.4.0 or an
// earlier one, taken after a cut. The WAL since that backup's parent has what the backup lacks.
func (s *Snapshot) avoidTruncations(ctx context.Context, plan *RestorePlan, windows []RestoreWindow) error {
	if plan.Backup.Parent == "" {
		return nil
	}
	store := s.backupStore(DefaultPatience)
	contents, err := store.readContents(ctx, plan.Backup)
	var layers []*backupContents
	if err == nil {
		layers, err = store.readChain(ctx, contents)
	}
	if isLost(err) {
		return nil // Restore reports it.
	} else if err != nil {
		return err
	}

	for i, layer := range layers[1:] {
		if layer.CutFilesWhole {
			continue
		}
		parent, cuts := layers[i].Backup, truncations{}
		between := Span{Timeline: layer.Backup.Timeline, Start: parent.Start, End: layer.Backup.Start}
		if _, err := s.readTruncations(ctx, between, cuts); err != nil && !errors.Is(err, ErrGap) {
			return err
		} else if err == nil && len(cuts) == 0 {
			continue
		}

		for _, w := range windows {
			if w.Backup.ID == parent.ID && w.To >= plan.End {
				plan.InsteadOf = plan.Backup.ID
				plan.Backup = w.Backup
				return nil
			}
		}
		plan.Doubtful = layer.Backup.ID
	}
	return nil
}
