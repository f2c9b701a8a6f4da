package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// maxInspectBytes limits how much of the log a receiver reads to judge a server.
const maxInspectBytes = 64 << 20

// resumption decides whether a server continues the log, and from where. The checks are:
//
//  1. The server has the log's identity.
//  2. Its timeline is not an outdated one, and its history agrees with the log's.
//  3. No seal excludes its timeline, and that timeline abandons no commit that is in the log.
//  4. It is not bound to another log.
//  5. It has written at least as far as the log, and the last bytes are equal.
//  6. It still has the next byte.
type resumption struct {
	*Receiver
	log     *appender
	conn    *conn
	server  serverState
	lineage Lineage       // of the server
	overlap chunk         // the log's WAL before the starting point, if there is any
	binding *bindingCheck // nil until plan has made it
	moving  bool          // the operator replaces its binding
}

// plan returns the catalog whose last extent the stream must extend. It does not change the log.
func (r *resumption) plan(ctx context.Context) (catalog, error) {
	if err := r.log.Identity().Admits(r.server.Identity); err != nil {
		return catalog{}, err
	}
	if err := r.checkTimeline(ctx); err != nil {
		return catalog{}, err
	}
	if !r.moving {
		r.binding = r.newBindingCheck(ctx)
		if err := r.binding.look(ctx); err != nil {
			return catalog{}, err
		}
	}
	from, err := r.startingPoint(ctx)
	if err != nil {
		return catalog{}, err
	}
	next := r.log.end.catalog
	next.Identity = r.server.Identity
	if r.binding != nil && !r.binding.blind { // The server has returned, if it had left.
		next.MovedTo = departure{}
	} else if err := r.log.checkNotLeft(); err != nil && !r.moving {
		return catalog{}, err
	}
	if last := next.last(); last.Timeline == from.Timeline && last.End == from.Start {
		return next, nil
	}
	// The history and the extent commit in one record. If the history came first, recovery could
	// choose a timeline that the log cannot reach. If the history came later, recovery would miss
	// commits.
	next.Extents = append(slices.Clone(next.Extents), extent{from, next.endPosition()})
	next.Histories = maps.Clone(next.Histories)
	if from.Timeline == r.server.timeline {
		next.Seal = Seal{}
	}
	if start, ok := next.Refused[from.Timeline]; ok {
		if span, _ := r.lineage.Find(from.Timeline); span.Start != start {
			r.warn("a refused server has the same timeline number, so pg_rewind cannot repair that server; "+
				"replace it with a new copy of this one", "timeline", from.Timeline)
		}
	}
	next.Refused = maps.Clone(next.Refused)
	maps.DeleteFunc(next.Refused, func(t Timeline, _ LSN) bool { return t <= from.Timeline })
	err = r.addHistories(ctx, &next, from.Timeline)
	return next, err
}

// refusal returns the catalog that remembers the refused server's timeline. If a restore took the
// same number, the two servers would look alike to pg_rewind and to a standby, and the refused one
// could rejoin with different data.
func (r *resumption) refusal(ctx context.Context) catalog {
	next := r.log.end.catalog
	next.MovedTo = r.departure(ctx)
	if len(r.lineage) > 1 && len(next.Extents) > 0 && r.server.timeline > slices.Max(r.log.Timelines()) {
		next.Refused = map[Timeline]LSN{}
		maps.Copy(next.Refused, r.log.end.Refused)
		next.Refused[r.server.timeline] = r.lineage[len(r.lineage)-1].Start
	}
	return next
}

// checkTimeline returns ErrDiverged if a receiver without --accept-timeline would refuse a
// primary's timeline. It changes nothing.
func (s *Snapshot) checkTimeline(ctx context.Context, c *conn, server serverState) error {
	r := resumption{Receiver: &Receiver{}, log: &appender{Snapshot: *s}, conn: c, server: server}
	return r.checkTimeline(ctx)
}

func (r *resumption) checkTimeline(ctx context.Context) error {
	if err := r.checkHistory(ctx); err != nil {
		return err
	}
	if err := r.checkSeal(); err != nil {
		return err
	}
	if err := r.checkFork(ctx); err != nil {
		return err
	}
	return r.checkCopy(ctx)
}

