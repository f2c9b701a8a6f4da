package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// verdict records whether a pack may be deleted, and why.
type verdict struct {
	p *pack
	// why is the reason for deletion, or "" to keep the pack.
	why Reason
	// later, if set, postpones the decision, because the other copies are too recent or because
	// packs changed during the check.
	later bool

	needs []need // the pack's ranges that are still needed
}

// need describes a range of records that must exist in other packs before its own pack may be
// deleted.
type need struct {
	member
	from protocol.LSN // the first LSN that is wanted
	of   *verdict
}

// holder is a copy of a needed range.
type holder struct {
	member
	from *packReader
	read bool // the copy has been verified, so bad is valid
	bad  bool // damaged, or gone
}

// order reports whether a copy in the first pack (holder) may justify deleting the second pack (p).
type order func(holder, p *pack) bool

// sortsAfter is the order that AD2 requires.
func sortsAfter(holder, p *pack) bool { return holder.name > p.name }

// redundancyCheck finds the packs that may be deleted because other packs contain their records
// (AD2).
type redundancyCheck struct {
	a        *Archive
	old      time.Time
	keep     Keep
	packs    []*pack // all packs, sorted by name
	replaced replacements
	order    order

	ctx     context.Context // context of the current call
	readers map[*pack]*packReader
	moved   bool // a pack was deleted or too new to read, so it may have had the missing records
}

// decide returns a verdict for each pack. It reads every record that a deletion would rely on.
func (s *redundancyCheck) decide(ctx context.Context, packs []*pack) ([]*verdict, error) {
	s.ctx = ctx
	wanted := keepCache{ctx: ctx, keep: s.keep}
	verdicts := make([]*verdict, 0, len(packs))
	for _, p := range packs {
		f := &verdict{p: p}
		verdicts = append(verdicts, f)
		members, err := s.a.packDirectory(ctx, p)
		if err != nil {
			if err = ignoreBroken(err); err != nil {
				return nil, err
			}
			f.later = true // the pack is missing or its directory is unreadable
			continue
		}
		s.a.askAhead(ctx, s.keep, members)
		f.why = Unwanted
		for i := range members {
			switch ok, err := wanted.wanted(members[i].key); {
			case err != nil:
				return nil, err
			case ok:
				f.why = Duplicated
				f.needs = append(f.needs, need{members[i], max(members[i].key.First, wanted.low), f})
			}
		}
	}
	// Compare only the directories first. That rules out most packs without reading their records.
	for _, read := range []bool{false, !protocol.Mutated(s.a.options.Rules.TrustListings)} {
		if err := s.checkNeeds(verdicts, read); err != nil {
			return nil, err
		}
	}
	return verdicts, nil
}

// checkNeeds searches for other copies of the needed ranges. It proceeds log by log, so that each
// pack is read once, sequentially.
func (s *redundancyCheck) checkNeeds(verdicts []*verdict, read bool) error {
	var needs []need
	for _, f := range verdicts {
		if f.why == Duplicated {
			needs = append(needs, f.needs...)
		}
	}
	slices.SortStableFunc(needs, func(x, y need) int { return compareMembers(&x.member, &y.member) })
	s.readers = make(map[*pack]*packReader)
	for len(needs) > 0 {
		log := needs[0].key.Log
		n := 1
		for n < len(needs) && needs[n].key.Log == log {
			n++
		}
		var holders []*holder // of this log; nil until they are needed
		for i := range needs[:n] {
			f := needs[i].of
			if f.why != Duplicated {
				continue
			}
			if holders == nil {
				var err error
				if holders, err = s.holders(log); err != nil {
					return err
				}
			}
			ok, err := s.covered(&needs[i], holders, read)
			if err != nil {
				return err
			}
			if !ok {
				f.why, f.later = "", f.later || s.moved
			}
		}
		needs = needs[n:]
	}
	for _, f := range verdicts {
		if f.later {
			f.why = ""
		}
	}
	return nil
}

// holders returns all packed copies of a log's ranges. It also drops the readers of packs that
// contain only lower log ids.
func (s *redundancyCheck) holders(log protocol.LogID) ([]*holder, error) {
	for p := range s.readers {
		if p.highest < log {
			delete(s.readers, p)
		}
	}
	holders := []*holder{}
	for _, p := range s.packs {
		if p.lowest > log || p.highest < log {
			continue
		}
		err := s.a.membersOf(s.ctx, p, log, func(m *member) {
			holders = append(holders, &holder{member: *m, from: s.reader(p)})
		})
		s.moved = s.moved || errors.Is(err, errPackGone)
		if err = ignoreBroken(err); err != nil {
			return nil, err
		}
	}
	// Prefer settled packs, and then copies that end at a higher LSN.
	young := func(h *holder) int {
		if h.from.p.settled(s.old) {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(holders, func(x, y *holder) int {
		return cmp.Or(cmp.Compare(young(x), young(y)), cmp.Compare(y.key.Last, x.key.Last))
	})
	return holders, nil
}

func (s *redundancyCheck) reader(p *pack) *packReader {
	r := s.readers[p]
	if r == nil {
		r = &packReader{a: s.a, p: p, end: p.size}
		s.readers[p] = r
	}
	return r
}

// covered reports whether packs that come later in the order contain all records of n. If the
// "read" flag is not set, it trusts their directories and reads no records.
func (s *redundancyCheck) covered(n *need, holders []*holder, read bool) (bool, error) {
	counts := func(h *holder) bool { return h.key.Label == n.key.Label && s.order(h.from.p, n.of.p) }
	at := n.from
	for i := 0; i < len(holders) && at <= n.key.Last; i++ {
		h := holders[i]
		if !counts(h) || h.key.First > at || h.key.Last < at {
			continue
		}
		if read {
			if err := s.verify(h); err != nil {
				return false, err
			}
			if h.bad {
				continue
			}
		}
		n.of.later = n.of.later || !h.from.p.settled(s.old)
		at, i = h.key.Last+1, -1
	}
	if at > n.key.Last || !read {
		return at > n.key.Last, nil
	}
	// A merge copies damaged members unchanged. If another pack has exactly the same damaged bytes,
	// deleting this copy loses nothing.
	for _, h := range holders {
		if !counts(h) || h.key != n.key || h.size != n.size {
			continue
		}
		if same, err := s.same(h, n); same || err != nil {
			n.of.later = n.of.later || !h.from.p.settled(s.old)
			return same, err
		}
	}
	return false, nil
}

// verify reads a copy and checks all checksums, including the hash of its records.
func (s *redundancyCheck) verify(h *holder) error {
	if h.read {
		return nil
	}
	b, err := h.from.read(s.ctx, h.offset, h.size)
	if err == nil {
		err = Decode(h.key, b, nil)
	}
	if err != nil {
		if e := ignoreBroken(err); e != nil {
			return e
		}
		s.moved = s.moved || errors.Is(err, errPackGone) || errors.Is(err, ErrTooNew)
	}
	h.read, h.bad = true, err != nil
	return nil
}

// same reports whether h and n have identical bytes.
func (s *redundancyCheck) same(h *holder, n *need) (bool, error) {
	x, err := h.from.read(s.ctx, h.offset, h.size)
	if err != nil {
		return false, ignoreBroken(err)
	}
	y, err := s.reader(n.of.p).read(s.ctx, n.offset, n.size)
	if err != nil {
		return false, ignoreBroken(err)
	}
	return bytes.Equal(x, y), nil
}
