package partition

import (
	"context"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/own"
)

// lastChunks returns the chunks that the last state of a log names. The gateway's other logs have
// no positions, and no chunks.
func lastChunks(ctx context.Context, s own.Site) ([]span, error) {
	last := own.Surviving(s.Info, s.Tail)
	if !s.Info.Options.Positions || last < s.Info.TrimBefore {
		return nil, nil
	}
	first, err := lastWholeState(ctx, s.Reader, s.Info, last)
	if err != nil {
		return nil, err
	}
	var found state
	for e, err := range entries(first, crossing(s.Reader).Scan(ctx, first, min(last, first+maxParts))) {
		if err == nil && e.kind == kindState && !found.load(e.body) {
			err = table.Foreign(e.first)
		}
		return found.Chunks, err
	}
	return nil, nil
}

// CopyChunks copies the chunks of a partition. Their names hold an LSN, which the copy keeps.
func CopyChunks(ctx context.Context, c *own.Copying) error {
	chunks, err := lastChunks(ctx, c.From)
	for i := 0; i < len(chunks) && err == nil; i++ {
		err = c.CopyObject(ctx, c.From.Objects(Folder), c.To.Objects(Folder), chunks[i].Object)
	}
	return err
}

// VerifyChunks implements [own.Format.Verify].
func VerifyChunks(ctx context.Context, s own.Site, deep bool) error {
	chunks, err := lastChunks(ctx, s)
	for i := 0; i < len(chunks) && err == nil; i++ {
		if deep {
			err = walkChunk(ctx, s.Objects(Folder), chunks[i].Object, func(batch.Batch) error { return nil })
		} else {
			_, err = s.Objects(Folder).Size(ctx, chunks[i].Object)
		}
	}
	return err
}