func (r *resumption) checkHistory(ctx context.Context) error {
	file, err := r.conn.history(ctx, r.server.timeline)
	if err != nil {
		return err
	}
	if r.lineage, err = parseLineage(r.server.timeline, file); err != nil {
		return err
	}
	for _, timeline := range slices.Backward(r.log.Timelines()) {
		if timeline > r.server.timeline {
			return fmt.Errorf("%w: it is on timeline %d, but the log has reached timeline %d; "+
				"if this is a former primary, stop it, save a copy of its directory, and run pg_rewind",
				ErrDiverged, r.server.timeline, timeline)
		}
		span, shared := r.lineage.Find(timeline)
		if !shared {
			continue
		}
		ours, err := r.log.Lineage(timeline)
		if err != nil {
			return err
		}
		if fork := ours.fork(r.lineage); fork < span.End {
			return fmt.Errorf("%w: two promotions chose timeline %d, and they differ from %v; "+
				"stop this server, or give it a new log", ErrDiverged, timeline, fork)
		}
		break // This timeline's history includes those of the older ones.
	}
	return nil
}

// checkFork examines the WAL that is in the log but not on the server's timeline. After a correct
// failover, that WAL contains no commit.
func (r *resumption) checkFork(ctx context.Context) error {
	last := r.log.end.last()
	if last.Timeline == 0 {
		return nil
	}
	ours, err := r.log.Lineage(last.Timeline)
	if err != nil {
		return err
	}
	abandoned := Span{last.Timeline, ours.fork(r.lineage), last.End}
	if abandoned.Start >= abandoned.End {
		return nil
	}
	if r.config.AcceptAnyTimeline || r.config.AcceptTimeline == r.server.timeline {
		r.warn("accepting a timeline that abandons WAL", "timeline", r.server.timeline, "abandoned", abandoned)
		return nil
	}
	content := "may contain commits"
	if abandoned.End-abandoned.Start <= maxInspectBytes {
		var wal bytes.Buffer
		err := r.log.ReadWAL(ctx, abandoned, &wal)
		if err != nil && !errors.Is(err, ErrGap) {
			return err
		}
		commits, understood := countCommits(r.server.Identity, abandoned.Start, wal.Bytes())
		if commits > 0 {
			content = fmt.Sprintf("contains commits (%d)", commits)
		} else if err == nil && understood {
			return nil
		}
	}
	return forkError{fmt.Errorf("%w: its timeline %d lacks the WAL from %v, which %s; "+
		"restore from the log into a new directory to keep them, "+
		"or run the receivers with --accept-timeline %[2]d to go on without them",
		ErrDiverged, r.server.timeline, abandoned, content)}
}

// startingPoint returns an empty span at the first byte to stream.
func (r *resumption) startingPoint(ctx context.Context) (Span, error) {
	parts := r.log.end.along(r.lineage)
	if len(parts) == 0 {
		return r.slotStart(ctx)
	}
	var end LSN
	for _, part := range parts {
		end = max(end, part.End)
	}
	if r.server.flushed < end {
		return Span{}, fmt.Errorf("%w: its WAL ends at %v, but the log continues to %v; "+
			"it is a copy or has lost writes, so keep its directory and restore from the log into a new one",
			ErrDiverged, r.server.flushed, end)
	}
	// The first extent of a timeline may begin before the fork, so the LSN alone is not enough.
	timeline := max(r.lineage.At(end).Timeline, parts[len(parts)-1].Timeline)
	start, ours, err := r.lastBytes(ctx, end)
	if err != nil {
		return Span{}, err
	}
	// The checks come before the slot. A slot on a refused server would fill that server's disk.
	if err = r.checkOverlap(ctx, start, ours, end); err == nil {
		r.overlap = chunk{timeline: timeline, start: start, wal: ours}
		_, err = r.slotStart(ctx)
		return Span{timeline, end, end}, err
	}
	if sqlState(err) != stateFileRemoved {
		return Span{}, err
	}
	if !r.config.AcceptGaps {
		return Span{}, fmt.Errorf("%w: the log needs %v, but the server has removed the start of it, "+
			"because slot %q was missing or invalid; run with --accept-gaps, and then take a new base backup",
			ErrGap, Span{timeline, end, r.server.flushed}, r.config.Slot)
	}
	from, err := r.slotStart(ctx)
	if err != nil {
		return Span{}, err
	}
	if from.Start <= end { // The slot claims WAL that was deleted by hand.
		start := max(r.server.SegmentStart(r.server.flushed), end)
		from = Span{r.server.timeline, start, start}
	}
	r.warn("recording a gap; new commits cannot be restored until you take a base backup",
		"missing", Span{timeline, end, from.Start})
	return from, nil
}

// slotStart returns the start of the oldest segment that the slot retains. Recovery can use only
// segments that are complete from their first byte.
func (r *resumption) slotStart(ctx context.Context) (Span, error) {
	restart, created, err := r.conn.ensureSlot(ctx, r.config.Slot)
	if created {
		r.warn("the replication slot was missing or invalid, and has been created", "slot", r.config.Slot)
	}
	start := r.server.SegmentStart(restart)
	return Span{r.fileTimeline(start), start, start}, err
}

