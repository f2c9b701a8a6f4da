package archiver

import "github.com/btrlog/btrlog/internal/protocol"

// Archiving from memory.
//
// A node reads a segment to upload it, or to check the object if its work.Tally cannot. Reading
// from disk would take as much bandwidth as writing did. The object's hash begins with the
// segment's last LSN, so the reading cannot begin before the segment is complete.
//
// The shard's cache holds what was written last, for all logs together. A range's span is what the
// shard has written since the range began. A worker finds the whole range in the cache if the span
// fits into it. So the planner asks for a cache as large as the spans of the busy logs, and has
// their segments read as soon as they are complete.

// cacheHold is how long the cache stays large after it was needed, at least. Spans rise and fall
// with every segment, and a cache that followed them would make much garbage.
const cacheHold = 10 * second

// cachePlan is the planner's state of the shard's cache.
type cachePlan struct {
	written      uint64        // World.Written of the previous tick
	ticked       protocol.Time // the time of that tick
	longest      uint64        // of the spans in this tick
	need, before uint64        // the largest need in this period of cacheHold, and in the previous one
	period       protocol.Time // when this period began
}

// CacheBytes returns the size that the shard's cache should have until the next tick.
func (p *Planner) CacheBytes() uint64 {
	return min(max(p.cfg.CacheBytes, p.cache.need, p.cache.before), p.cfg.MaxCacheBytes)
}

// CacheTight reports whether unread records are about to leave a cache that cannot grow further.
func (p *Planner) CacheTight() bool {
	return p.cache.longest > max(p.cfg.CacheBytes, p.cfg.MaxCacheBytes/3*2)
}

// planCache ends a tick.
func (p *Planner) planCache() {
	c := &p.cache
	if p.now-c.period >= cacheHold {
		c.need, c.before, c.period = 0, c.need, p.now
	}
	if c.longest > 0 { // leave room for the writes until the next tick, which may be late
		c.need = max(c.need, c.longest+max(p.cfg.CacheBytes/2, 2*(p.world.Written-c.written)))
	}
	c.written = p.world.Written
	c.ticked = p.now
}

// busySpan returns the span of a range. It returns 0 if the log has so small a share of the writes
// that the largest cache would not hold a whole segment of it.
func (p *Planner) busySpan(s *protocol.Segment, e *rangeState) uint64 {
	span := p.world.Written - e.written
	if float64(span)*float64(s.Limit) > float64(p.cfg.MaxCacheBytes)*float64(min(s.Filled, s.Limit)) {
		return 0
	}
	return span
}

// readFromCache arranges that the records of job j are read while they are cached. The job itself
// is due at the given time, which is wait after the segment's end.
func (p *Planner) readFromCache(e *rangeState, j *Job, due, wait protocol.Time) {
	s := &j.Segment
	span := p.busySpan(s, e)
	if !e.hashed && len(e.objects) == 0 && !s.Holed {
		p.cache.longest = max(p.cache.longest, span)
	}
	fill := e.complete - e.seen
	if fill == 0 && span >= s.Limit/2 {
		fill = p.now - p.cache.ticked // the segment was written between two ticks
	}
	if !s.Complete || s.Holed || !p.outrunsCache(max(span, s.Limit), fill, max(wait, p.cfg.Grace/2)) {
		return
	}
	j.Within = fill // as fast as the records arrived
	if span > p.cfg.CacheBytes {
		j.Within = 1 // pauses would cost memory
	}
	if due > p.now && s.Rank != 0 && !e.hashed && !e.busy {
		ahead := *j
		ahead.HashOnly = true
		e.busy = p.dispatch(ahead)
	}
}

// outrunsCache reports whether a segment that has just become complete will leave a cache of the
// normal size within the given time. Its span took the time fill to write.
//
// Slower logs are not hashed early. Their nodes then work at different times, and the quorum hides
// the delay that this causes.
func (p *Planner) outrunsCache(span uint64, fill, within protocol.Time) bool {
	if fill <= 0 || span >= p.cfg.MaxCacheBytes {
		return false
	}
	return (1+float64(within)/float64(fill))*float64(span) > float64(p.cfg.CacheBytes)
}
