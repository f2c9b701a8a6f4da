package postgres

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// The log has two kinds of record (FORMAT.md). A chunk contains WAL. A catalog
// describes all chunks before it. Each chunk points to the latest catalog, so two reads are enough
// to learn what the log contains.
//
// The catalog could live in the object store instead. But then a fenced receiver could still change
// it, and a promotion would have to wait for the store.
const (
	kindCatalog = 'C'
	kindSeal    = 'S' // a catalog with a seal
	kindChunk   = 'W'

	formatVersion    = 1
	prefixBytes      = 4
	chunkHeaderBytes = 32
)

func prefix(kind byte) [prefixBytes]byte { return [...]byte{'P', 'G', formatVersion, kind} }

func isKind(record []byte, kind byte) bool {
	return len(record) >= prefixBytes && [prefixBytes]byte(record) == prefix(kind)
}

// chunk is a range of WAL. It may start and end in the middle of a WAL record.
type chunk struct {
	timeline Timeline
	start    LSN
	catalog  btrlog.LSN
	sent     int64 // the server's clock, in microseconds since 2000
	wal      []byte
}

func (c *chunk) end() LSN { return c.start + LSN(len(c.wal)) }

func (c *chunk) putHeader(record []byte) {
	*(*[prefixBytes]byte)(record) = prefix(kindChunk)
	binary.BigEndian.PutUint32(record[4:], uint32(c.timeline))
	binary.BigEndian.PutUint64(record[8:], uint64(c.start))
	binary.BigEndian.PutUint64(record[16:], uint64(c.catalog))
	binary.BigEndian.PutUint64(record[24:], uint64(c.sent))
}

// parseChunk returns a chunk that shares memory with the record.
func parseChunk(record []byte) (chunk, bool) {
	if len(record) < chunkHeaderBytes || !isKind(record, kindChunk) {
		return chunk{}, false
	}
	return chunk{
		timeline: Timeline(binary.BigEndian.Uint32(record[4:])),
		start:    LSN(binary.BigEndian.Uint64(record[8:])),
		catalog:  btrlog.LSN(binary.BigEndian.Uint64(record[16:])),
		sent:     int64(binary.BigEndian.Uint64(record[24:])),
		wal:      record[chunkHeaderBytes:],
	}, true
}

// serverEpoch is the origin of PostgreSQL's timestamps, in microseconds of Unix time.
const serverEpoch = 946_684_800_000_000

func serverTime(microseconds int64) time.Time {
	return time.UnixMicro(serverEpoch + microseconds).UTC()
}

// extent is a span that the log stores without interruption.
type extent struct {
	Span
	Position btrlog.Position `json:"position"` // the number of WAL bytes in the log before Start
}

func (e extent) position(lsn LSN) btrlog.Position { return e.Position + btrlog.Position(lsn-e.Start) }

// history is the history file of a timeline. Each file repeats its parent's, so storing them whole
// would take quadratic space.
type history struct {
	Base   Timeline `json:"base,omitempty"` // the timeline whose file precedes Suffix
	Suffix []byte   `json:"suffix"`
}

type catalog struct {
	Identity  Identity             `json:"identity"`
	Extents   []extent             `json:"extents,omitempty"` // in log order
	Histories map[Timeline]history `json:"histories,omitempty"`
	Sent      int64                `json:"sent,omitempty"` // of the last chunk
	// Refused maps each timeline that a receiver has refused, and that is above all stored ones, to
	// the LSN at which it began.
	Refused map[Timeline]LSN `json:"refused,omitempty"`
	Seal    Seal             `json:"seal,omitzero"`
	// Scope is the Patroni scope of the last server that a receiver has accepted, if it is known.
	Scope string `json:"scope,omitempty"`
	// MovedTo is zero unless the server has left this log.
	MovedTo departure `json:"moved_to,omitzero"`
}

func (c *catalog) encode() ([]byte, error) {
	text, err := json.Marshal(c)
	p := prefix(kindCatalog)
	if c.Seal != (Seal{}) {
		p = prefix(kindSeal)
	}
	return append(p[:], text...), err
}

func parseCatalog(record []byte) (c catalog, ok bool) {
	if !isKind(record, kindCatalog) && !isKind(record, kindSeal) ||
		json.Unmarshal(record[prefixBytes:], &c) != nil || !c.Identity.valid() {
		return catalog{}, false
	}
	for timeline, h := range c.Histories {
		if h.Base >= timeline {
			return catalog{}, false
		}
	}
	return c, true
}

// last returns the extent that new chunks extend. It is zero if the log has no WAL.
func (c *catalog) last() extent {
	if len(c.Extents) == 0 {
		return extent{}
	}
	return c.Extents[len(c.Extents)-1]
}

// endPosition returns the number of WAL bytes ever appended to the log.
func (c *catalog) endPosition() btrlog.Position { return c.last().position(c.last().End) }

func (c *catalog) extend(by *chunk) { c.Extents[len(c.Extents)-1].End, c.Sent = by.end(), by.sent }

func (c *catalog) history(timeline Timeline) ([]byte, bool) {
	h, ok := c.Histories[timeline]
	if !ok {
		return nil, false
	}
	base, _ := c.history(h.Base)
	return append(base, h.Suffix...), true
}