func (r *resumption) fileTimeline(lsn LSN) Timeline {
	return r.lineage.fileTimeline(r.server.Identity, lsn)
}

// open streams a range of the server's WAL. If a later segment has no file for the requested
// timeline, the stream fails exactly at the start of that segment. A new stream can continue there.
func (r *resumption) open(ctx context.Context, c *conn, slot string, from, to LSN) (*walStream, error) {
	timeline, start := r.fileTimeline(from), from
	if timeline != r.server.timeline {
		start -= start % LSN(messagePages*r.server.PageBytes) // Now no message spans two segments.
	}
	stream, err := c.startStream(ctx, slot, timeline, start)
	if err == nil {
		stream.from, stream.to = from, to
	}
	return stream, err
}

// checkOverlap compares the log's last bytes with the server's, and checks that the server has the
// byte at end. Two copies of a database have the same identity, so only their WAL tells them apart.
func (r *resumption) checkOverlap(ctx context.Context, start LSN, ours []byte, end LSN) (err error) {
	if len(ours) > 0 {
		// Use one segment only, because the slot does not retain the one before it.
		last := start + LSN(len(ours)) - 1
		from := max(start, r.server.SegmentStart(last))
		theirs, err := r.fetch(ctx, from, last+1)
		if err == nil && !bytes.Equal(theirs, ours[from-start:]) {
			return fmt.Errorf("%w: it has different WAL from %v; "+
				"it is a copy or has lost writes, so restore from the log into a new directory, or give it a new log",
				ErrDiverged, Span{r.lineage.At(last).Timeline, from, last + 1})
		}
		if last >= r.server.SegmentStart(end) || err != nil && sqlState(err) != stateFileRemoved {
			return err
		}
	}
	if end < r.server.flushed {
		_, err = r.fetch(ctx, end, end+1)
	}
	return err
}

// lastBytes returns the log's last non-zero WAL before end. The result may be empty.
func (r *resumption) lastBytes(ctx context.Context, end LSN) (start LSN, wal []byte, err error) {
	recent := r.log.recent
	if span, ok := r.lineage.Find(recent.timeline); ok && recent.end() <= span.End && len(recent.wal) > 0 {
		return recent.start, recent.wal, nil
	}
	for _, size := range []LSN{recentBytes, maxInspectBytes} {
		start = max(end-min(end, size), r.server.SegmentStart(end-1))
		var buffer bytes.Buffer
		err := r.log.readAlong(ctx, r.lineage, start, end, &buffer)
		if errors.Is(err, ErrGap) {
			break
		}
		if wal = trimZeros(buffer.Bytes()); err != nil || len(wal) > 0 {
			skip := max(0, len(wal)-recentBytes)
			return start + LSN(skip), wal[skip:], err
		}
	}
	return 0, nil, nil
}

// fetch reads a range within one segment from the server. Its connection never reports any WAL as
// flushed.
func (r *resumption) fetch(ctx context.Context, from, to LSN) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout+queryTimeout)
	defer cancel()
	c, err := r.conn.host.connect(ctx, r.conn.mode, toolName)
	if err != nil {
		return nil, err
	}
	defer c.close()
	stream, err := r.open(ctx, c, "", from, to)
	if err != nil {
		return nil, err
	}
	defer stream.close()
	var wal []byte
	for began := time.Now(); LSN(len(wal)) < to-from; {
		m, err := stream.receive()
		if err != nil {
			return nil, fmt.Errorf("reading the WAL at %v from %s failed after %v: %w",
				from, c.host.address, time.Since(began).Round(time.Millisecond), err)
		}
		wal = append(wal, m.wal...)
	}
	return wal, nil
}

// addHistories adds the history files of a timeline and its ancestors. PostgreSQL finds the latest
// timeline by asking for consecutive numbers, so it needs the ancestors too.
func (r *resumption) addHistories(ctx context.Context, c *catalog, through Timeline) error {
	var parent Timeline
	var rebuilt []byte
	for _, span := range r.lineage {
		if _, known := c.Histories[span.Timeline]; !known && span.Timeline > 1 && span.Timeline <= through {
			file, err := r.conn.history(ctx, span.Timeline)
			if sqlState(err) == stateFileRemoved { // A restored server may lack the older files.
				file, err = slices.Clone(rebuilt), nil
			}
			if err != nil {
				return err
			}
			c.addHistory(span.Timeline, parent, file)
		}
		parent = span.Timeline
		rebuilt = fmt.Appendf(rebuilt, "%d\t%v\tunknown reason\n", span.Timeline, span.End)
	}
	return nil
}
