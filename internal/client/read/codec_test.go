package read

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/client/failure"
)

// If a codec is missing, the error names the package to import. It is neither data loss nor
// retryable.
func TestErrorWithoutTheCodec(t *testing.T) {
	unreadable := func(err error) error {
		return fmt.Errorf("archive: log 1 LSN 7: %w", &archive.UnreadableError{Next: 8, Err: err})
	}
	codec := fmt.Errorf("archive: %q: %w", "arch/key", &archive.CodecError{Compression: archive.Zstd})
	var r Reader
	for _, err := range []error{unreadable(codec), unreadable(errors.Join(archive.ErrDamaged, codec))} {
		if miss := r.coldMiss(err, 7, false, nil); miss != nil {
			t.Fatalf("%v is taken for a loss", err)
		}
		var e *failure.Error
		if !errors.As(failure.Wrap("read", "orders", err), &e) || e.Kind != failure.ErrUnavailable || e.Retryable ||
			!strings.Contains(e.Error(), `import _ "github.com/btrlog/btrlog/compress/zstd"`) {
			t.Fatalf("%+v", e)
		}
	}
	if miss := r.coldMiss(unreadable(archive.ErrDamaged), 7, false, nil); miss == nil || miss.Next != 8 {
		t.Fatal("damage is no miss")
	}
}
