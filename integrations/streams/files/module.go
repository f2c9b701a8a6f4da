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
	// MayDiffer lets it continue a folder whose last records have passed another module.
	MayDiffer bool
	// Logger is told of such a change. Nil means slog.Default().
	Logger *slog.Logger
}

// ErrOtherModule means that a folder's last records have passed another module of the filter.
var ErrOtherModule = errors.New("its records have passed another module of the filter, and would stay as they are")

// NewFilteredBy is like [NewFiltered], and notes the module in the folder. Its first write fails
// with [ErrOtherModule] if that has changed, unless the module may differ.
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

// noteModule runs before the sink's first batch, which begins at first.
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
		if !module.MayDiffer {
			return fmt.Errorf("%v: %w", s.folder, ErrOtherModule)
		}
		module.Logger.Info("the folder goes on with another module of the filter",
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
