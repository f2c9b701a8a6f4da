package objstore

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
)

// WithStallTimeout is like context.WithTimeout, but its deadline restarts whenever a transfer with
// that context makes [Progress]. Use it around bodies of any size. On a slow link, a fixed deadline
// would cut off each attempt in turn.
//
// BtrLog's client reports its progress too: while it reads or copies records, and while it waits
// for an archive that grows.
func WithStallTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return timelimit.Transfer(ctx, limit)
}

// Progress reports that a large body is still moving. A [Store] calls it with the request's context
// while a Put or Get has not returned, for about every 64 KiB. Otherwise BtrLog takes a long upload
// for a stalled one. The bytes that a caller reads from a Get's reader need no report by the Store.
func Progress(ctx context.Context) { timelimit.Moved(ctx) }
