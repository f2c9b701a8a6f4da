package order

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/btrlog/btrlog"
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
// in a deleted log, that is an error at its place, never a skip.
func (g *Group) Read(ctx context.Context, o ReadOptions) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		r := reading{ReadOptions: o, open: g.client.OpenReader, sources: map[btrlog.LogID]*source{}}
		if o.ArchiveOnly {
			r.open = g.client.OpenArchiveReader
		}
		defer func() {
			for _, s := range r.sources {
				s.stop()
			}
		}()
		err := r.run(ctx, g, yield)
		for o.Follow && passes(err) && pause(ctx, retryAfter) {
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
	sources map[btrlog.LogID]*source
}

// cuts begins at or before the cut that has the next place.
func (r *reading) cuts(ctx context.Context, g *Group) (iter.Seq2[btrlog.Record, error], error) {
	if r.Follow && r.ArchiveOnly {
		return nil, fmt.Errorf("%w: the archive cannot be followed", btrlog.ErrInvalid)
	}
	log, err := openMember(ctx, r.open, Member{Name: g.cuts.Name(), ID: g.cuts.ID()})
	var from btrlog.LSN
	if err == nil && r.From > 0 {
		if from, err = log.Tail(ctx); err == nil { // first, because the place may appear after the search
			if found, missing := log.Seek(ctx, btrlog.Position(r.From)); !errors.Is(missing, btrlog.ErrNotFound) {
				from, err = found, missing
			}
		}
	}
	switch {
	case err != nil:
		return nil, err
	case r.Follow:
		return log.Follow(ctx, from), nil
	}
	return log.Scan(ctx, from, 0), nil
}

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
			return fmt.Errorf("%w: the order continues at place %d", btrlog.ErrTrimmed, start)
		}
		for _, m := range c.members {
			for ; r.From < start+Place(m.count); r.From++ {
				record, err := r.fetch(ctx, m, m.first()+btrlog.LSN(r.From-start))
				if err != nil || !yield(Record{r.From, m.Name, record}, nil) {
					return err
				}
			}
			start += Place(m.count)
		}
	}
	return nil
}

// source is a scan of one member, as far as it is known to be committed. So old records come in
// long scans, and an idle member costs nothing.
type source struct {
	reader *btrlog.Reader
	end    btrlog.LSN
	scans  int
	next   func() (btrlog.Record, error, bool)
	stop   func()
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
		s = &source{reader: reader, stop: func() {}}
		r.sources[m.ID] = s
	}
	if lsn > s.end {
		s.stop()
		if s.scans++; s.scans%lookAheadEvery == 1 && !r.ArchiveOnly {
			brief, cancel := context.WithTimeout(ctx, 2*time.Second)
			_, _ = s.reader.Await(brief, m.Ordered) // the scan reports what is wrong
			cancel()
		}
		s.end = max(m.Ordered, s.reader.Committed())
		s.next, s.stop = iter.Pull2(s.reader.Scan(ctx, lsn, s.end))
	}
	record, err, _ := s.next()
	if err == nil && record.LSN != lsn {
		err = fmt.Errorf("%w: it names LSN %d of %s out of turn", ErrNotGroup, lsn, m.Name)
	}
	if err != nil {
		s.end = 0
	}
	return record, err
}
