package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgdata"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// A candidate gets the missing WAL as files in its pg_wal, where a standby looks whenever its
// stream fails. That needs no restart, no superuser and no change of its settings, which Patroni
// would undo.

// member is a standby's position.
type member struct {
	*conn
	state    serverState
	lineage  Lineage
	replayed LSN
}

// look reads the position. It needs modeControl.
func (m *member) look(ctx context.Context) (err error) {
	// The timeline is read last, so that it is not older than the position.
	row, err := m.queryRow(ctx, 1, "SELECT coalesce(pg_catalog.pg_last_wal_replay_lsn(), '0/0')")
	if err != nil {
		return err
	}
	if m.replayed, err = ParseLSN(row[0]); err != nil {
		return err
	}
	if m.state, err = m.identify(ctx); err != nil {
		return err
	}
	file, err := m.history(ctx, m.state.timeline)
	if err == nil {
		m.lineage, err = parseLineage(m.state.timeline, file)
	}
	return err
}

// checkHistory returns ErrDiverged unless the standby's history leads to the log's last complete
// record. The standby may be on an earlier timeline than the log, or on a later one.
func (m *member) checkHistory(ctx context.Context, s *Snapshot) error {
	last := s.end.last()
	ours, err := s.Lineage(last.Timeline)
	if err != nil {
		return err
	}
	fork := ours.fork(m.lineage)
	own, isAncestor := ours.Find(m.state.timeline)
	if fork == endless || isAncestor && fork == own.End && m.replayed <= fork {
		return nil
	}
	if _, isSuccessor := m.lineage.Find(last.Timeline); isSuccessor && m.state.timeline > last.Timeline &&
		m.lineage.At(fork-1).Timeline == last.Timeline {
		if end, err := s.lastRecordEnd(ctx, fork); err != nil || end == fork {
			return err
		}
	}
	return fmt.Errorf("%w: it has replayed up to %v on timeline %d, but its history leaves that of the log's "+
		"timeline %d at %v; stop it, and run pg_rewind or replace it with 'btrlog pg restore --standby'",
		ErrDiverged, m.replayed, m.state.timeline, last.Timeline, fork)
}

// lastRecordEnd returns the end of the log's last complete record, or from if there is none after
// it. A record must start at from.
func (s *Snapshot) lastRecordEnd(ctx context.Context, from LSN) (LSN, error) {
	last := s.end.last()
	end := from
	if from >= last.End {
		return from, nil
	}
	err := s.walkRecords(ctx, Span{last.Timeline, from, last.End}, func(r walRecord) bool {
		end = r.end
		return true
	})
	return end, err
}

// candidate is a standby on this host.
type candidate struct {
	member
	dir *pgdata.Dir
}

