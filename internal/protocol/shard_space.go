package protocol

// Space specifies which records a shard has disk space for. Promises, activations, watermarks and
// reads are never refused for lack of space (R15).
type Space uint8

const (
	// SpaceFree admits all records.
	SpaceFree Space = iota
	// SpaceRepairs admits only an opener's repairs, so that a log can be opened while its nodes are
	// full. A repair of [R, T] is at most one window long. Ordinary appends and copies (AppendCopy)
	// get StatusNoSpace until space is freed (P14). Copies are made during a membership change and
	// may cover all unarchived records, so they need nodes with free space. The driver makes an
	// exception for copies that unblock archiving; see FillsGap.
	SpaceRepairs
	// SpaceNone admits no records.
	SpaceNone
)

// admits reports whether there is space for appends of kind k.
func (s Space) admits(k AppendKind) bool {
	return s == SpaceFree || s == SpaceRepairs && k == AppendRepair
}

// FillsGap reports whether m carries a copy of a record that this node needs before it can free
// space. The record must be unarchived and have no readable copy here. There are two cases. In the
// first, the local copy is damaged, which may keep its file from being deleted. In the second, the
// record is missing at or below the watermark, and this hole keeps later records from being
// archived. A node that is new to the log has no gaps.
func (s *Shard) FillsGap(m *Append) bool {
	l := s.logs[m.Log]
	if m.Kind != AppendCopy || l == nil || l.deleted || m.Count > MaxBatchRecords || m.First > MaxLSN {
		return false
	}
	top, _ := l.stored.highest()
	for x := max(m.First, l.archived+1); x < m.First+LSN(m.Count); x++ {
		if _, held := l.stored.best(x); !held && (l.suspects(x) || x <= min(top, l.watermark)) {
			return true
		}
	}
	return false
}

// SetShort sets whether the shard is short of disk space. If it is, Archived also drops the copies
// within the window.
func (s *Shard) SetShort(short bool) { s.short = short }

// IsNext reports whether m is an append that a full shard should find room for. It must not lie
// behind a hole that keeps it from committing, and the log must have at most "share" bytes before
// it that are not archived. Records after m do not count, because they wait for m. A log that has
// stored nothing since the time "idle" may exceed its share.
func (s *Shard) IsNext(m *Append, share uint64, idle Time) bool {
	l := s.logs[m.Log]
	if m.Kind != AppendNormal || l == nil || m.First == 0 {
		return false
	}
	if _, held := l.stored.best(m.First - 1); !held && m.First > max(m.CLSN, l.committed())+1 {
		return false
	}
	return l.lastAppend < idle ||
		l.stored.bytesAbove(l.archived) <= share+l.stored.bytesAbove(max(m.First-1, l.archived))
}
