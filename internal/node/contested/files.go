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
	"github.com/btrlog/btrlog/internal/base/wholefile"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/retry"
)

const (
	folderName      = "contested"
	uncheckedSuffix = ".unchecked"
	replacedSuffix  = ".export"
)

// Keeper has the files of one node. It is safe for concurrent use.
type Keeper struct {
	logger *slog.Logger
	wake   chan struct{}

	mu    sync.Mutex
	paths map[string]bool
}

// NewKeeper returns a keeper that knows no file yet.
func NewKeeper(logger *slog.Logger) *Keeper {
	return &Keeper{logger: logger, wake: make(chan struct{}, 1), paths: map[string]bool{}}
}

// Files returns the paths of the files in each state. It needs no disk.
func (k *Keeper) Files() (unchecked, replaced []string) {
	for _, path := range k.list() {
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
func (k *Keeper) Find(dir string) {
	folder := filepath.Join(dir, folderName)
	entries, err := os.ReadDir(folder)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.logger.Warn("cannot look for contested records", "error", err)
	}

	for _, entry := range entries {
		path := filepath.Join(folder, entry.Name())
		isDraft, _ := filepath.Match(wholefile.DraftPattern, entry.Name()) // the pattern is valid
		switch {
		case isDraft:
			_ = os.Remove(path) // the store still has its records
		case strings.HasSuffix(path, replacedSuffix):
			k.announce(path)
		case strings.HasSuffix(path, uncheckedSuffix):
			k.add(path)
		}
	}
}

// Save writes records durably into a data directory. A failure is only logged: nearly always the
// log has the same records, and a full disk must not stop the takeover that may relieve it.
func (k *Keeper) Save(dir string, c protocol.Contest, records iter.Seq[protocol.Record]) {
	name := fmt.Sprintf("%v-%d-%d-%d", c.Log, c.Label, c.From, c.To)
	stem := filepath.Join(dir, folderName, name)
	known := k.list()
	if slices.Contains(known, stem+uncheckedSuffix) || slices.Contains(known, stem+replacedSuffix) {
		return // a restart reports the same records again
	}

	path := stem + uncheckedSuffix
	err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), wholefile.SyncDir(dir))
	if err == nil {
		err = wholefile.Write(path, func(draft *os.File) error { return writeExport(draft, c, records) })
	}
	if err != nil {
		k.logger.Warn("cannot save committed records whose LSNs a later writer has taken, so they are not compared "+
			"with the log; that matters only if another node's disk was rolled back",
			"log", c.Log.String(), "from", uint64(c.From), "to", uint64(c.To), "error", err)
		return
	}
	k.add(path)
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
func (k *Keeper) Run(ctx context.Context, cluster Cluster) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.wake:
		}

		pauses := retry.Backoff{First: time.Second, Longest: 30 * time.Second}
		for len(k.list()) > 0 && retry.Sleep(ctx, pauses.Next()) == nil {
			for _, path := range k.list() {
				if err := k.settle(ctx, cluster, path); err != nil {
					k.logger.Debug("contested records are not yet compared", "file", path, "error", err)
				}
			}
		}
	}
}

func (k *Keeper) settle(ctx context.Context, cluster Cluster, path string) error {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		k.forget(path)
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
		k.announce(stem + replacedSuffix)
	case err != nil:
		return err
	default:
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	k.forget(path)
	return nil
}

func (k *Keeper) announce(path string) {
	k.logger.Error("a log has replaced committed records, so another node's disk was rolled back or has lost "+
		"writes; this file may have their last copy, so give it to the log's owner", "file", path)
	k.add(path)
}

func (k *Keeper) add(path string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.paths[path] = true
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

func (k *Keeper) forget(path string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.paths, path)
}

func (k *Keeper) list() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Sorted(maps.Keys(k.paths))
}
