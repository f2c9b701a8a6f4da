package admin

import (
	"context"
	"slices"

	"github.com/btrlog/btrlog"
)

// SafeInBucket returns the last record up to which the loss of all nodes costs a log nothing more.
// The bucket may have later records, behind a gap.
func SafeInBucket(ctx context.Context, client *btrlog.Client, log string) (btrlog.LSN, error) {
	reader, err := client.AcceptingLag().OpenArchiveReader(ctx, log)
	if err != nil {
		return 0, err
	}
	archived, err := reader.Archived(ctx)
	if err != nil {
		return 0, err
	}
	for _, lost := range slices.Backward(reader.Info().Lost) { // they count as archived, but have no records
		if lost.From <= archived && archived <= lost.To {
			archived = lost.From - 1
		}
	}
	return archived, nil
}
