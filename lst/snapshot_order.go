package lst

import (
	"bytes"
	"unsafe"
)

// nextStream returns the next stream of a delta, or nil at the end. It fetches several streams at a
// time so that their memory can be prefetched.
func (n *snapState) nextStream() *stream {
	if len(n.ahead) == 0 {
		n.ahead = n.aheadMem[:0]
		for len(n.streams) > 0 && len(n.ahead) < cap(n.ahead) {
			n.ahead = append(n.ahead, heapPop(&n.streams, streamBefore).st)
		}
		n.fetchAhead()
	}
	return n.popAhead()
}

// nextBaseStream returns the next stream of a base, or nil at the end. It fetches several streams
// at a time, because one trie descent per stream would dominate the cost. It may therefore miss a
// newly created stream. Replay and the next delta cover such a stream.
func (s *Store) nextBaseStream() *stream {
	n := &s.snapshot
	if len(n.ahead) == 0 {
		n.ahead = n.aheadMem[:0]
		s.index.streams.ascend(n.key, func(st *stream) bool {
			n.ahead = append(n.ahead, st)
			return len(n.ahead) < cap(n.ahead)
		})
		n.fetchAhead()
	}
	return n.popAhead()
}

// fetchAhead prefetches the memory of the next streams.
func (n *snapState) fetchAhead() {
	for _, st := range n.ahead {
		prefetch(unsafe.Pointer(st))
		prefetch(unsafe.Pointer(&st.trim))
	}
	for _, st := range n.ahead {
		if st.tail != nil {
			prefetch(unsafe.Pointer(st.tail))
			prefetch(unsafe.Pointer(&st.tail.clean))
		}
		if run := st.run; run != nil {
			prefetch(unsafe.Pointer(&run[(st.eof.Load()-1)&(leafSlots-1)]))
		}
	}
}

func (n *snapState) popAhead() *stream {
	if len(n.ahead) == 0 {
		return nil
	}
	st := n.ahead[0]
	n.ahead[0] = nil
	n.ahead = n.ahead[1:]
	return st
}

// dirtyStream is a stream with a copy of the first bytes of its id. The copy avoids a cache miss
// per comparison.
type dirtyStream struct {
	key uint64
	st  *stream
}

// streamBefore orders streams by id. Deltas are written in key order, so that a restart can find an
// entry without reading all pieces. A heap spreads the sorting over many writes.
func streamBefore(a, b dirtyStream) bool {
	if a.key != b.key {
		return a.key < b.key
	}
	return bytes.Compare(a.st.id[:], b.st.id[:]) < 0
}
func kvBefore(a, b *kvEntry) bool { return a.key < b.key }

func siftDown[T any](h []T, i int, before func(a, b T) bool) {
	for {
		k := 2*i + 1
		if k >= len(h) {
			return
		}
		if k+1 < len(h) && before(h[k+1], h[k]) {
			k++
		}
		if !before(h[k], h[i]) {
			return
		}
		h[i], h[k] = h[k], h[i]
		i = k
	}
}

func heapPop[T any](h *[]T, before func(a, b T) bool) T {
	old := *h
	top, n := old[0], len(old)-1
	old[0] = old[n]
	clear(old[n:])
	*h = old[:n]
	siftDown(*h, 0, before)
	return top
}
