package cli

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog/internal/client/conn"
)

// slowRequest is the least time that is worth a line. With a short --timeout, even a quick store
// takes a noticeable part of it.
const slowRequest = time.Second

// slowStoreHandler prints the progress of a call that a slow object store takes beyond half of
// --timeout. It drops all other messages.
type slowStoreHandler struct{ out io.Writer }

func (slowStoreHandler) Enabled(_ context.Context, l slog.Level) bool { return l == slog.LevelWarn }
func (h slowStoreHandler) WithAttrs([]slog.Attr) slog.Handler         { return h }
func (h slowStoreHandler) WithGroup(string) slog.Handler              { return h }

func (h slowStoreHandler) Handle(_ context.Context, r slog.Record) error {
	if r.Message != conn.SlowStore {
		return nil
	}
	values := map[string]slog.Value{}
	for a := range r.Attrs {
		values[a.Key] = a.Value
	}
	if values["last_request"].Duration() < slowRequest {
		return nil
	}
	_, err := fmt.Fprintf(h.out, "the object store is slow, and took %v for a request; %q goes on after %v\n",
		values["last_request"], values["call"], values["so_far"])
	return err
}
