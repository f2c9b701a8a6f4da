package protocol

// Glance is the part of a log's state that monitoring needs. It needs no allocation.
type Glance struct {
	Name                         string
	Activated                    Epoch
	Closed                       bool          // the activated epoch's writer has closed the log
	Peers                        []Incarnation // valid until the shard's next step
	Archived, Watermark, Highest LSN
	UnarchivedBytes              uint64
	OldestAge                    Time // of the oldest record that is not archived
	LastAppend                   Time
}

// Glance describes one log. It returns false for a log that is unknown, deleted or never activated.
func (s *Shard) Glance(log LogID, now Time) (Glance, bool) {
	l := s.logs[log]
	if l == nil || l.deleted || l.activated == 0 {
		return Glance{}, false
	}
	g := Glance{Name: l.settings.Name, Activated: l.activated, Closed: l.end != 0, Peers: l.settings.Peers,
		Archived: l.archived, Watermark: l.watermark, LastAppend: l.lastAppend}
	top, _ := l.stored.highest()
	g.Highest = max(top, l.watermark)
	for i := range l.stored {
		runs := l.stored[i].runs
		for j := len(runs) - 1; j >= 0 && runs[j].To > l.archived; j-- {
			g.UnarchivedBytes += runs[j].bytesAbove(l.archived)
		}
	}
	if l.oldest != 0 {
		g.OldestAge = now - l.oldest
	}
	return g, true
}

// StoredRun is a range of consecutive LSNs that a node stores under one label and in one segment.
type StoredRun struct {
	Label    Epoch
	From, To LSN
}

// LastRuns returns at most limit of a log's newest runs, newest first.
func (s *Shard) LastRuns(log LogID, limit int) (out []StoredRun) {
	l := s.logs[log]
	if l == nil {
		return nil
	}
	for i := len(l.stored) - 1; i >= 0; i-- {
		runs := l.stored[i].runs
		for j := len(runs) - 1; j >= 0 && len(out) < limit; j-- {
			out = append(out, StoredRun{l.stored[i].label, runs[j].From, runs[j].To})
		}
	}
	return out
}
