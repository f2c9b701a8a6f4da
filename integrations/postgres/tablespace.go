package postgres

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The record of CREATE TABLESPACE names a directory. PostgreSQL replays it there even if the
// directory is in use, and no setting redirects it. A recovery on the primary's host would then
// write into the primary's own files. So no segment with such a record reaches a recovering server.

// newTablespace is a CREATE TABLESPACE in the WAL.
type newTablespace struct {
	at       LSN
	location string
}

// check returns an error if the location holds the files of a server of this major version, unless
// that server is the one in the data directory dir.
func (n newTablespace) check(major, dir string) error {
	if !slices.ContainsFunc(namesIn(n.location), func(name string) bool {
		return strings.HasPrefix(name, "PG_"+major+"_")
	}) {
		return nil
	}
	location, err := os.Stat(n.location)
	if err != nil {
		return err
	}
	for _, link := range namesIn(filepath.Join(dir, "pg_tblspc")) {
		if own, err := os.Stat(filepath.Join(dir, "pg_tblspc", link)); err == nil && os.SameFile(own, location) {
			return nil
		}
	}
	// The server turns this file into links only after it has fetched its first segment.
	planned, _ := os.ReadFile(filepath.Join(dir, "tablespace_map"))
	if bytes.Contains(planned, []byte(" "+n.location+"\n")) {
		return nil
	}
	return fmt.Errorf("the WAL at %v creates a tablespace in %s, and replaying it would overwrite the files of "+
		"another server there; recover on another host or in a container, use a backup that is newer than "+
		"the tablespace, or end the recovery at %[1]v", n.at, n.location)
}

// checkSegment checks the tablespaces that a segment creates, if a recovery is going to replay it.
// The segment is in file, and will be moved to path.
func checkSegment(name, file, path string) error {
	wal := filepath.Dir(path)
	dir := filepath.Join(wal, "..")
	major, err := os.ReadFile(filepath.Join(dir, "PG_VERSION"))
	if err != nil || !isRecovering(dir) {
		return nil
	}
	created, err := tablespacesIn(name, file, wal)
	for _, n := range created {
		if err == nil && n.at >= replayStart(dir) {
			err = n.check(strings.TrimSpace(string(major)), dir)
		}
	}
	return err
}

func isRecovering(dir string) bool {
	return pathExists(filepath.Join(dir, "recovery.signal")) || pathExists(filepath.Join(dir, "standby.signal"))
}

// replayStart returns the first LSN that a server would replay, or zero if that is unknown.
func replayStart(dir string) LSN {
	if label, err := os.ReadFile(filepath.Join(dir, "backup_label")); err == nil {
		text, _, _ := strings.Cut(strings.TrimPrefix(string(label), "START WAL LOCATION: "), " ")
		start, _ := ParseLSN(text)
		return start
	}
	const redoOffset = 40 // of checkPointCopy.redo in pg_control.h
	if control, _ := os.ReadFile(filepath.Join(dir, controlFile)); len(control) >= redoOffset+8 {
		return LSN(binary.NativeEndian.Uint64(control[redoOffset:]))
	}
	return 0
}

// tablespacesIn returns the tablespaces whose records end in a segment. Such a record may begin in
// the previous segment, which the server keeps in the directory wal.
func tablespacesIn(name, file, wal string) (created []newTablespace, err error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	var header [longPageHeaderBytes]byte
	if _, err := f.ReadAt(header[:], 0); err != nil {
		return nil, err
	}
	order := binary.NativeEndian
	id := Identity{SegmentBytes: int64(order.Uint32(header[32:])), PageBytes: int64(order.Uint32(header[36:]))}
	if !id.valid() {
		return nil, nil // The server rejects this file.
	}
	span, _ := id.segmentSpan(name)
	edge := 2 * id.PageBytes // more than any such record
	before := id.SegmentName(0, span.Start-1)[8:]
	for _, other := range namesIn(wal) {
		if len(other) != len(name) || other[8:] != before { // It may be on an ancestor's timeline.
			continue
		}
		previous, err := os.Open(filepath.Join(wal, other))
		if err != nil {
			continue // The server has just removed it, so it replays nothing of it.
		}
		created = append(created, findTablespaces(id, span.Start-LSN(edge), io.MultiReader(
			io.NewSectionReader(previous, id.SegmentBytes-edge, edge), io.NewSectionReader(f, 0, edge)))...)
		_ = previous.Close()
	}
	return append(created, findTablespaces(id, span.Start, f)...), nil
}

// findTablespaces reads WAL from the start of a page up to its first invalid record, where a
// recovery ends too.
func findTablespaces(id Identity, start LSN, wal io.Reader) (created []newTablespace) {
	r := recordReader{id: id, wal: bufio.NewReaderSize(wal, 256<<10), at: start}
	for err := r.skipContinuation(); err == nil; {
		var record walRecord
		if record, err = r.next(); err == nil && record.tablespace != "" {
			created = append(created, newTablespace{record.start, record.tablespace})
		}
	}
	return created
}
