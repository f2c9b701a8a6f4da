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
// tablespace that only an ancestor has was dropped since. The data directory comes first, because
// its control file describes the other files.
func (j *restoreJob) unpackAll(ctx context.Context, places []place) error {
	for _, layer := range j.layers {
		j.total += layer.Backup.Bytes
	}
	for i, p := range places {
		var err error
		if p.link == walDir {
			err = moveWAL(j.roots[0], j.roots[i])
		} else {
			err = j.unpackLayers(ctx, p.stream, j.roots[i])
		}
		if err != nil {
			return err
		}
	}
	if len(j.layers) == 1 { // The manifest of a chain describes the incremental files, and not their result.
		return j.unpackLayers(ctx, manifestStream, j.roots[0])
	}
	if j.chain.emptiedMaps {
		j.notify("this incremental backup of an earlier release may have wrong visibility maps, so they were " +
			"emptied; index-only scans are slow until you run VACUUM on the primary")
	}
	if j.chain.needsChecksums() {
		j.notify("page checksums were enabled within this chain of backups, so the restore has computed them anew")
	}
	return editIn(j.roots[0], labelFile, func(old []byte) []byte { return incrementalLabel.ReplaceAll(old, nil) })
}

func (j *restoreJob) unpackLayers(ctx context.Context, stream string, root *os.Root) error {
	chained := len(j.layers) > 1
	t := tree{root: root, stream: stream, buffer: make([]byte, copyBufferBytes)}
	for _, layer := range j.layers {
		k := slices.IndexFunc(layer.Streams, func(s backupStream) bool { return s.Name == stream })
		if k < 0 {
			continue
		}
		t.control = j.chain.control
		if err := j.unpack(ctx, layer, layer.Streams[k], &t); err != nil {
			return err
		}
		if chained && stream == baseStream {
			if err := j.chain.admit(root); err != nil {
				return fmt.Errorf("backup %s: %w; choose another --backup", layer.Backup.ID, err)
			}
		}
	}
	if !chained {
		return nil
	}
	return j.chain.repair(ctx, &t)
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
	root   *os.Root
	stream string
	buffer []byte
	names  map[string]bool // of the latest archive
	// control is what an incremental archive needs.
	control controlData
	// patched has the files of which the latest archive had only some blocks.
	patched map[string]bool
}

// untar extracts directories and regular files, and removes those that only the previous archive
// had. It ignores the archive's owners and modes.
func (t *tree) untar(r io.Reader, incremental bool) error {
	gone := t.names
	t.names = map[string]bool{}
	t.patched = map[string]bool{}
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
		patched := filepath.Join(filepath.Dir(name), base)
		_, isRelation := parseRelationFile(t.stream, patched) // Any other file may have such a name.
		if isPatch = isPatch && isRelation; isPatch {
			name = patched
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
		case isPatch && !incremental:
			err = fmt.Errorf("the full backup contains the incremental file %q", header.Name)
		case isPatch:
			t.patched[name] = true
			if err = patchIn(t.root, name, t.control, archive); err != nil {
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
