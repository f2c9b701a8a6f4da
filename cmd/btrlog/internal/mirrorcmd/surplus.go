package mirrorcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/archive/export"
	"github.com/btrlog/btrlog/internal/base/wholefile"
	"github.com/btrlog/btrlog/internal/protocol"
)

// surplusFiles saves records. It is safe for concurrent use.
type surplusFiles struct {
	dir string

	mu    sync.Mutex
	saved map[string][]savedFile // by log
}

type savedFile struct {
	path    string
	records int64
}

func (f *surplusFiles) pathsOf(log string) (paths []string) {
	for _, file := range f.saved[log] {
		paths = append(paths, file.path)
	}
	return paths
}

// prepare finds out whether the directory takes files, before any log is sealed.
func (f *surplusFiles) prepare() error {
	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return err
	}
	file, err := os.CreateTemp(f.dir, wholefile.DraftPattern)
	if err != nil {
		return err
	}
	return errors.Join(file.Close(), os.Remove(file.Name()))
}

// save gives a file its name only when it is whole and durable. The name says which records it has,
// so a repeated call can only replace it with the same content.
func (f *surplusFiles) save(_ context.Context, s mirror.Surplus) error {
	path := filepath.Join(f.dir, fmt.Sprintf("%s-%v-%d-%d.export", s.Log.Name, s.Log.ID, s.From, s.To))
	var records int64
	err := wholefile.Write(path, func(draft *os.File) (err error) {
		records, err = writeExport(draft, s)
		return err
	})
	if err != nil {
		return err
	}
	// The directory may be new too.
	if err := wholefile.SyncDir(filepath.Dir(cli.Absolute(f.dir))); err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	// A step is repeated if a mirror has got in its way.
	saved := savedFile{path: path, records: records}
	if !slices.Contains(f.saved[s.Log.Name], saved) {
		f.saved[s.Log.Name] = append(f.saved[s.Log.Name], saved)
	}
	return nil
}

func writeExport(w io.Writer, s mirror.Surplus) (records int64, _ error) {
	out := bufio.NewWriterSize(w, 1<<20)
	positions := s.Log.Options.Positions
	id := protocol.LogID(s.Log.ID)
	_, _ = out.Write(export.Head(id, positions, s.Log.KeyRing != "")) // the error stays for Flush
	encoder := export.Encoder{Positions: positions}
	for r, err := range s.Records {
		if err == nil {
			_, err = out.Write(encoder.Encode(cli.Exported(r)))
		}
		if err != nil {
			return records, err
		}
		records++
	}
	_, _ = out.Write(export.Append(nil, protocol.LSN(s.To), 0, export.End, nil))
	return records, out.Flush()
}
