package mirrorcmd

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/archive/export"
	"github.com/btrlog/btrlog/internal/base/wholefile"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/protocol"
)

// surplusFiles saves records and objects. It is safe for concurrent use.
type surplusFiles struct {
	dir string

	mu    sync.Mutex
	saved map[string][]savedFile // by log
}

type savedFile struct {
	path  string
	count int64
	of    string // "record" or "object"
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

func (f *surplusFiles) save(_ context.Context, s mirror.Surplus) error {
	name := fmt.Sprintf("%s-%v-%d-%d.export", s.Log.Name, s.Log.ID, s.From, s.To)
	return f.write(s.Log.Name, name, "record", func(w io.Writer) (int64, error) { return writeExport(w, s) })
}

func (f *surplusFiles) saveObjects(_ context.Context, s mirror.SurplusObjects) error {
	name := fmt.Sprintf("%s-%v-objects-%s.tar", s.Log.Name, s.Log.ID, s.Digest)
	return f.write(s.Log.Name, name, "object", func(w io.Writer) (int64, error) { return writeTar(w, s) })
}

// write gives a file its name only when it is whole and durable. The name says what the file has,
// so a repeated call can only replace it with the same content.
func (f *surplusFiles) write(log, name, of string, fill func(io.Writer) (count int64, _ error)) error {
	saved := savedFile{path: filepath.Join(f.dir, name), of: of}
	err := wholefile.Write(saved.path, func(draft *os.File) (err error) {
		saved.count, err = fill(draft)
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
	if !slices.Contains(f.saved[log], saved) {
		f.saved[log] = append(f.saved[log], saved)
	}
	return nil
}

func writeTar(w io.Writer, s mirror.SurplusObjects) (objects int64, _ error) {
	out := tar.NewWriter(w)
	for o, err := range s.Objects {
		if err == nil {
			err = out.WriteHeader(&tar.Header{Name: o.Key, Size: int64(len(o.Data)), Mode: 0o600})
		}
		if err == nil {
			_, err = out.Write(o.Data)
		}
		if err != nil {
			return objects, err
		}
		objects++
	}
	return objects, out.Close()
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
