package postgres

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgdata"
)

// WALOptions selects the WAL that GetWAL serves. The zero value suits a recovery to the end of the
// latest timeline.
type WALOptions struct {
	// SystemID, if not zero, must match the log's.
	SystemID uint64
	// NoTail withholds a timeline's incomplete last segment. It suits a standby, which streams that
	// segment from its primary. A segment with several timeline switches is served all the same.
	NoTail bool
	// PastFork serves all WAL of the latest timeline's ancestors. Without it, each ancestor ends
	// where the next timeline forks off, so that a standby cannot replay abandoned WAL.
	PastFork bool
	// Until, if not zero, ends the WAL at this LSN. PostgreSQL reads ahead, so without this limit
	// it would fail at a gap that lies after its recovery target.
	Until LSN
	// SkipRefused makes the recovered server choose a timeline above those that a receiver has
	// refused. It needs a number in recovery_target_timeline: a server that looks for the latest
	// timeline would pick a refused one, whose WAL is not in the log.
	SkipRefused bool
	// Replaces, if not zero, is the timeline whose primary the server is to replace. It must be the
	// number in recovery_target_timeline. GetWAL then fails at the end of the recovery if that
	// primary is alive, or if the server lacks the end of the log. Otherwise it seals the timeline.
	// Replaces implies SkipRefused.
	Replaces Timeline
}

const (
	controlFile = "global/pg_control"
	// writeBufferBytes combines the writes of small chunks. Large ones pass without a copy.
	writeBufferBytes = 32 << 10
	// placeholderHistory stands for a timeline number that the log has skipped. PostgreSQL stops
	// looking for the latest timeline at the first missing file. Without the placeholder, it would
	// lose the later timelines' commits, and then choose a number that is already taken.
	placeholderHistory = "# btrlog did not receive this timeline\n"
)

var (
	segmentNamePattern = regexp.MustCompile(`^[0-9A-F]{24}$`)
	historyNamePattern = regexp.MustCompile(`^[0-9A-F]{8}\.history$`)
)

// nameField returns one of the numbers in a name that matches either pattern.
func nameField(name string, index int) uint64 {
	n, _ := strconv.ParseUint(name[8*index:8*index+8], 16, 32)
	return n
}

// segmentSpan is the inverse of SegmentName.
func (id Identity) segmentSpan(name string) (Span, bool) {
	if !segmentNamePattern.MatchString(name) {
		return Span{}, false
	}
	start := LSN(nameField(name, 1)<<32 + nameField(name, 2)*uint64(id.SegmentBytes))
	span := Span{Timeline(nameField(name, 0)), start, start + LSN(id.SegmentBytes)}
	return span, id.SegmentName(span.Timeline, start) == name
}

// WALOptionsFor returns the options that suit a data directory. If dir is not a data directory, the
// options are zero.
func WALOptionsFor(dir string) (WALOptions, error) {
	o := WALOptions{NoTail: pathExists(filepath.Join(dir, "standby.signal"))}
	// Such a server chooses its timeline once. If that is an old one, a fork is not its end.
	o.PastFork = !o.NoTail && isRecovering(dir)
	f, err := os.Open(filepath.Join(dir, controlFile))
	if errors.Is(err, fs.ErrNotExist) {
		return o, nil
	}
	if err == nil {
		defer f.Close()
		err = binary.Read(f, binary.NativeEndian, &o.SystemID)
	}
	if err != nil {
		return o, fmt.Errorf("read the system identifier from %s: %w", controlFile, err)
	}
	return o, nil
}

func pathExists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// GetWAL writes a WAL segment or a history file to path. The file appears whole or not at all. An
// incomplete last segment is padded with zeros.
//
// PostgreSQL moves the file over its own copy, which lies beside path. If that copy of a segment
// continues the log's WAL, the file therefore includes the continuation. If that copy of a history
// file contradicts the log's, GetWAL returns ErrDiverged. It also refuses a segment whose replay
// would write into another server's tablespace.
//
// ErrNoFile means that recovery may end here. ErrGap means that the WAL once existed but is not in
// the log.
func (s *Snapshot) GetWAL(ctx context.Context, name, path string, o WALOptions) error {
	id := s.Identity()
	switch {
	case s.end.endPosition() == 0:
		return fmt.Errorf("%w: log %q is empty; check the log's name", ErrGap, s.info.Name)
	case o.SystemID != 0 && o.SystemID != id.SystemID:
		return fmt.Errorf("%w: log %q belongs to %v, but the data directory belongs to system %d; "+
			"check the log's name", ErrWrongServer, s.info.Name, id, o.SystemID)
	case historyNamePattern.MatchString(name):
		if err := pgdata.DropReservations(filepath.Dir(filepath.Dir(path))); err != nil {
			return err
		}
		// The server takes the first number for which it gets no file.
		if next := Timeline(nameField(name, 0)); o.Replaces != 0 && next >= s.NextTimeline() {
			if err := s.replacePrimary(ctx, o.Replaces, next, filepath.Dir(path)); err != nil {
				return err
			}
		}
		return s.getHistory(name, path, o)
	case !segmentNamePattern.MatchString(name):
		return fmt.Errorf("%w: %q is neither a segment nor a history file", ErrNoFile, name)
	}
	span, err := s.servedFrom(name, o)
	whole := span.Start + LSN(id.SegmentBytes)
	if end := s.end.last().End; s.end.cut != nil && whole > end && (o.Until == 0 || o.Until > end) {
		return fmt.Errorf("%w after %v: %w", ErrGap, end, s.end.cut)
	}
	if err != nil {
		return err
	}
	if span.End = min(span.End, whole); span.End < whole && o.NoTail && !s.hasTwoSwitches(span) {
		return fmt.Errorf("%w: %s is incomplete, and a standby gets it only with --tail", ErrNoFile, name)
	}
	return writeWhole(path, func(f *os.File) error {
		w := bufio.NewWriterSize(f, writeBufferBytes)
		if err := s.ReadWAL(ctx, span, w); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		err := w.Flush()
		if err == nil && span.End < whole {
			err = continueFrom(f, int64(span.End-span.Start), filepath.Join(filepath.Dir(path), name))
		}
		if err := cmp.Or(err, f.Truncate(id.SegmentBytes)); err != nil {
			return err
		}
		return checkSegment(name, f.Name(), path)
	})
}

