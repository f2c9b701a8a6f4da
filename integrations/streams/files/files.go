// Package files is a sink that writes a log as Parquet or JSON Lines, for DuckDB or Spark.
//
// A file is named by the LSN that follows the last row of the file before it, and is created only
// if neither it nor a later one exists. So the files form one chain, to which neither a repeat nor
// a stale exporter can add a record twice. integrations/streams/FORMAT.md has the details.
package files

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
)

// Query engines ignore names that begin with an underscore.
const (
	originName = "_origin"
	// skipPrefix and two LSNs say that all records from the first up to the second were dropped by
	// a filter, or lost. That counts only while the files end just before the first; see skipped.
	skipPrefix = "_next-"
)

// origin is the content of the file originName. It is written once, and ties a folder to one log,
// one format and one first LSN.
type origin struct {
	Version  int        `json:"version"`
	Log      string     `json:"log_id"`
	Format   Format     `json:"format"`
	First    btrlog.LSN `json:"first"`
	Filtered bool       `json:"filtered,omitempty"`
}

// sink stores nothing but its folder. Resume finds chain and skips there again.
type sink struct {
	folder   Folder
	format   Format
	filtered bool
	chain    btrlog.LSN // names the next file
	skips    []string   // the markers that are known
	buffer   bytes.Buffer
	unnoted  *Module // the filter, until the folder has its note
	lastNote uint64  // the number of the newest note that is known
}

// New returns a sink for one log. Files other than the last may be deleted.
func New(folder Folder, format Format) export.Sink { return &sink{folder: folder, format: format} }

// NewFiltered is like New, for records that pass a filter. Neither continues the other's folder.
func NewFiltered(folder Folder, format Format) export.Sink {
	return &sink{folder: folder, format: format, filtered: true}
}

// name returns the name of the next file. The zeros make names sort like their LSNs.
func (s *sink) name() string { return fmt.Sprintf("%020d.%s", s.chain, s.format) }

// begin returns the first LSN of the folder, which exporters must agree on even if a trim comes
// between them.
func (s *sink) begin(ctx context.Context, log btrlog.LogInfo) (btrlog.LSN, error) {
	if s.format != Parquet && s.format != JSONLines {
		return 0, fmt.Errorf("%w: the format is %q; choose %s or %s", btrlog.ErrInvalid, s.format, Parquet, JSONLines)
	}
	want := origin{Version: 1, Log: log.ID.String(), Format: s.format, First: log.TrimBefore, Filtered: s.filtered}
	got := origin{}
	body, err := json.Marshal(want)
	if err == nil {
		err = s.folder.create(ctx, originName, body, always)
	}
	if errors.Is(err, fs.ErrExist) {
		body, err = s.folder.read(ctx, originName)
	}
	if err != nil {
		return 0, err
	}
	err = json.Unmarshal(body, &got)
	if err == nil && got.Filtered != want.Filtered {
		return 0, fmt.Errorf("%v would mix records with and without a filter; repeat its first export's choice, "+
			"or choose another destination", s.folder)
	}
	want.First = got.First // the first exporter has decided it
	if err != nil || got != want {
		return 0, fmt.Errorf("%v has another log or format: %.200s; choose another destination", s.folder, body)
	}
	return got.First, nil
}

// number parses an LSN in a name, or returns 0.
func number(digits string, found bool) btrlog.LSN {
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || !found || len(digits) != 20 {
		return 0
	}
	return btrlog.LSN(n)
}

// look returns the LSNs of the first and the last file at or above from, or zeros. It also
// collects the markers, and finds the newest note.
func (s *sink) look(ctx context.Context, from btrlog.LSN) (first, last btrlog.LSN, err error) {
	s.skips = s.skips[:0]
	err = s.folder.list(ctx, fmt.Sprintf("%020d", from), func(name string) {
		if n := number(strings.CutSuffix(name, "."+string(s.format))); n != 0 {
			first = min(cmp.Or(first, n), n)
			last = max(last, n)
		} else if strings.HasPrefix(name, skipPrefix) {
			s.skips = append(s.skips, name)
		} else {
			s.lastNote = max(s.lastNote, uint64(number(strings.CutPrefix(name, notePrefix))))
		}
	})
	return first, last, err
}

