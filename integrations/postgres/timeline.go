package postgres

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// LSN is a byte offset in PostgreSQL's WAL.
type LSN uint64

// endless is the end of a timeline that has no successor.
const endless LSN = math.MaxUint64

// ParseLSN parses PostgreSQL's notation, for example 16/B374D848.
func ParseLSN(s string) (LSN, error) {
	first, second, _ := strings.Cut(s, "/")
	high, errHigh := strconv.ParseUint(first, 16, 32)
	low, errLow := strconv.ParseUint(second, 16, 32)
	if errHigh != nil || errLow != nil {
		return 0, fmt.Errorf("%q is not an LSN such as 16/B374D848", s)
	}
	return LSN(high<<32 | low), nil
}

// String returns PostgreSQL's notation.
func (l LSN) String() string { return fmt.Sprintf("%X/%X", uint32(l>>32), uint32(l)) }

// MarshalText returns PostgreSQL's notation.
func (l LSN) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText parses PostgreSQL's notation.
func (l *LSN) UnmarshalText(text []byte) (err error) {
	*l, err = ParseLSN(string(text))
	return err
}

// Timeline identifies a branch of the WAL. Each promotion or restore starts a new one.
type Timeline uint32

// Span is the WAL of one timeline from Start up to, but not including, End.
type Span struct {
	Timeline Timeline `json:"timeline"`
	Start    LSN      `json:"start"`
	End      LSN      `json:"end"`
}

// String describes the span for use in a sentence.
func (s Span) String() string {
	return fmt.Sprintf("%v to %v on timeline %d", s.Start, s.End, s.Timeline)
}

// Lineage is a timeline with its ancestors, oldest first. The spans cover every LSN exactly once.
type Lineage []Span

// parseLineage parses the history file of a timeline. The file of timeline 1 is empty.
func parseLineage(timeline Timeline, history []byte) (Lineage, error) {
	var lineage Lineage
	var previous Span
	for line := range strings.Lines(string(history)) {
		fields := strings.Fields(line)
		if len(fields) == 0 || fields[0][0] == '#' {
			continue
		}
		number, errNumber := strconv.ParseUint(fields[0], 10, 32)
		end, errEnd := ParseLSN(append(fields, "")[1])
		parent := Timeline(number)
		if errNumber != nil || errEnd != nil || parent <= previous.Timeline || parent >= timeline {
			return nil, fmt.Errorf("the history of timeline %d has the invalid line %q", timeline, line)
		}
		previous = Span{parent, previous.End, end}
		lineage = append(lineage, previous)
		// A recovery can stop before it reaches its target timeline. The history then still lists
		// the later switches, which never took effect.
		for i := len(lineage) - 1; i >= 0 && lineage[i].End >= end; i-- {
			lineage[i].Start, lineage[i].End = min(lineage[i].Start, end), end
		}
	}
	return append(lineage, Span{timeline, previous.End, endless}), nil
}

// At returns the span that contains lsn.
func (l Lineage) At(lsn LSN) Span {
	for _, span := range l {
		if lsn < span.End {
			return span
		}
	}
	return l[len(l)-1]
}

// fileTimeline returns the latest timeline within the segment that contains lsn. Only that timeline
// is sure to have a file for the segment, because a promotion renames the parent timeline's file.
func (l Lineage) fileTimeline(id Identity, lsn LSN) Timeline {
	return l.At(id.SegmentStart(lsn) + LSN(id.SegmentBytes) - 1).Timeline
}

// Find returns the span of a timeline, if the timeline is part of the lineage.
func (l Lineage) Find(timeline Timeline) (Span, bool) {
	for _, span := range l {
		if span.Timeline == timeline {
			return span, true
		}
	}
	return Span{}, false
}

// fork returns the first LSN at which two lineages are on different timelines.
func (l Lineage) fork(other Lineage) LSN {
	var lsn LSN
	for lsn != endless && l.At(lsn).Timeline == other.At(lsn).Timeline {
		lsn = min(l.At(lsn).End, other.At(lsn).End)
	}
	return lsn
}

// Identity describes a database cluster. A log stores the WAL of exactly one identity.
type Identity struct {
	SystemID     uint64 `json:"system_id,string"`
	Major        int    `json:"major"` // PostgreSQL's major version
	SegmentBytes int64  `json:"segment_bytes"`
	PageBytes    int64  `json:"page_bytes"`
}

// String describes the identity for use in a sentence.
func (id Identity) String() string {
	return fmt.Sprintf("system %d (PostgreSQL %d, %d MiB segments)", id.SystemID, id.Major, id.SegmentBytes>>20)
}

func (id Identity) valid() bool {
	powerOfTwo := func(n, low, high int64) bool { return n >= low && n <= high && n&(n-1) == 0 }
	return powerOfTwo(id.SegmentBytes, 1<<20, 1<<30) && powerOfTwo(id.PageBytes, 1<<10, 1<<16)
}

// Admits returns ErrWrongServer unless a log with this identity may store the server's WAL. The
// zero Identity admits every server.
func (id Identity) Admits(server Identity) error {
	if id == server || id == (Identity{}) {
		return nil
	}
	return fmt.Errorf("%w: the log belongs to %v, but the server is %v; "+
		"check the connection string, or use a new log after initdb or pg_upgrade", ErrWrongServer, id, server)
}

// SegmentStart returns the first LSN of the WAL segment that contains lsn.
func (id Identity) SegmentStart(lsn LSN) LSN { return lsn &^ LSN(id.SegmentBytes-1) }

// SegmentName returns the file name of the WAL segment that contains lsn.
func (id Identity) SegmentName(timeline Timeline, lsn LSN) string {
	return fmt.Sprintf("%08X%08X%08X", timeline, uint32(lsn>>32), uint32(lsn)/uint32(id.SegmentBytes))
}
