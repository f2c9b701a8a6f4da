// Package files is a sink that writes a log as Parquet or JSON Lines, for DuckDB or Spark.
//
// A file is named by the LSN that follows the last row of the file before it, and is created only
// if it is absent. So the files form one chain, to which neither a repeat nor a stale exporter can
// add a record twice. docs/format/STREAMS.md has the details.
package files

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
)

// Query engines ignore names that begin with an underscore.
const (
	originName = "_origin"
	// skipPrefix and an LSN say that a filter has dropped all records from the last row up to that
	// LSN.
	skipPrefix = "_next-"
)

type origin struct {
	Version int        `json:"version"`
	Log     string     `json:"log_id"`
	Format  Format     `json:"format"`
	First   btrlog.LSN `json:"first"`
}

type sink struct {
	folder Folder
	format Format
	chain  btrlog.LSN // names the next file
	skip   string     // the newest marker, if any
	buffer bytes.Buffer
}

// New returns a sink for one log. Files other than the last may be deleted, unless a second
// exporter may still run.
func New(folder Folder, format Format) export.Sink { return &sink{folder: folder, format: format} }

func (s *sink) name() string { return fmt.Sprintf("%020d.%s", s.chain, s.format) }

// begin returns the first LSN of the folder, which exporters must agree on even if a trim comes
// between them.
func (s *sink) begin(ctx context.Context, log btrlog.LogInfo) (btrlog.LSN, error) {
	if s.format != Parquet && s.format != JSONLines {
		return 0, fmt.Errorf("%w: the format is %q; choose %s or %s", btrlog.ErrInvalid, s.format, Parquet, JSONLines)
	}
	want, got := origin{1, log.ID.String(), s.format, log.TrimBefore}, origin{}
	body, err := json.Marshal(want)
	if err == nil {
		err = s.folder.create(ctx, originName, body)
	}
	if errors.Is(err, fs.ErrExist) {
		body, err = s.folder.read(ctx, originName)
	}
	if err != nil {
		return 0, err
	}
	err = json.Unmarshal(body, &got)
	if want.First = got.First; err != nil || got != want {
		return 0, fmt.Errorf("%v has another log or format: %.200s; choose another destination", s.folder, body)
	}
	return got.First, nil
}

func (s *sink) Resume(ctx context.Context, log btrlog.LogInfo) (next btrlog.LSN, err error) {
	if s.chain, err = s.begin(ctx, log); err != nil {
		return 0, err
	}
	err = s.folder.list(ctx, func(name string) {
		digits, skips := strings.CutPrefix(strings.TrimSuffix(name, "."+string(s.format)), skipPrefix)
		switch n, err := strconv.ParseUint(digits, 10, 64); {
		case err != nil || len(digits) != 20 || digits == name:
		case !skips:
			s.chain = max(s.chain, btrlog.LSN(n))
		case btrlog.LSN(n) > next:
			next, s.skip = btrlog.LSN(n), name
		}
	})
	for err == nil { // a listing may lag
		var body []byte
		if body, err = s.folder.read(ctx, s.name()); errors.Is(err, fs.ErrNotExist) {
			return max(next, s.chain), nil
		} else if err == nil {
			last := s.format.lastLSN(body)
			if last < s.chain {
				return 0, fmt.Errorf("%s in %v is damaged; delete it and any %s* to have it written again",
					s.name(), s.folder, skipPrefix)
			}
			s.chain = last + 1
		}
	}
	return 0, err
}

func (s *sink) Write(ctx context.Context, b export.Batch) error {
	if len(b.Records) > 0 {
		s.buffer.Reset()
		err := s.format.encode(&s.buffer, b.Records)
		if err == nil {
			err = s.folder.create(ctx, s.name(), s.buffer.Bytes())
		}
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%w: %s exists already; is a second exporter running?", export.ErrRetry, s.name())
		} else if err != nil {
			return err
		}
		s.chain = b.Records[len(b.Records)-1].LSN + 1
	}
	if s.chain > b.Last {
		return nil
	}
	// After the file, or a crash would skip its rows.
	old, marker := s.skip, fmt.Sprintf("%s%020d", skipPrefix, b.Last+1)
	if err := s.folder.create(ctx, marker, nil); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if s.skip = marker; old != "" {
		_ = s.folder.remove(ctx, old) // an old marker does no harm
	}
	return nil
}