func openCandidate(ctx context.Context, h host, path string) (*candidate, error) {
	dir, err := pgdata.Open(path)
	if err != nil {
		return nil, err
	}
	c := &candidate{dir: dir}
	if c.conn, err = h.connect(ctx, modeControl, toolName); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	if !dir.Runs(int(c.PID())) {
		err = fmt.Errorf("%w: the server at %s does not run in %s; name the standby first in the DSN, and run "+
			"this command on its host and in its container, as its user", ErrWrongServer, h.address, path)
	} else {
		err = c.look(ctx)
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *candidate) close() {
	c.conn.close()
	_ = c.dir.Close() // Every write was synced.
}

// check returns an error unless the log can bring the candidate to its end.
func (c *candidate) check(ctx context.Context, s *Snapshot) error {
	if err := c.look(ctx); err != nil {
		return err
	}
	if err := c.checkHistory(ctx, s); err != nil {
		return err
	}
	last := s.end.last()
	stored, _, err := s.Coverage(ctx, last.Timeline)
	if err != nil {
		return err
	}
	if from := c.state.SegmentStart(c.replayed); c.replayed < last.End && reach(stored, from) < last.End {
		return fmt.Errorf("%w: the standby has replayed up to %v, but log %q lacks the WAL from %v; "+
			"choose another standby, or restore from the log", ErrGap, c.replayed, s.info.Name, reach(stored, from))
	}
	return c.compare(ctx, s)
}

// compare checks the last WAL that both the log and the candidate have. Two copies of a database
// have the same identity and timeline, so only their WAL tells them apart.
func (c *candidate) compare(ctx context.Context, s *Snapshot) error {
	ours, err := s.Lineage(s.end.last().Timeline)
	if err != nil {
		return err
	}
	end := min(c.replayed, s.end.last().End, ours.fork(c.lineage))
	r := resumption{log: &appender{Snapshot: *s}, server: c.state, lineage: ours}
	start, want, err := r.lastBytes(ctx, end)
	if err != nil || len(want) == 0 {
		return err
	}
	got := make([]byte, len(want))
	// The file of a later timeline begins with a copy of its parent's, if it exists yet.
	for _, timeline := range []Timeline{c.lineage.fileTimeline(c.state.Identity, start), c.lineage.At(start).Timeline} {
		name := c.state.SegmentName(timeline, start)
		if err = c.dir.ReadWAL(name, int64(start-c.state.SegmentStart(start)), got); !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	span := Span{ours.At(start).Timeline, start, start + LSN(len(want))}
	switch {
	case errors.Is(err, fs.ErrNotExist) && c.replayed > end:
		return fmt.Errorf("%w: the standby is ahead of the log, and has removed the WAL from %v, where the two "+
			"meet; choose another standby, or restore from the log", ErrGap, span)
	case errors.Is(err, fs.ErrNotExist): // The replay checks that the next record links to the last one.
		return nil
	case err == nil && !bytes.Equal(got, want):
		return fmt.Errorf("%w: it has different WAL from %v, so it has followed another server; "+
			"choose another standby, or restore from the log", ErrDiverged, span)
	}
	return err
}

// catchUp makes the candidate replay the log's last complete record.
func (c *candidate) catchUp(
	ctx context.Context, s *Snapshot, patience time.Duration, progress func(done, total int64),
) error {
	// Each byte counts twice, once when it is written and once when it is replayed.
	from := c.replayed
	missing := int64(max(s.end.last().End, c.replayed) - c.replayed)
	if err := c.supply(ctx, s, func(at LSN) { progress(int64(at-from), 2*missing) }); err != nil {
		return err
	}
	c.dir.Wake()
	goal, err := s.lastRecordEnd(ctx, from)
	if err != nil {
		return err
	}
	advanced := time.Now()
	woken := time.Now()
	pauses := retry.Backoff{First: retryAfter, Longest: maxPause}
	pause := pauses.Next()
	for before := from; c.replayed < goal; before = c.replayed {
		if retry.Sleep(ctx, retryAfter/2) != nil {
			return ctx.Err()
		}
		if err := c.look(ctx); err != nil {
			return err
		}
		switch {
		case c.replayed > before:
			advanced = time.Now()
			woken = time.Now()
			pauses.Reset()
			pause = pauses.Next()
			progress(missing+int64(min(c.replayed, goal)-from), 2*missing)
		case time.Since(advanced) > patience:
			return fmt.Errorf("the standby has stayed at %v for %v, but must reach %v; "+
				"its log says why, and a query that blocks the replay is a common cause", c.replayed, patience, goal)
		case time.Since(woken) > pause:
			// The server may have put a recycled file in the place of a supplied one.
			if pause == maxPause {
				if err := c.supply(ctx, s, func(LSN) {}); err != nil {
					return err
				}
			}
			c.dir.Wake()
			woken = time.Now()
			pause = pauses.Next()
		}
	}
	// The server may have preferred WAL of its own, past the end of an old timeline.
	if err := c.checkHistory(ctx, s); err != nil {
		return err
	}
	return c.compare(ctx, s)
}

// supply writes the log's history files, and its WAL from the candidate's position on.
func (c *candidate) supply(ctx context.Context, s *Snapshot, written func(LSN)) error {
	id := s.Identity()
	last := s.end.last()
	lineage, err := s.Lineage(last.Timeline)
	if err != nil {
		return err
	}
	for at := id.SegmentStart(c.replayed); c.replayed < last.End && at < last.End; at += LSN(id.SegmentBytes) {
		span := Span{last.Timeline, at, min(at+LSN(id.SegmentBytes), last.End)}
		err := c.dir.WriteWAL(id.SegmentName(lineage.fileTimeline(id, at), at), id.SegmentBytes,
			func(w io.Writer) error { return s.ReadWAL(ctx, span, w) })
		if err != nil {
			return err
		}
		written(span.End)
	}
	// The highest comes first, so that the server cannot turn to an abandoned timeline meanwhile.
	for timeline := last.Timeline; timeline > c.state.timeline; timeline-- {
		if err := c.dir.WriteHistory(uint32(timeline), s.historyOrPlaceholder(timeline)); err != nil {
			return err
		}
	}
	return nil
}

// nextTimeline returns the timeline that a promotion would start once the candidate has caught up.
// PostgreSQL takes the first number for which it finds no history file.
func (c *candidate) nextTimeline(s *Snapshot) Timeline {
	next := max(c.state.timeline, s.end.last().Timeline) + 1
	for c.dir.HasHistory(uint32(next)) {
		next++
	}
	return next
}

// reserve makes the promotion skip the numbers below next. Another server may have taken them, and
// pg_rewind cannot tell two timelines with one number apart.
func (c *candidate) reserve(s *Snapshot, next Timeline) error {
	for timeline := c.nextTimeline(s); timeline < next; timeline++ {
		if err := c.dir.WriteHistory(uint32(timeline), c.dir.Reservation()); err != nil {
			return err
		}
	}
	return nil
}
