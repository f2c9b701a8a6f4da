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

// fate says whether a pack may be deleted, and why.
type fate struct {
	p *pack
	// why it may go; "": it stays.
	why Reason
	// later means that the pack stays for now: the packs that hold its records are too young, or
	// packs changed while they were read.
	later bool

	needs []need // what is wanted of it; what is needed no more is cut off from the front
}

// need is a stretch of a pack that must be in other packs before this one may be deleted.
type need struct {
	member
	from protocol.LSN // the first LSN that is wanted
	of   *fate
}

// holder is a copy of a stretch that is needed.
type holder struct {
	member
	from *packReader
	read bool // damaged is known
	bad  bool // damaged, or gone
}

// order reports whether a copy in the pack holder may justify the deletion of p.
type order func(holder, p *pack) bool

// behind is the order that AD2 requires.
func behind(holder, p *pack) bool { return holder.name > p.name }

// spares finds the packs that may be deleted because other packs have their records (AD2).
type spares struct {
	a        *Archive
	old      time.Time
	keep     Keep
	packs    []*pack // all of the store, by name
	replaced replacements
	order    order

	ctx     context.Context // of the call under way
	readers map[*pack]*packReader
	moved   bool // a pack was gone, or could not be read by this program: what is missing may be there
}

// decide returns the fates of the given packs. It reads every record on which a deletion would
// rely.
func (s *spares) decide(ctx context.Context, packs []*pack) ([]*fate, error) {
	s.ctx = ctx
	wanted := wants{ctx: ctx, keep: s.keep}
	fates := make([]*fate, 0, len(packs))
	for _, p := range packs {
		f := &fate{p: p}
		fates = append(fates, f)
		members, err := s.a.packDirectory(ctx, p)
		if err != nil {
			if err = ignoreBroken(err); err != nil {
				return nil, err
			}
			f.later = true // gone, or nobody can say what is in it
			continue
		}
		f.why = Unwanted
		for i := range members {
			switch ok, err := wanted.wanted(members[i].key); {
			case err != nil:
				return nil, err
			case ok:
				f.why = Doubled
				f.needs = append(f.needs, need{members[i], max(members[i].key.First, wanted.low), f})
			}
		}
	}
	// First compare only the directories. They show that most packs have records that no other has,
	// so that nothing else of those packs has to be read.
	for _, read := range []bool{false, !protocol.Mutated(s.a.o.Rules.TrustListings)} {
		if err := s.look(fates, read); err != nil {
			return nil, err
		}
	}
	return fates, nil
}

// look checks the stretches that are needed, log by log, so that each pack is read once from front
// to back.
func (s *spares) look(fates []*fate, read bool) error {
	var needs []need
	for _, f := range fates {
		if f.why == Doubled {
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
			if f.why != Doubled {
				continue
			}
			if holders == nil {
				var err error
				if holders, err = s.holders(log); err != nil {
					return err
				}
			}
			ok, err := s.held(&needs[i], holders, read)
			if err != nil {
				return err
			}
			if !ok {
				f.why, f.later = "", f.later || s.moved
			}
		}
		needs = needs[n:]
	}
	for _, f := range fates {
		if f.later {
			f.why = ""
		}
	}
	return nil
}

// holders returns the copies of all stretches of a log. It also drops the readers of packs that
// hold nothing of this log or a later one.
func (s *spares) holders(log protocol.LogID) ([]*holder, error) {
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
	// Packs that every listing shows come first, then copies that end at a higher LSN.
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

func (s *spares) reader(p *pack) *packReader {
	r := s.readers[p]
	if r == nil {
		r = &packReader{a: s.a, p: p, end: p.size}
		s.readers[p] = r
	}
	return r
}

// held reports whether packs that may justify the deletion hold all of n. If read is false, it
// trusts their directories.
func (s *spares) held(n *need, holders []*holder, read bool) (bool, error) {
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
	// A copy that is damaged in the same way in the other pack, because merging copied it, is
	// enough: deleting this one loses nothing.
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
func (s *spares) verify(h *holder) error {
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

// same reports whether a copy has exactly the bytes of the stretch that is needed.
func (s *spares) same(h *holder, n *need) (bool, error) {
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
