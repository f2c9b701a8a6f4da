package cluster

import (
	"bytes"
	"context"
	"fmt"
	"testing"

	"github.com/btrlog/btrlog"
)

// Record returns a payload of the given size that names its LSN.
func Record(lsn btrlog.LSN, size int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "record %d.", lsn), 1+size/9)[:size]
}

// AppendSizes appends and syncs one record of each size, and returns the last one's LSN.
func AppendSizes(ctx context.Context, t *testing.T, w *btrlog.Writer, sizes ...int) (last btrlog.LSN) {
	t.Helper()
	for _, n := range sizes {
		next := w.Info().Next
		var err error
		if last, err = w.Append(ctx, Record(next, n)); err != nil {
			t.Fatal(err)
		}
		if err := w.Sync(ctx, last); err != nil {
			t.Fatalf("a record of %d bytes is not committed: %v", n, err)
		}
	}
	return last
}

// Must ends the test if err is not nil.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
