package archive

import (
	"cmp"
	"slices"
)

const (
	// spanPacks limits the packs of a span. The nodes take turns at a log's segments, so those of a
	// few packs alternate.
	spanPacks = footersAhead / 2
	// joinedGap is how much a read may fetch in vain to save a request.
	joinedGap = 32 << 10
)

// span is a list of pieces whose footers are read together: one object, or members of packs.
type span struct {
	pieces []*ahead   // by LSN
	reads  [][]*ahead // the same, grouped by the request that fetches them
}

// span returns the next piece, and the packed ones that follow it if it is packed too.
func (s *scan) span() *span {
	first := s.locate()
	if first == nil {
		return nil
	}
	pieces := []*ahead{first}
	if !first.isPacked() {
		return &span{pieces: pieces, reads: [][]*ahead{pieces}}
	}

	packs := map[string]bool{first.o.pack.name: true}
	bytes := first.o.size
	for next := s.locate(); next != nil; next = s.locate() {
		if next.isPacked() {
			packs[next.o.pack.name] = true
			bytes += next.o.size
		}
		if !next.isPacked() || len(packs) > spanPacks || bytes > spanBytes {
			s.located = next
			break
		}
		pieces = append(pieces, next)
	}
	return &span{pieces: pieces, reads: neighbours(pieces)}
}

func (h *ahead) isPacked() bool { return h.err == nil && h.o.pack != nil }

// neighbours groups the pieces that lie close together in a pack, each group by position.
func neighbours(pieces []*ahead) (groups [][]*ahead) {
	sorted := slices.SortedFunc(slices.Values(pieces), func(a, b *ahead) int {
		return cmp.Or(cmp.Compare(a.o.pack.name, b.o.pack.name), cmp.Compare(a.o.base, b.o.base))
	})

	from := 0
	for i := 1; i < len(sorted); i++ {
		first, last, next := sorted[from].o, sorted[i-1].o, sorted[i].o
		isClose := next.pack.name == last.pack.name && next.base-(last.base+last.size) <= joinedGap
		if !isClose || next.base+next.size-first.base > spanBytes {
			groups = append(groups, sorted[from:i])
			from = i
		}
	}
	return append(groups, sorted[from:])
}

// begin starts the reads of a span.
func (s *scan) begin(x *span) {
	for _, pieces := range x.reads {
		done := make(chan struct{})
		for _, h := range pieces {
			h.done = done
		}
		s.wait.Go(func() {
			defer close(done)
			s.footers(pieces)
		})
	}
}

// footers reads the footers of one piece, or of neighbours in a pack with one request.
func (s *scan) footers(pieces []*ahead) {
	if len(pieces) == 1 {
		if h := pieces[0]; h.err == nil {
			h.tail, h.whole, h.err = s.r.footer(s.ctx, h.o)
		}
		return
	}

	first, last := pieces[0].o, pieces[len(pieces)-1].o
	b, err := s.r.a.rangeOf(s.ctx, first, 0, last.base+last.size-first.base, nil)
	for _, h := range pieces {
		if err == nil {
			at := h.o.base - first.base
			h.whole = b[at : at+h.o.size : at+h.o.size]
			h.tail, h.err = s.r.parseFooter(h.o, h.whole)
		}
		if err != nil || h.err != nil { // retry individually to identify the unreadable piece
			h.tail, h.whole, h.err = s.r.footer(s.ctx, h.o)
		}
	}
}
