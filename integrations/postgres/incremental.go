package postgres

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"

	"github.com/btrlog/btrlog/objstore"
)

// An incremental backup lists every file, but has only the changed blocks of most. A restore writes
// the full backup, and then each incremental one over it. pg_combinebackup would need all of them
// on disk beside the result.

const (
	// minIncrementalMajor is the first version of PostgreSQL with incremental backups.
	minIncrementalMajor = 17
	// incrementalPrefix and incrementalMagic are from PostgreSQL's basebackup_incremental.h.
	incrementalPrefix = "INCREMENTAL."
	incrementalMagic  = 0xd3ae1f0d
)

// incrementalLabel matches the lines of backup_label that make a server refuse to start.
var incrementalLabel = regexp.MustCompile(`(?m)^INCREMENTAL FROM .*\n`)

// continueChain prepares the server for an incremental backup.
func (j *backupJob) continueChain(ctx context.Context, parent Backup) (err error) {
	if j.contents.BlockBytes, err = j.conn.showBytes(ctx, "block_size"); err != nil {
		return err
	}
	if err := j.findTruncations(ctx, parent); err != nil {
		return err
	}
	j.contents.CutFilesWhole = true
	return j.uploadManifest(ctx, parent)
}

// uploadManifest tells the server what the parent backup has.
func (j *backupJob) uploadManifest(ctx context.Context, parent Backup) error {
	contents, err := j.store.readContents(ctx, parent)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(contents.Streams, func(s backupStream) bool { return s.Name == manifestStream })
	if i < 0 {
		return fmt.Errorf("backup %s has no manifest; take a full backup", parent.ID)
	}
	ctx, cancel := objstore.WithStallTimeout(ctx, copySilence)
	defer cancel()
	download := func(ctx context.Context, w io.Writer) error {
		return j.store.download(ctx, contents, contents.Streams[i], j.Jobs, w)
	}
	// A server may clear a bit of a visibility map without naming the map in the WAL, as 17.10
	// does.
	needsWhole := func(file relationFile) bool { return file.fork == visibilityFork || j.truncations.affects(file) }
	return piped(ctx, func(ctx context.Context, w io.Writer) error {
		return piped(ctx, download, func(r io.Reader) error { return hideFiles(w, r, needsWhole) })
	}, func(r io.Reader) error {
		_, err := j.conn.CopyFrom(ctx, r, "UPLOAD_MANIFEST")
		return err
	})
}

// patchIn applies an incremental file to the file of the given name, which an earlier backup has
// supplied. The format is a magic number, the count of blocks, the length in blocks up to which the
// old file is valid, the blocks' numbers, padding to a block, and the blocks.
func patchIn(root *os.Root, name string, control controlData, r io.Reader) (err error) {
	blockBytes := control.blockBytes
	var header struct{ Magic, Blocks, Keep uint32 }
	if err := binary.Read(r, binary.NativeEndian, &header); err != nil {
		return err
	}
	if header.Magic != incrementalMagic || int64(header.Blocks) > control.segmentBlocks {
		return errors.New("it is not an incremental file, or comes from a machine with another byte order")
	}
	numbers := make([]uint32, header.Blocks)
	if err := binary.Read(r, binary.NativeEndian, numbers); err != nil {
		return err
	}
	size := int64(binary.Size(header) + 4*len(numbers))
	if len(numbers) > 0 {
		if _, err := io.CopyN(io.Discard, r, (blockBytes-size%blockBytes)%blockBytes); err != nil {
			return err
		}
	}
	f, err := root.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, f.Close()) }()
	// Some servers count the blocks of the relation's later files too.
	if err := f.Truncate(min(int64(header.Keep), control.segmentBlocks) * blockBytes); err != nil {
		return err
	}
	block := make([]byte, blockBytes)
	for _, number := range numbers {
		if int64(number) >= control.segmentBlocks {
			return fmt.Errorf("it has block %d, but a file has only %d", number, control.segmentBlocks)
		}
		if _, err := io.ReadFull(r, block); err != nil {
			return err
		}
		if _, err := f.WriteAt(block, int64(number)*blockBytes); err != nil {
			return err
		}
	}
	return nil
}
