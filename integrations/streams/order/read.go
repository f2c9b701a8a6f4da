package order

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

// Record is a member's record with its place. Its Data is valid only until the next iteration.
type Record struct {
	Place Place
	Log   string
	btrlog.Record
}

// ReadOptions selects what [Group.Read] yields. The zero value is all that has a place now.
type ReadOptions struct {
	From Place // zero means the first that is not trimmed
	// Follow waits for more at the end, and outlasts outages.
	Follow bool
	// ArchiveOnly needs no node; see [btrlog.Client.OpenArchiveReader]. If a member is archived
	// less far than the order log, the records end with [btrlog.ErrNotFound]. It excludes Follow.
	ArchiveOnly bool
}

// Read yields the group's records in their order. An error ends it. If a record is trimmed, lost or
// in a deleted log, that is an error at its place, never a skip. Read keeps about 32 MiB and one
// record for each member, and runs one [btrlog.Reader.Scan] of a member at a time.
func (g *Group) Read(ctx context.Context, o ReadOptions) iter.Seq2[Record, error] {
	return g.ReadCrossingGaps(ctx, o, func(gap Gap) error {
		return fmt.Errorf("%w: an operator has given up records of log %s, so the order continues at place %d",
			btrlog.ErrDataLoss, gap.Log, gap.Last+1)
	})
}

// ReadCrossingGaps is like [Group.Read], but passes the places that an accepted loss has left empty
// to report, and goes on unless that returns an error. A record whose cut was lost has a new place
// behind the gap, so a reader that had seen the lost cut gets that record again.
func (g *Group) ReadCrossingGaps(ctx context.Context, o ReadOptions, report func(Gap) error) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		client := g.client
		if o.Follow { // it waits for what a copy lacks
			client = client.AcceptingLag()
		}
		r := reading{ReadOptions: o, open: client.OpenReader, report: report, sources: map[btrlog.LogID]*source{}}
		if o.ArchiveOnly {
			r.open = client.OpenArchiveReader
		}
		err := r.run(ctx, g, yield)
		for o.Follow && own.Passes(err) && retry.Sleep(ctx, retryAfter) == nil {
			err = r.run(ctx, g, yield)
		}
		if err != nil {
			yield(Record{Place: r.From}, fmt.Errorf("group %s at place %d: %w", g.cuts.Name(), r.From, err))
		}
	}
}

// reading is a Read in progress. From is the next place.
type reading struct {
	ReadOptions
	open    opener
	report  func(Gap) error
	sources map[btrlog.LogID]*source
	share   int // of readAhead, for each member
}

// cuts begins at or before the cut that has the next place.
func (r *reading) cuts(ctx context.Context, g *Group) (iter.Seq2[btrlog.Record, error], error) {
	if r.Follow && r.ArchiveOnly {
		return nil, fmt.Errorf("%w: the archive cannot be followed", btrlog.ErrInvalid)
	}
	log, err := openMember(ctx, r.open, Member{Name: g.cuts.Name(), ID: g.cuts.ID()})
	if err != nil {
		return nil, err
	}
	from, err := startingCut(ctx, log, r.From)
	if err != nil {
		return nil, err
	}
	log = log.CrossingGaps(func(btrlog.LostRange) error { return nil }) // the next cut shows which places are gone
	if r.Follow {
		return log.Follow(ctx, from), nil
	}
	return log.Scan(ctx, from, 0), nil
}

// startingCut returns the LSN of the cut that has a place, or the end of the order log if no cut
// has it yet. Place 0 gives LSN 0, which stands for the oldest cut.
func startingCut(ctx context.Context, log *btrlog.Reader, place Place) (btrlog.LSN, error) {
	if place == 0 {
		return 0, nil
	}
	// The tail comes first. If the place appeared just after the search, a later tail could be past
	// it.
	tail, err := log.Tail(ctx)
	if err != nil {
		return 0, err
	}
	found, err := log.Seek(ctx, btrlog.Position(place))
	if errors.Is(err, btrlog.ErrNotFound) {
		return tail, nil
	}
	return found, err
}

// run yields records from r.From on, and advances r.From with each. After an error, another call
// therefore continues without a gap or a repeat.
func (r *reading) run(ctx context.Context, g *Group, yield func(Record, error) bool) error {
	cuts, err := r.cuts(ctx, g)
	if err != nil {
		return err
	}
	for record, err := range cuts {
		if err != nil {
			return err
		}
		c, err := decode(record.LSN, record.Data)
		if err != nil {
			return err
		}
		start := c.start(0)
		if r.From == 0 {
			r.From = start
		} else if r.From < start {
			if err := r.skipLostCuts(ctx, g, c); err != nil {
				return err
			}
		}
		r.divide(c)
		for _, m := range c.members { // start is the place of m's first record in this cut
			if more, err := r.member(ctx, m, start, yield); !more || err != nil {
				return err
			}
			start += Place(m.count)
		}
	}
	return nil
}

