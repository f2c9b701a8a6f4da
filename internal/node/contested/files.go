// Package contested keeps the committed records whose LSNs a later epoch has taken (ID7).
//
// A shard saves such records as an export, before it can drop them. The file's name has its state:
//
//	contested/ID-LABEL-FROM-TO.unchecked   not yet compared with the log
//	contested/ID-LABEL-FROM-TO.export      the log has replaced them; only an operator removes it
//
// The records up to TO are known as committed, and an unchecked file is deleted once the log is
// known to have those. The file also has the later ones, which the writer may have acknowledged.
package contested

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/archive/export"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/wholefile"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	folderName      = "contested"
	uncheckedSuffix = ".unchecked"
	replacedSuffix  = ".export"
)

// FileSet has the files of one node. It is safe for concurrent use.
type FileSet struct {
	logger *slog.Logger
	wake   chan struct{}

	mu    sync.Mutex
	paths map[string]bool
}

// NewFileSet returns an empty set.
func NewFileSet(logger *slog.Logger) *FileSet {
	return &FileSet{logger: logger, wake: make(chan struct{}, 1), paths: map[string]bool{}}
}

// Paths returns the paths of the files in each state. It needs no disk.
func (s *FileSet) Paths() (unchecked, replaced []string) {
	for _, path := range s.list() {
		if strings.HasSuffix(path, replacedSuffix) {
			replaced = append(replaced, path)
		} else {
			unchecked = append(unchecked, path)
		}
	}
	return unchecked, replaced
}

// Find adds the files that earlier processes have left in a data directory. No Save may run there
// meanwhile.
func (s *FileSet) Find(dir string) {
	folder := filepath.Join(dir, folderName)
	entries, err := os.ReadDir(folder)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.logger.Warn("cannot look for contested records", "error", err)
	}

	for _, entry := range entries {
		path := filepath.Join(folder, entry.Name())
		isDraft, _ := filepath.Match(wholefile.DraftPattern, entry.Name()) // the pattern is valid
		switch {
		case isDraft:
			_ = os.Remove(path) // the store still has its records
		case strings.HasSuffix(path, replacedSuffix):
			s.announce(path)
		case strings.HasSuffix(path, uncheckedSuffix):
			s.add(path)
		}
	}
}

// Save writes records durably into a data directory. A failure is only logged: nearly always the
// log has the same records, and a full disk must not stop the takeover that may relieve it.
func (s *FileSet) Save(dir string, c protocol.Contest, records iter.Seq[protocol.Record]) {
	name := fmt.Sprintf("%v-%d-%d-%d", c.Log, c.Label, c.From, c.To)
	stem := filepath.Join(dir, folderName, name)
	known := s.list()
	if slices.Contains(known, stem+uncheckedSuffix) || slices.Contains(known, stem+replacedSuffix) {
		return // a restart reports the same records again
	}

	path := stem + uncheckedSuffix
	err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), wholefile.SyncDir(dir))
	if err == nil {
		err = wholefile.Write(path, func(draft *os.File) error { return writeExport(draft, c, records) })
	}
	if err != nil {
		s.logger.Warn("cannot save committed records whose LSNs a later writer has taken, so they are not compared "+
			"with the log; that matters only if another node's disk was rolled back",
			"log", c.Log.String(), "from", uint64(c.From), "to", uint64(c.To), "error", err)
		return
	}
	s.add(path)
}

func writeExport(file *os.File, c protocol.Contest, records iter.Seq[protocol.Record]) error {
	out := bufio.NewWriterSize(file, 1<<20) // it keeps its first error for Flush
	_, _ = out.Write(export.Head(c.Log, c.Positions, c.KeyRing != 0))

	var frame []byte
	var last protocol.LSN
	for r := range records {
		// As in an export, a stored record begins with its position.
		frame = export.Append(frame[:0], r.LSN, r.Label, uint32(len(r.Data)), r.Data)
		_, _ = out.Write(frame)
		last = r.LSN
	}

	_, _ = out.Write(export.Append(nil, last, 0, export.End, nil))
	return out.Flush()
}

// Run compares the files with their logs, and notices those that an operator has taken away, until
// ctx ends. Without files it touches no disk.
func (s *FileSet) Run(ctx context.Context, cluster Cluster) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}

		pauses := retry.Backoff{First: time.Second, Longest: 30 * time.Second}
		for len(s.list()) > 0 && retry.Sleep(ctx, pauses.Next()) == nil {
			for _, path := range s.list() {
				if err := s.settle(ctx, cluster, path); err != nil {
					s.logger.Debug("contested records are not yet compared", "file", path, "error", err)
				}
			}
		}
	}
}

func (s *FileSet) settle(ctx context.Context, cluster Cluster, path string) error {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		s.forget(path)
		return nil
	}
	stem, isUnchecked := strings.CutSuffix(path, uncheckedSuffix)
	if !isUnchecked {
		return nil
	}

	committed, err := strconv.ParseUint(stem[strings.LastIndexByte(stem, '-')+1:], 10, 64)
	if err != nil {
		return err
	}

	// Neither outcome needs a sync, because a crash only repeats the comparison.
	switch err := cluster.compareFile(ctx, path, protocol.LSN(committed)); {
	case errors.Is(err, errReplaced):
		if err := os.Rename(path, stem+replacedSuffix); err != nil {
			return err
		}
		s.announce(stem + replacedSuffix)
	case err != nil:
		return err
	default:
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	s.forget(path)
	return nil
}

func (s *FileSet) announce(path string) {
	s.logger.Error("a log has replaced committed records, so another node's disk was rolled back or has lost "+
		"writes; this file may have their last copy, so give it to the log's owner", "file", path)
	s.add(path)
}

func (s *FileSet) add(path string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paths[path] = true
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *FileSet) forget(path string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.paths, path)
}

func (s *FileSet) list() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.paths))
}
