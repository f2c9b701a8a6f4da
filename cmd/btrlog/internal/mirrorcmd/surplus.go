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
	"github.com/btrlog/btrlog/cmd/btrlog/internal/export"
	"github.com/btrlog/btrlog/integrations/mirror"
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
	file, err := os.CreateTemp(f.dir, ".unfinished-")
	if err != nil {
		return err
	}
	return errors.Join(file.Close(), os.Remove(file.Name()))
}

// save gives a file its name only when it is whole and durable. The name says which records it has,
// so a repeated call can only replace it with the same content.
func (f *surplusFiles) save(_ context.Context, s mirror.Surplus) error {
	path := filepath.Join(f.dir, fmt.Sprintf("%s-%v-%d-%d.export", s.Log.Name, s.Log.ID, s.From, s.To))
	file, err := os.CreateTemp(f.dir, ".unfinished-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(file.Name()) }() // after the rename there is none
	records, err := writeExport(file, s)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(file.Name(), path); err != nil {
		return err
	}
	// The directory may be new too.
	if err := errors.Join(syncDir(f.dir), syncDir(filepath.Dir(cli.Absolute(f.dir)))); err != nil {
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
	_, _ = out.Write(export.Head(s.Log.ID, positions, s.Log.KeyRing != "")) // the error stays for Flush
	encoder := export.Encoder{Positions: positions}
	for r, err := range s.Records {
		if err == nil {
			_, err = out.Write(encoder.Encode(r))
		}
		if err != nil {
			return records, err
		}
		records++
	}
	_, _ = out.Write(export.Append(nil, s.To, 0, export.End, nil))
	return records, out.Flush()
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
