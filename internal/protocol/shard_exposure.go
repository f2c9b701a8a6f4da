package protocol

// maxHeld bounds the result of Shard.Held.
const maxHeld = 1024

// Held lists the copies that the shard stores above a log's archived-through LSN. If there are too
// many, it lists only the lowest and sets partial.
func (s *Shard) Held(log LogID) (held []Extent, partial bool) {
	l := s.logs[log]
	if l == nil {
		return nil, false
	}
	held, through := l.stored.extents(l.archived, maxHeld)
	return held, through < MaxLSN
}

// Fenced returns a log's activated epoch, and whether the shard has promised a newer one since. The
// shard then stores no appends until an open has finished. The epoch is zero for a log that an
// open is bringing to this shard.
func (s *Shard) Fenced(log LogID) (activated Epoch, fenced bool) {
	l := s.logs[log]
	if l == nil || l.deleted || s.HasLeft(log) {
		return 0, false
	}
	return l.activated, l.promised > l.activated
}

// Exposure describes the committed records of a log that are not archived, as one node sees them.
type Exposure struct {
	// Settings belongs to the shard. It is valid until the next step.
	Settings *Settings
	// HeldBytes and LackingBytes estimate the size of the records that the node stores and lacks.
	// Each is at least 1 if there is such a record.
	HeldBytes, LackingBytes uint64
}

// Exposure returns a log's exposure. The result is false if the log was never activated here or is
// deleted. Exposure allocates only if the log has holes or records of several epochs.
func (s *Shard) Exposure(log LogID) (Exposure, bool) {
	l := s.logs[log]
	if l == nil || l.deleted || l.activated == 0 {
		return Exposure{}, false
	}
	e := Exposure{Settings: &l.settings}
	if l.watermark <= l.archived {
		return e, true
	}
	var stored, held, lacking uint64
	for i := range l.stored {
		for _, r := range l.stored[i].runs {
			stored += Range{max(r.From, l.archived+1), r.To}.size()
			held += Range{max(r.From, l.archived+1), min(r.To, l.watermark)}.size()
		}
	}
	if len(l.stored) > 1 || held != uint64(l.watermark-l.archived) {
		for _, r := range without(l.stored.missing(l.archived, l.watermark), l.lost) {
			lacking += Range{r.From, min(r.To, l.watermark)}.size()
		}
	}
	mean := max(1, float64(l.stored.bytesAbove(l.archived))/float64(max(stored, 1)))
	e.HeldBytes, e.LackingBytes = uint64(mean*float64(held)+0.5), uint64(min(mean*float64(lacking)+0.5, 1<<50))
	return e, true
}

// size returns the number of LSNs in r, which is zero if From is above To.
func (r Range) size() uint64 { return uint64(max(r.To+1, r.From) - r.From) }
