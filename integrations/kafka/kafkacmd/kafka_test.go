//go:build !nokafka

package kafkacmd

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

func TestOnlyWarningsAboutFencedWritersAreDropped(t *testing.T) {
	var out strings.Builder
	log := slog.New(quiet{slog.NewTextHandler(&out, nil)})
	log.Warn("usual", "error", fmt.Errorf("%w: epoch 2", protocol.ErrFenced))
	log.Warn("alarming", "error", io.ErrUnexpectedEOF)
	if got := out.String(); strings.Contains(got, "usual") || !strings.Contains(got, "alarming") {
		t.Errorf("the log is %q; want only the alarming line", got)
	}
}