// hasTwoSwitches reports whether a segment of the latest timeline holds the WAL of three timelines
// or more. A standby cannot stream that: for an old timeline, a primary looks only in the files of
// that timeline and the next, and may have neither.
func (s *Snapshot) hasTwoSwitches(segment Span) bool {
	lineage, _ := s.Lineage(segment.Timeline) // servedFrom has checked it.
	return segment.Timeline == s.end.last().Timeline && len(lineage) > 2 &&
		lineage[len(lineage)-2].Start > segment.Start
}

// continueFrom appends the rest of the server's own copy of a segment to the first bytes in f, if
// the copy begins with the same bytes. A standby or a crashed primary may be ahead of the log. With
// zeros in place of that WAL, it would lose commits, and could not reach a consistent state again.
func continueFrom(f *os.File, size int64, own string) error {
	theirs, err := os.Open(own)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = theirs.Close() }()
	a, b := sha256.New(), sha256.New()
	_, errOurs := io.Copy(a, io.NewSectionReader(f, 0, size))
	_, errTheirs := io.Copy(b, io.LimitReader(theirs, size))
	if err := cmp.Or(errOurs, errTheirs); err != nil || !bytes.Equal(a.Sum(nil), b.Sum(nil)) {
		return err
	}
	_, err = io.Copy(f, theirs)
	return err
}

// servedFrom returns the span from the start of a segment to the last byte served on its timeline.
func (s *Snapshot) servedFrom(name string, o WALOptions) (Span, error) {
	span, ok := s.Identity().segmentSpan(name)
	if !ok {
		return span, fmt.Errorf("%w: %s cannot be a segment of %v", ErrWrongServer, name, s.Identity())
	}
	lineage, err := s.Lineage(span.Timeline)
	if err != nil {
		return span, err
	}
	if start := lineage[len(lineage)-1].Start; span.End <= start {
		return span, fmt.Errorf("%w: %s: timeline %d starts at %v", ErrNoFile, name, span.Timeline, start)
	}
	latest, err := s.Lineage(s.end.last().Timeline)
	if err != nil {
		return span, err
	}
	span.End = min(s.end.written(lineage), cmp.Or(o.Until, endless))
	var hint string
	if ancestor, ok := latest.Find(span.Timeline); ok && !o.PastFork && ancestor.End < span.End {
		span.End, hint = ancestor.End, "; --past-fork serves the abandoned WAL after that"
	}
	if span.Start >= span.End {
		return span, fmt.Errorf("%w: %s: timeline %d ends at %v%s", ErrNoFile, name, span.Timeline, span.End, hint)
	}
	return span, nil
}

func (s *Snapshot) getHistory(name, path string, o WALOptions) error {
	timeline, highest := Timeline(nameField(name, 0)), slices.Max(s.Timelines())
	if o.SkipRefused || o.Replaces != 0 {
		highest = s.NextTimeline() - 1
	}
	if timeline <= 1 || timeline > highest {
		return fmt.Errorf("%w: %s", ErrNoFile, name)
	}
	// The server keeps the files that it restores, so nothing may overwrite its real history file.
	own, err := os.ReadFile(filepath.Join(filepath.Dir(path), name))
	if errors.Is(err, fs.ErrNotExist) {
		own = []byte(placeholderHistory)
	} else if err != nil {
		return err
	}
	content, ok := s.History(timeline)
	ours, _ := s.Lineage(timeline)
	if theirs, _ := parseLineage(timeline, own); !ok {
		content = own
	} else if len(theirs) > 1 && ours.fork(theirs) != endless {
		return fmt.Errorf("%w: its own %s describes another promotion than the log's; "+
			"keep this directory if you need its commits, and restore into a new one", ErrDiverged, name)
	}
	return writeWhole(path, func(f *os.File) error {
		_, err := f.Write(content)
		return err
	})
}

// writeWhole fills a temporary file and then renames it, because a short WAL file is fatal to
// recovery. It does not sync: PostgreSQL does that if it keeps the file. Each call removes the
// temporary files of earlier calls for the same path, which may have been killed.
func writeWhole(path string, fill func(*os.File) error) error {
	dir, stem := filepath.Dir(path), "."+filepath.Base(path)+".btrlog-"
	for _, name := range namesIn(dir) {
		if strings.HasPrefix(name, stem) {
			_ = os.Remove(filepath.Join(dir, name)) // It only wastes space.
		}
	}
	f, err := createNew(filepath.Join(dir, stem+rand.Text()))
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := cmp.Or(fill(f), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

func createNew(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
}

// namesIn returns the sorted names in a directory, or nothing if it is unreadable.
func namesIn(dir string) (names []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// piped runs produce concurrently with consume, which may stop early. An error of produce reaches
// consume through the reader.
func piped(ctx context.Context, produce func(context.Context, io.Writer) error, consume func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	r, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.CloseWithError(produce(ctx, w))
	}()
	err := consume(r)
	cancel()
	r.CloseWithError(context.Canceled)
	<-done
	return err
}
