package protocol

// An idle writer frees most of its memory, because one process may have ten thousand writers.
const (
	// If every member has acknowledged every record, a writer becomes idle once idleAfter has
	// passed since its last append. Otherwise it keeps the records that slow members lack until
	// idleAnyway has passed (P15).
	idleAfter  = 30_000 * Millisecond
	idleAnyway = 600_000 * Millisecond
	// idleRecords and idleBytes limit the cache of recent records that an idle writer keeps.
	idleRecords = 16
	idleBytes   = 16 << 10
)

// idleAt returns when the writer becomes idle. It returns the constant "never" if the writer is
// idle already or has uncommitted records.
func (w *Writer) idleAt() Time {
	if w.idle || w.committed != w.next-1 {
		return never
	}
	for i := range w.nodes {
		if w.nodes[i].firstUnacked < w.next {
			return w.lastAppend + idleAnyway
		}
	}
	return w.lastAppend + idleAfter
}

// shrinkIfIdle frees the memory of an idle writer. It evicts only committed records. If a member
// lacks one of them, the member's peers or the archive supply it, as with any dropped backlog.
func (w *Writer) shrinkIfIdle(now Time) {
	if now < w.idleAt() {
		return
	}
	w.idle = true
	for w.low < w.next && (w.next-w.low > idleRecords || w.retainedBytes > idleBytes) {
		w.evictOldest()
	}
	old := *w
	w.ring = make([]slot, idleRecords)
	for x := w.low; x < w.next; x++ {
		s := *old.slot(x)
		s.data = append([]byte(nil), s.data...) // drop the spare capacity left by larger records
		*w.slot(x) = s
	}
	w.outbox, w.slab, w.spare = nil, nil, SpareBuffers{}
	w.DropOlder()
}

// Resting reports whether the writer is idle and has freed its memory. The next append ends this
// state.
func (w *Writer) Resting() bool { return w.idle }
