package postgres

import (
	"archive/tar"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// copyBufferBytes is the size of the writes to a restored file.
const copyBufferBytes = 1 << 20

// Write counts the progress.
func (j *restoreJob) Write(data []byte) (int, error) {
	j.done += int64(len(data))
	if j.Progress != nil {
		j.Progress(j.done, j.total)
	}
	return len(data), nil
}

// unpackAll writes each stream to its place, after the same stream of the backup's ancestors. A
// tablespace that only an ancestor has was dropped since.
func (j *restoreJob) unpackAll(ctx context.Context, places []*os.Root) error {
	var layers []*backupContents
	for _, ancestor := range j.contents.Ancestors {
		contents, err := j.store.readContents(ctx, ancestor)
		if err != nil {
			return fmt.Errorf("its ancestor %s: %w", ancestor.ID, err)
		}
		layers = append(layers, contents)
		j.total += ancestor.Bytes
	}
	layers = append(layers, &j.contents)
	j.total += j.plan.Backup.Bytes
	for i, stream := range j.contents.Streams {
		if stream.Name == manifestStream && len(layers) > 1 {
			continue // It describes the incremental files, and not their result.
		}
		tree := tree{root: places[i], blockBytes: j.contents.BlockBytes, buffer: make([]byte, copyBufferBytes)}
		for _, layer := range layers {
			k := slices.IndexFunc(layer.Streams, func(s backupStream) bool { return s.Name == stream.Name })
			if k < 0 {
				continue
			}
			if err := j.unpack(ctx, layer, layer.Streams[k], &tree); err != nil {
				return err
			}
		}
	}
	return editIn(j.roots[0], "backup_label", func(old []byte) []byte { return incrementalLabel.ReplaceAll(old, nil) })
}

func (j *restoreJob) unpack(ctx context.Context, layer *backupContents, stream backupStream, t *tree) error {
	download := func(ctx context.Context, w io.Writer) error {
		return j.store.download(ctx, layer, stream, max(1, cmp.Or(j.Jobs, DefaultJobs)), w)
	}
	return piped(ctx, download, func(r io.Reader) error {
		r = io.TeeReader(r, j)
		if stream.Name == manifestStream {
			return createIn(t.root, manifestStream, r)
		}
		return t.untar(r, layer.Backup.Parent != "")
	})
}

// tree is a directory that receives one archive after another.
type tree struct {
	root       *os.Root
	blockBytes int64
	buffer     []byte
	names      map[string]bool // of the latest archive
}

// untar extracts directories and regular files, and removes those that only the previous archive
// had. It ignores the archive's owners and modes.
func (t *tree) untar(r io.Reader, incremental bool) error {
	gone := t.names
	t.names = map[string]bool{}
	for archive := tar.NewReader(r); ; {
		header, err := archive.Next()
		if err == io.EOF { // A failed download may wrap io.EOF, so errors.Is would be wrong.
			break
		}
		if err != nil {
			return err
		}
		name := filepath.Clean(header.Name)
		base, isPatch := strings.CutPrefix(filepath.Base(name), incrementalPrefix)
		if isPatch = isPatch && incremental; isPatch {
			name = filepath.Join(filepath.Dir(name), base)
		} else if name == controlFile {
			name = pendingControlFile
		}
		switch {
		case !filepath.IsLocal(name):
			err = fmt.Errorf("the backup contains the unsafe path %q", header.Name)
		case header.Typeflag == tar.TypeDir:
			err = t.root.MkdirAll(name, 0o700)
		case header.Typeflag == tar.TypeSymlink && filepath.Dir(name) == "pg_tblspc": // claimAll made it.
			continue
		case header.Typeflag != tar.TypeReg:
			err = fmt.Errorf("the backup contains the unsafe link or special file %q", header.Name)
		case isPatch:
			if err = patchIn(t.root, name, t.blockBytes, archive); err != nil {
				err = fmt.Errorf("%s: %w", header.Name, err)
			}
		case gone[name]:
			err = cmp.Or(t.root.RemoveAll(name), t.create(name, archive))
		default:
			err = t.create(name, archive)
		}
		if err != nil {
			return err
		}
		t.names[name] = true
		delete(gone, name)
	}
	for name := range gone {
		if err := t.root.RemoveAll(name); err != nil {
			return err
		}
	}
	return nil
}

// create is like createIn for files that may be large.
func (t *tree) create(name string, content io.Reader) error {
	f, err := t.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	out := &earlySyncer{file: f}
	_, err = io.CopyBuffer(out, content, t.buffer)
	return cmp.Or(err, out.wait(), f.Close())
}

// syncEveryBytes is how much of a restored file is written before a sync of it begins.
const syncEveryBytes = 64 << 20

// earlySyncer lets the disk work while the next parts are unpacked, instead of only at the end.
type earlySyncer struct {
	file     *os.File
	unsynced int
	running  sync.WaitGroup
	err      error // A later sync would not report it again.
}

func (s *earlySyncer) Write(data []byte) (int, error) {
	if s.unsynced += len(data); s.unsynced > syncEveryBytes {
		if err := s.wait(); err != nil {
			return 0, err
		}
		s.unsynced = 0
		s.running.Go(func() { s.err = s.file.Sync() })
	}
	return s.file.Write(data)
}

func (s *earlySyncer) wait() error {
	s.running.Wait()
	return s.err
}