// markedRange parses the name of a marker. An LSN that is malformed is 0.
func markedRange(name string) (from, to btrlog.LSN) {
	first, second, found := strings.Cut(strings.TrimPrefix(name, skipPrefix), "-")
	return number(first, found), number(second, found)
}

// Resume follows the chain to its end, and then skips what a marker says was dropped.
func (s *sink) Resume(ctx context.Context, log btrlog.LogInfo) (_ btrlog.LSN, err error) {
	if s.chain, err = s.begin(ctx, log); err != nil {
		return 0, err
	}
	// The last file decides. One that is no longer the last after it was read may be a stale one.
	var read btrlog.LSN // names the file that was read last
	for {
		_, newest, err := s.look(ctx, read+1)
		if err != nil {
			return 0, err
		}
		s.chain = cmp.Or(newest, s.chain) // a listing may lag
		body, err := s.folder.read(ctx, s.name())
		if errors.Is(err, fs.ErrNotExist) {
			break
		} else if err != nil {
			return 0, err
		}
		last := s.format.lastLSN(body)
		if last < s.chain {
			return 0, fmt.Errorf("%s in %v is damaged; delete it to have it written again", s.name(), s.folder)
		}
		read = s.chain
		s.chain = last + 1
	}
	return s.skipped(log.TrimBefore), nil
}

// skipped returns the LSN behind the chain and its markers.
//
// Exporters disagree if their filter drops records by chance. One may then end the chain within the
// range of the other's marker, whose hold has already let those records go. That marker counts too.
func (s *sink) skipped(trimBefore btrlog.LSN) btrlog.LSN {
	next := s.chain
	covered := s.chain
	for _, name := range s.skips {
		from, to := markedRange(name)
		if from == s.chain {
			next = max(next, to)
		}
		if from != 0 && from <= s.chain {
			covered = max(covered, to)
		}
	}
	if next < trimBefore {
		return covered
	}
	return next
}

// extend creates the next file, whose last row is given. That its name is free proves nothing,
// because old files may be deleted.
func (s *sink) extend(ctx context.Context, last btrlog.LSN) error {
	created := s.folder.create(ctx, s.name(), s.buffer.Bytes(), func() error {
		first, _, err := s.look(ctx, s.chain)
		if first != 0 {
			return fs.ErrExist
		}
		return err
	})
	// A store cannot tie a write to a listing, so another exporter may have passed by in between.
	later, _, err := s.look(ctx, s.chain+1)
	if later == 0 || err != nil {
		return cmp.Or(created, err)
	}
	// No file of the chain reaches into a later one. One that does repeats its rows, and must go.
	if later <= last {
		body, err := s.folder.read(ctx, s.name())
		if err == nil && s.format.lastLSN(body) >= later {
			err = s.folder.remove(ctx, s.name())
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return fs.ErrExist
}

// Write returns when the batch's file is durable, and also its marker if its last records were
// dropped.
func (s *sink) Write(ctx context.Context, b export.Batch) error {
	if s.unnoted != nil {
		if err := s.noteModule(ctx, b.First); err != nil {
			return err
		}
		s.unnoted = nil
	}
	if len(b.Records) > 0 {
		s.buffer.Reset()
		last := b.Records[len(b.Records)-1].LSN
		err := s.format.encode(&s.buffer, b.Records)
		if err == nil {
			err = s.extend(ctx, last)
		}
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%w: %s or a later file exists; is a second exporter running?", export.ErrRetry, s.name())
		} else if err != nil {
			return err
		}
		s.chain = last + 1
	}
	if s.chain > b.Last {
		return nil
	}
	return s.skipTo(ctx, b.Last+1)
}

// Release implements [export.Releaser].
func (s *sink) Release() { s.buffer = bytes.Buffer{} }

// skipTo records that there is nothing to write between the last file and next. The older markers
// go only when the new one is durable, or a crash would make the export step back.
func (s *sink) skipTo(ctx context.Context, next btrlog.LSN) error {
	marker := fmt.Sprintf("%s%020d-%020d", skipPrefix, s.chain, next)
	if err := s.folder.create(ctx, marker, nil, always); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	s.skips = slices.DeleteFunc(append(s.skips, marker), func(old string) bool {
		_, to := markedRange(old)
		outdated := old < marker && to <= next
		if outdated {
			_ = s.folder.remove(ctx, old) // an old marker does no harm
		}
		return outdated
	})
	return nil
}

// always is the condition of a create that needs only a free name.
func always() error { return nil }