func (c *catalog) addHistory(timeline, parent Timeline, file []byte) {
	h := history{Suffix: file}
	if base, ok := c.history(parent); ok && bytes.HasPrefix(file, base) {
		h = history{parent, file[len(base):]}
	}
	if c.Histories == nil {
		c.Histories = map[Timeline]history{}
	}
	c.Histories[timeline] = h
}

func (c *catalog) lineage(timeline Timeline) (Lineage, error) {
	file, ok := c.history(timeline)
	if !ok && timeline != 1 {
		return nil, fmt.Errorf("%w: the log has no timeline %d", ErrNoFile, timeline)
	}
	return parseLineage(timeline, file)
}

// along returns the stored parts of a lineage in LSN order. It includes empty extents, because they
// mark the end of a gap.
func (c *catalog) along(lineage Lineage) []extent {
	var parts []extent
	for _, e := range c.Extents {
		if span, ok := lineage.Find(e.Timeline); ok && e.Start <= span.End {
			e.End = min(e.End, span.End)
			parts = append(parts, e)
		}
	}
	slices.SortStableFunc(parts, func(a, b extent) int { return cmp.Compare(a.Start, b.Start) })
	return parts
}

// logEnd is the state of the log after its last record.
type logEnd struct {
	catalog
	catalogAt btrlog.LSN
	// cut, if not nil, says why later records cannot be understood. The state is then that before
	// them, which is good only for restoring an earlier point.
	cut error
}

// readEnd reads the state of a log whose last committed record is tail.
func readEnd(ctx context.Context, reader *btrlog.Reader, info btrlog.LogInfo, tail btrlog.LSN) (logEnd, error) {
	tail = own.Surviving(info, tail)
	if tail == 0 {
		return logEnd{}, nil
	}
	record, err := reader.Read(ctx, tail, nil)
	if err != nil {
		return logEnd{}, err
	}
	at := tail
	recent, isChunk := parseChunk(record)
	if isChunk {
		at = recent.catalog
		covers := func(lost btrlog.LostRange) bool { return lost.From <= at && at <= lost.To }
		if at < tail && slices.ContainsFunc(info.Lost, covers) {
			return bridgeLostCatalog(ctx, reader, info, tail)
		}
		if record, err = reader.Read(ctx, at, nil); err != nil {
			return logEnd{}, err
		}
	}
	c, ok := parseCatalog(record)
	if !ok || isChunk && (len(c.Extents) == 0 || c.last().Timeline != recent.timeline) {
		return logEnd{}, fmt.Errorf("%w: record %d of log %q comes from another program or a newer release; "+
			"if it was appended by mistake, give it up with 'btrlog log discard --from %[2]d %[3]s'",
			ErrWrongLog, at, info.Name)
	}
	if isChunk {
		c.extend(&recent)
	}
	return logEnd{catalog: c, catalogAt: at}, nil
}

// bridgeLostCatalog is readEnd for a last chunk whose catalog was declared lost. Most catalogs only
// repeat the previous one. The exception is a catalog that began an extent. Such a catalog changed
// the timeline or the distance between LSNs and positions, and the chunk shows that change.
func bridgeLostCatalog(ctx context.Context, r *btrlog.Reader, info btrlog.LogInfo, tail btrlog.LSN) (logEnd, error) {
	position, recent, err := (&Snapshot{reader: r, info: info}).record(ctx, tail)
	if err != nil {
		return logEnd{}, err
	}
	end, err := readEnd(ctx, r, info, recent.catalog) // This ends before the lost range.
	if err != nil && !errors.Is(err, btrlog.ErrTrimmed) {
		return logEnd{}, err
	}
	if last := end.last(); last.Timeline == 0 || last.Timeline != recent.timeline ||
		last.End > recent.start || last.position(recent.end()) != position {
		end.cut = fmt.Errorf("%w: log %q has lost its latest catalog (record %d), and no earlier one "+
			"describes the WAL at %v on timeline %d; protect the server with a new log and a new base backup",
			btrlog.ErrDataLoss, info.Name, recent.catalog, recent.start, recent.timeline)
		if last.Timeline == 0 {
			return logEnd{}, end.cut
		}
		if recent.timeline > last.Timeline { // A restored server must not take that number again.
			end.Refused = map[Timeline]LSN{recent.timeline: recent.start}
		}
		return end, nil
	}
	end.extend(&recent)
	return end, nil
}

// logInfo returns the metadata of a log that can store WAL.
func logInfo(ctx context.Context, client *btrlog.Client, name string) (btrlog.LogInfo, error) {
	info, err := client.Info(ctx, name)
	switch {
	case err != nil:
	case info.Mark.Kind != "" && info.Mark.Kind != Kind:
		err = fmt.Errorf("%w: log %q: %w, of kind %v; choose another --log",
			ErrWrongLog, name, btrlog.ErrWrongKind, info.Mark)
	case !info.Options.Positions || info.Options.Durability == btrlog.Memory:
		err = fmt.Errorf("%w: log %q needs positions and disk durability; create a log with 'btrlog pg init'",
			ErrWrongLog, name)
	}
	return info, err
}
