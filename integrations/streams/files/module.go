package files

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
)

// notePrefix and a number from 1 name the notes that say which modules have filtered a folder.
const notePrefix = "_filter-"

// Module describes the filter in front of a sink.
type Module struct {
	// SHA256 identifies it, as the method of that name in package filter does.
	SHA256 string
	// Logger receives the warning about a change. Nil means slog.Default().
	Logger *slog.Logger
}

// NewFilteredBy is like [NewFiltered], and notes the module in the folder. It warns if the folder's
// last records have passed another one.
func NewFilteredBy(folder Folder, format Format, module Module) export.Sink {
	module.Logger = cmp.Or(module.Logger, slog.Default())
	return &sink{folder: folder, format: format, filtered: true, unnoted: &module}
}

// note is the content of such a file.
type note struct {
	SHA256 string     `json:"sha256"`
	First  btrlog.LSN `json:"first"`
}

func noteName(n uint64) string { return fmt.Sprintf("%s%020d", notePrefix, n) }

// noteModule runs before the sink's first batch, which begins at first. It warns before it writes,
// so a crash may repeat the warning but never loses it.
func (s *sink) noteModule(ctx context.Context, first btrlog.LSN) error {
	module := s.unnoted
	if s.lastNote != 0 {
		body, err := s.folder.read(ctx, noteName(s.lastNote))
		if err != nil {
			return err
		}
		var last note
		_ = json.Unmarshal(body, &last) // a damaged note counts as that of another module
		if last.SHA256 == module.SHA256 {
			return nil
		}
		module.Logger.Warn("the folder's earlier records have passed another module of the filter, and stay as "+
			"they are; to filter all alike, choose a new destination",
			"folder", s.folder.String(), "from", uint64(first), "old", last.SHA256, "new", module.SHA256)
	}

	body, err := json.Marshal(note{SHA256: module.SHA256, First: first})
	if err != nil {
		return err
	}
	err = s.folder.create(ctx, noteName(s.lastNote+1), body, always)
	if errors.Is(err, fs.ErrExist) { // another exporter was faster, or the listing has lagged
		s.lastNote++
		return s.noteModule(ctx, first)
	}
	return err
}
