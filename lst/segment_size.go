package lst

// Segments start small and grow with the stored data. An empty store therefore takes little space,
// and a large one has few files. A store that mostly overwrites keys keeps small segments, so the
// space of dead values is freed soon.

const (
	// payloadPart limits a segment to 1/payloadPart of the live payload. The active and spare
	// segments together then take no more space than the records.
	payloadPart = 2
	// budgetSegments is the default number of segments in a disk budget, and minBudgetSegment is
	// their minimum size. A budget needs several segments because the active and spare segments
	// count against it with their full size.
	budgetSegments   = 8
	minBudgetSegment = 256 << 10
	// sizeUnit is the granularity of segment sizes, in bytes.
	sizeUnit = 64 << 10
)

// grows reports whether segments have different sizes.
func (o *Options) grows() bool { return o.MinSegmentBytes < o.SegmentBytes }

// largestInBudget returns the largest segment that leaves the store room to free space.
func (o *Options) largestInBudget() int64 {
	part := o.DiskBudgetBytes / 2
	if o.DropOldest {
		part = o.DiskBudgetBytes / 3
	}
	return min(defaultSegmentBytes, part/sizeUnit*sizeUnit)
}

// nextSize returns the size of the segment that is created next. Caller holds mu.
func (s *Store) nextSize() int64 {
	if !s.options.grows() {
		return s.leastSize()
	}
	return max(s.leastSize(), min(alignUp(s.index.bytes/payloadPart, sizeUnit), s.options.SegmentBytes))
}

// leastSize returns the minimum size of the next segment. Caller holds mu.
func (s *Store) leastSize() int64 {
	if s.needRoom > s.options.SegmentBytes {
		return min(alignUp(s.needRoom, sizeUnit), s.options.largestSegment)
	}
	if !s.options.grows() {
		return s.options.SegmentBytes
	}
	// A segment must have room for a base snapshot plus the space that keepFree leaves to other
	// writes. Otherwise a store on a full disk could not free space.
	size := max(s.options.MinSegmentBytes, s.stateBytes()*7/4, s.needRoom)
	return min(alignUp(size, sizeUnit), s.options.SegmentBytes)
}

// stateBytes estimates the size of a base snapshot from the key-value pairs, streams and leaves.
// Caller holds mu.
func (s *Store) stateBytes() int64 {
	const kvHead, streamEntry, leafEntry = 8, 40, 24
	x := s.index
	if x.cold.Load() != nil {
		return s.snapshot.baseBytes // not everything was counted yet
	}
	return x.kvBytes + kvHead*int64(x.kvs.len()) + streamEntry*int64(x.streams.len()) + x.records/leafSlots*leafEntry
}

// unitBytes returns the segment size on which the reserves are based. It is at least
// MinSegmentBytes, because a smaller segment after a tear exists only so that the store can free
// space. Caller holds mu.
func (s *Store) unitBytes() int64 { return max(s.options.MinSegmentBytes, int64(s.active.head.size)) }