// skipLostCuts advances r.From to the beginning of a cut, if the cuts before it were given up.
func (r *reading) skipLostCuts(ctx context.Context, g *Group, c cut) error {
	start := c.start(0)
	accepted, err := g.followsGap(ctx, c.lsn)
	if err != nil {
		return err
	}
	if !accepted {
		return fmt.Errorf("%w: the order continues at place %d", btrlog.ErrTrimmed, start)
	}
	clear(r.sources) // their next records are others now
	return r.skip(Gap{First: r.From, Last: start - 1, Log: g.cuts.Name()})
}

func (r *reading) skip(gap Gap) error {
	if err := r.report(gap); err != nil {
		return err
	}
	r.From = gap.Last + 1
	return nil
}

// member yields a member's records in one cut, which begin at the place start. It returns false if
// the caller wants no more.
func (r *reading) member(ctx context.Context, m Member, start Place, yield func(Record, error) bool) (bool, error) {
	for r.From < start+Place(m.count) {
		lsn := m.first() + btrlog.LSN(r.From-start)
		record, err := r.fetch(ctx, m, lsn)
		if lost, accepted := errors.AsType[lostThrough](err); accepted {
			err = r.skip(Gap{First: r.From, Last: r.From + Place(min(btrlog.LSN(lost), m.Ordered)-lsn), Log: m.Name})
		} else if err == nil {
			if !yield(Record{Place: r.From, Log: m.Name, Record: record}, nil) {
				return false, nil
			}
			r.From++
		}
		if err != nil {
			return false, err
		}
	}
	return true, nil
}

// lostThrough ends the scan of a member at an accepted loss. It is the last LSN of that range.
type lostThrough btrlog.LSN

func (lostThrough) Error() string { return "an operator has given these records up" }

const (
	// readAhead is the memory for records that have been read before their turn.
	readAhead = 32 << 20
	// recordBytes is what a record takes of it, beside its data.
	recordBytes = 48
)

// divide shares readAhead among the members of a cut. A source that has too much reads again.
func (r *reading) divide(c cut) {
	active := 0
	for _, m := range c.members {
		if !m.Left || m.count > 0 {
			active++
		} else {
			delete(r.sources, m.ID)
		}
	}
	if share := readAhead / max(active, 1); share != r.share {
		r.share = share
		for _, s := range r.sources {
			if s.bytes > share {
				s.ahead = nil
			}
		}
	}
}

// source has the next records of one member, from a scan that has ended. A scan that stayed open
// would keep its own read-ahead, which is too much for each of many members.
type source struct {
	reader  *btrlog.Reader
	scans   int
	ahead   []btrlog.Record
	bytes   int // that the last scan has kept
	average int // of its records
}

// lookAheadEvery is the number of scans after which a source asks how far its member is committed.
// A scan does not find that out, and with one for each cut, a reader would never catch up.
const lookAheadEvery = 8

// fetch must be called with consecutive LSNs for each member.
func (r *reading) fetch(ctx context.Context, m Member, lsn btrlog.LSN) (btrlog.Record, error) {
	s := r.sources[m.ID]
	if s == nil {
		reader, err := openMember(ctx, r.open, m)
		if err != nil {
			return btrlog.Record{}, err
		}
		reader = reader.CrossingGaps(func(lost btrlog.LostRange) error { return lostThrough(lost.To) })
		s = &source{reader: reader, average: 64 << 10}
		r.sources[m.ID] = s
	}
	if len(s.ahead) == 0 {
		if s.reader.Committed() < m.Ordered {
			s.scans++
			if s.scans%lookAheadEvery == 1 {
				r.lookAhead(ctx, s.reader, m.Ordered)
			}
		}
		// An error behind the first record comes again when it is that record's turn.
		err := s.fill(ctx, lsn, max(m.Ordered, s.reader.Committed()), r.share)
		if len(s.ahead) == 0 {
			return btrlog.Record{}, err
		}
	}
	record := s.ahead[0]
	s.ahead = s.ahead[1:]
	if len(s.ahead) == 0 {
		s.ahead = nil // or the empty slice would keep the records' memory
	}
	if record.LSN != lsn {
		return record, fmt.Errorf("%w: it names LSN %d of %s out of turn", ErrNotGroup, lsn, m.Name)
	}
	return record, nil
}

// lookAhead ignores errors, because the scan reports what is wrong.
func (r *reading) lookAhead(ctx context.Context, member *btrlog.Reader, ordered btrlog.LSN) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if r.ArchiveOnly {
		_, _ = member.Tail(ctx)
	} else {
		_, _ = member.Await(ctx, ordered)
	}
}

// fill asks for as many records as seem to fit, and stops early if they turn out larger.
func (s *source) fill(ctx context.Context, from, to btrlog.LSN, budget int) error {
	s.bytes = 0
	for record, err := range s.reader.Scan(ctx, from, min(to, from+btrlog.LSN(budget/s.average))) {
		if err != nil {
			return err
		}
		record.Data = bytes.Clone(record.Data)
		s.ahead = append(s.ahead, record)
		s.bytes += recordBytes + len(record.Data)
		s.average = s.bytes / len(s.ahead)
		if s.bytes >= budget {
			break
		}
	}
	return nil
}
