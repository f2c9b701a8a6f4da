package localdir

import (
	"context"
	"os"
	"slices"

	"github.com/btrlog/btrlog/objstore"
)

// writeBytes is the chunk size for writing large bodies.
const writeBytes = 1 << 20

// writeBody appends body to a file whose current size is offset. It does not make the data durable.
// A large body is written back in chunks, so that it does not fill the disk's queue. A full queue
// would delay the small synchronous writes of a log node on the same disk.
func writeBody(ctx context.Context, f *os.File, offset int64, body []byte) error {
	for piece := range slices.Chunk(body, writeBytes) {
		if _, err := f.Write(piece); err != nil {
			return err
		}
		if len(body) > writeBytes {
			if err := writeBack(f, offset, int64(len(piece))); err != nil {
				return err
			}
			objstore.Progress(ctx)
		}
		offset += int64(len(piece))
	}
	return nil
}
