package cli

import (
	"bytes"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/base/spool"
)

// flushPatience is how long a command that ends waits for the reader of its messages.
const flushPatience = 2 * time.Second

// SpoolErrors keeps a reader of standard error who has stopped from stopping the command too. Call
// it in a command that keeps running, before that starts a goroutine. The flag says whether its
// messages are JSON.
func SpoolErrors(cmd *cobra.Command, json bool) *spool.Writer {
	if spooled, ok := cmd.ErrOrStderr().(*spool.Writer); ok {
		return spooled
	}
	spooled := spool.New(cmd.ErrOrStderr(), gapNotice(json))
	cmd.Root().SetErr(spooled)
	return spooled
}

// SpoolOutput does the same for standard output, which often shares its pipe with standard error.
// It suits a server that prints only a few lines there.
func SpoolOutput(cmd *cobra.Command) {
	cmd.Root().SetOut(spool.New(cmd.OutOrStdout(), gapNotice(false)))
}

func gapNotice(json bool) func(dropped uint64) []byte {
	return func(dropped uint64) []byte {
		var line bytes.Buffer
		var handler slog.Handler = slog.NewTextHandler(&line, nil)
		if json {
			handler = slog.NewJSONHandler(&line, nil)
		}
		slog.New(handler).Warn("messages were dropped, because their reader did not keep up", "count", dropped)
		return line.Bytes()
	}
}

func flushSpools(outputs ...io.Writer) {
	for _, w := range outputs {
		if spooled, ok := w.(*spool.Writer); ok {
			spooled.Flush(flushPatience)
		}
	}
}
