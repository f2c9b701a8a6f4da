package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
)

// chain is an incremental backup with its ancestors, while a restore lays them over each other.
type chain struct {
	identity Identity
	// control and label are those of the latest layer.
	control controlData
	label   []byte
	// unsummed means that a layer has no page checksums.
	unsummed bool
	// emptiedMaps means that repair has emptied a visibility map.
	emptiedMaps bool
}

// The lines of backup_label that link a backup to its parent.
var (
	labelStart  = regexp.MustCompile(`(?ms)^START WAL LOCATION: (\S+).*^START TIMELINE: (\d+)$`)
	labelParent = regexp.MustCompile(`(?ms)^INCREMENTAL FROM LSN: (\S+).*^INCREMENTAL FROM TLI: (\d+)$`)
)

const labelFile = "backup_label"

// readChain returns the contents of a backup's ancestors, oldest first, and then the given ones.
func (b backupStore) readChain(ctx context.Context, last *backupContents) ([]*backupContents, error) {
	var layers []*backupContents
	for _, ancestor := range last.Ancestors {
		contents, err := b.readContents(ctx, ancestor)
		if err != nil {
			return nil, fmt.Errorf("its ancestor %s: %w", ancestor.ID, err)
		}
		layers = append(layers, contents)
	}
	layers = append(layers, last)

	var parent string
	for _, layer := range layers {
		if layer.Backup.Parent != parent {
			return nil, fmt.Errorf("%w: backup %s builds on %q, which is not among its ancestors",
				errBrokenChain, layer.Backup.ID, layer.Backup.Parent)
		}
		parent = layer.Backup.ID
	}
	return layers, nil
}

var errBrokenChain = errors.New("the chain of backups is broken")

// admit checks a layer that was just unpacked into the data directory against the one before it.
func (c *chain) admit(data *os.Root) error {
	file, errControl := data.ReadFile(pendingControlFile)
	label, errLabel := data.ReadFile(labelFile)
	if err := cmp.Or(errControl, errLabel); err != nil {
		return err
	}
	control, err := parseControl(file, c.identity)
	if err != nil {
		return err
	}

	if control.systemID != c.identity.SystemID {
		return fmt.Errorf("%w: it is from the database cluster %d, and the log from %d",
			errBrokenChain, control.systemID, c.identity.SystemID)
	}
	if want, got := labelPoint(labelParent, label), labelPoint(labelStart, c.label); want != got {
		return fmt.Errorf("%w: it continues from %s, but the backup before it starts at %s", errBrokenChain, want, got)
	}

	c.control = control
	c.label = label
	c.unsummed = c.unsummed || !control.checksums
	return nil
}

func labelPoint(lines *regexp.Regexp, label []byte) string {
	if m := lines.FindSubmatch(label); m != nil {
		return fmt.Sprintf("%s on timeline %s", m[1], m[2])
	}
	return "nothing"
}

// needsChecksums means that pg_checksums has enabled them within the chain. It writes no WAL, so no
// backup has copied the pages that it changed.
func (c *chain) needsChecksums() bool { return c.control.checksums && c.unsummed }

// repair mends the files of a stream in the ways that the backups of release 0.4.0 and earlier ones
// need. They have visibility maps in incremental form, which may keep the parent's bits.
func (c *chain) repair(ctx context.Context, t *tree) error {
	for name := range t.names {
		file, isRelation := parseRelationFile(t.stream, name)
		staleMap := file.fork == visibilityFork && t.patched[name]
		if !isRelation || !staleMap && !c.needsChecksums() {
			continue
		}
		f, err := t.root.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		if err := cmp.Or(c.rewrite(f, file, staleMap), f.Close(), ctx.Err()); err != nil {
			return err
		}
		c.emptiedMaps = c.emptiedMaps || staleMap
	}
	return nil
}

// rewrite gives each page of a file its checksum, and empties a stale map. A cleared bit is always
// safe. The pages themselves stay, because recovery may refuse a record for a missing page.
func (c *chain) rewrite(f *os.File, file relationFile, staleMap bool) error {
	page := make(dataPage, c.control.blockBytes)
	var used int64
	for n := int64(0); ; n++ {
		offset := n * c.control.blockBytes
		if _, err := f.ReadAt(page, offset); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		if page.isNew() {
			continue
		}

		if staleMap {
			page.clearContent()
		}
		page.setChecksum(uint32(file.segment*c.control.segmentBlocks + n))
		if _, err := f.WriteAt(page, offset); err != nil {
			return err
		}
		used = offset + c.control.blockBytes
	}

	// After a truncation, some servers give the map the length of its table.
	if staleMap && file.segment == 0 && used < c.control.segmentBlocks*c.control.blockBytes {
		return f.Truncate(used)
	}
	return nil
}
