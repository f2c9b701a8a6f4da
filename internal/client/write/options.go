package write

import (
	"context"
	"log/slog"

	"github.com/btrlog/btrlog/internal/protocol"
)

// refreshOptions rereads the log's options if the cached copy has expired. It runs after the writer
// has closed a segment because of its age. Logs that are idle or that fill their segments
// never close one by age, so they cause no such requests. Callers hold mu.
func (w *Writer) refreshOptions(now protocol.Time) {
	if w.machine.CutByAge() && now-w.optionsAt >= protocol.Time(w.client.OptionsTTL) {
		w.optionsAt = now
		w.client.Transport.Go(w.readOptions)
	}
}

func (w *Writer) readOptions() {
	ctx, cancel := context.WithTimeout(w.ctx, w.client.Config.Timeout)
	defer cancel()
	log, err := w.client.Catalog.Load(ctx, w.name)
	if err != nil {
		if w.ctx.Err() == nil {
			w.client.Log.Repeat(slog.LevelWarn, w.name,
				"btrlog: cannot refresh the log's options; keeping the old ones",
				"log", w.name, "error", err)
		}
		return
	}
	w.mu.Lock()
	if w.err == nil && log.Record.ID == w.id {
		w.machine.SetFlushAge(log.Record.Settings().FlushAgeMS)
	}
	w.advanceAndUnlock()
}
