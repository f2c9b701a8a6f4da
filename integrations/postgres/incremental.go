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
	// maxFileBlocks bounds the blocks of one file. PostgreSQL's default is 131,072.
	maxFileBlocks = 1 << 24
)

// incrementalLabel matches the lines of backup_label that make a server refuse to start.
var incrementalLabel = regexp.MustCompile(`(?m)^INCREMENTAL FROM .*\n`)

// parentFor returns the newest backup on which a new one of the given server can build.
func (x *backupIndex) parentFor(server Lineage, flushed LSN) (parent Backup) {
	for _, b := range x.Backups {
		if !b.Damaged && b.leadsTo(server) && b.End <= flushed && b.End > parent.End {
			parent = b
		}
	}
	return parent
}

// ancestors returns the backups that the one with the given parent needs, oldest first.
func (x *backupIndex) ancestors(parent string) (chain []Backup) {
	for _, b := range slices.Backward(x.Backups) { // A parent was complete before its child.
		if b.ID == parent {
			chain = append(chain, b)
			parent = b.Parent
		}
	}
	slices.Reverse(chain)
	return chain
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
	ctx, cancel := context.WithTimeout(ctx, copySilence)
	defer cancel()
	return piped(ctx, func(ctx context.Context, w io.Writer) error {
		return j.store.download(ctx, contents, contents.Streams[i], j.Jobs, w)
	}, func(r io.Reader) error {
		_, err := j.conn.CopyFrom(ctx, r, "UPLOAD_MANIFEST")
		return err
	})
}

// patchIn applies an incremental file to the file of the given name, which an earlier backup has
// supplied. The format is a magic number, the count of blocks, the length in blocks up to which the
// old file is valid, the blocks' numbers, padding to a block, and the blocks.
func patchIn(root *os.Root, name string, blockBytes int64, r io.Reader) (err error) {
	var header struct{ Magic, Blocks, Keep uint32 }
	if err := binary.Read(r, binary.NativeEndian, &header); err != nil {
		return err
	}
	if header.Magic != incrementalMagic || header.Blocks > maxFileBlocks || blockBytes <= 0 {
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
	if err := f.Truncate(int64(header.Keep) * blockBytes); err != nil {
		return err
	}
	block := make([]byte, blockBytes)
	for _, number := range numbers {
		if _, err := io.ReadFull(r, block); err != nil {
			return err
		}
		if _, err := f.WriteAt(block, int64(number)*blockBytes); err != nil {
			return err
		}
	}
	return nil
}
