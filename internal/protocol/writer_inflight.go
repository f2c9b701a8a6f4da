package protocol

// inFlight tracks the sends that are not committed yet, to decide when the next record is sent.
//
// A send costs the writer one system call and each node one message, whatever its size. Records
// therefore share a send when they arrive faster than the acks. But a record is never held back
// just to wait for further records, because they may not come. The rules are:
//
//   - While fewer than WriterConfig.Flights sends are in flight (not committed), a record is sent
//     at once. A caller that appends one record at a time is never delayed (FL1).
//   - Otherwise the record is held back. All held records are sent when the oldest send commits, so
//     acks set the pace and no timer is needed. The record would have waited for that commit at the
//     nodes anyway (FL2).
//   - A full datagram is sent at once and does not count as in flight. It already spreads its cost
//     over as many records as possible (FL3).
//   - When a send times out, the held records are sent too. This way they do not wait for the ack
//     of a message that the network has lost, and even a sole surviving node receives every
//     assigned LSN (FL4).
//   - After a call of Widen, rule FL3 uses a larger size limit while more than widenAbove full
//     datagrams are uncommitted. A busy writer then makes a few large sends. With less data in
//     flight, records would wait too long for such a send to fill. With far more, the limit doubles
//     (FL5).
//   - In a burst, only one send is in flight under FL1, and FL5's limit applies at once. The driver
//     declares a burst while records come quickly and nobody waits for them (FL7).
//   - A burst that has waited for its turn on a crowded shard holds back even its first record, for
//     gatherFor at most. The turn then costs one message and one ack (FL8).
//   - So does a large group of callers that a commit has released, until they have all run (FL10).
//
// This is Minshall's variant of Nagle's algorithm (RFC 896), with K small sends in flight instead
// of one. A record waits for at most about 1/K of a round trip, and each round trip has at most K
// small sends. With K = 1 a record waits for a whole round trip while the nodes may be idle.
// A smaller K gives higher rates when the CPUs are the limit, but with K = 1 two to four appends in
// flight wait for each other, and take about half as long again.
//
// A held record already has its LSN and its position in a segment, so nothing else depends on when
// it is sent. It commits in order (P9), its LSN is spent (P10), and it counts against the window.
// The writer expects no acks above lastSent.
type inFlight struct {
	lastSent  LSN             // highest LSN sent; higher ones are held back
	heldBytes int             // encoded size of the held records
	count     int             // number of sends in flight that did not fill a datagram
	ends      [maxFlights]LSN // last LSN of each such send, oldest first
	burst     bool
	// gather is how many bytes may be held until gatherUntil, whatever is in flight (FL8).
	gather      int
	gatherUntil Time
}

const (
	defaultFlights = 4
	maxFlights     = 8
	widenAbove     = 12
	gatherFor      = 2 * Millisecond
)

// begin starts tracking a send that ends at the given LSN, unless that LSN is already committed.
func (f *inFlight) begin(end, committed LSN) {
	if end > committed {
		f.ends[f.count] = end
		f.count++
	}
}

// dropCommitted stops tracking the sends that are committed.
func (f *inFlight) dropCommitted(committed LSN) {
	done := 0
	for done < f.count && f.ends[done] <= committed {
		done++
	}
	if done > 0 {
		f.count = copy(f.ends[:], f.ends[done:f.count])
		clear(f.ends[f.count:]) // the explorer needs equivalent states to compare equal
	}
}

// Held returns the number of records that have an LSN but have not been sent yet.
func (w *Writer) Held() int { return int(w.next - 1 - w.inFlight.lastSent) }

// InBurst reports whether rule FL7 applies.
func (w *Writer) InBurst() bool { return w.inFlight.burst }

// WouldHold reports whether an append of so many records and payload bytes would only join the held
// records of a burst. It would then send nothing, and leave NextTick as it is or later (FL9).
func (w *Writer) WouldHold(records, bytes int) bool {
	size := bytes + records*(w.addedBytes+RecordOverhead)
	// The held records are sent as soon as another append of this size would not fit.
	return w.inFlight.burst && w.inFlight.heldBytes > 0 && !w.maySend() && w.fits(2*records, 2*size)
}

// SetBurst begins or ends a burst (FL7). At its end, the held records are sent if FL1 allows it.
func (w *Writer) SetBurst(now Time, on bool) {
	ends := w.inFlight.burst && !on
	if ends {
		w.inFlight.gather = 0
	}
	if w.inFlight.burst = on; ends && w.err == nil {
		w.sendAfterCommit(now)
	}
}

// Gather begins a burst whose messages have up to the given size (FL8, FL10).
func (w *Writer) Gather(now Time, bytes int) {
	w.inFlight.burst = true
	w.inFlight.gather = bytes
	w.inFlight.gatherUntil = now + gatherFor
}

// gatherEnd returns when the caller has had enough time to fill the messages of its turn.
func (w *Writer) gatherEnd() Time {
	if w.inFlight.gather == 0 {
		return never
	}
	return w.inFlight.gatherUntil
}

// maySend reports whether another small send may be in flight.
func (w *Writer) maySend() bool {
	if w.inFlight.gather > 0 {
		return false
	}
	return w.inFlight.count == 0 || w.inFlight.count < w.cfg.Flights && !w.inFlight.burst
}

// fits reports whether further records, with the given count and total size in bytes, fit into one
// datagram with the held records.
func (w *Writer) fits(count, size int) bool {
	limit := w.cfg.BlockBytes
	if w.wideBlockBytes > limit && (w.inFlight.burst || w.uncommittedBytes > widenAbove*limit) {
		limit = min(max(w.wideBlockBytes, w.uncommittedBytes/8), 2*w.wideBlockBytes)
	}
	return w.inFlight.heldBytes+size <= max(limit, w.inFlight.gather) && w.Held()+count <= MaxBatchRecords
}

// sendHeldIfFull sends the held records if the next record or batch does not fit into their
// datagram.
func (w *Writer) sendHeldIfFull(now Time, count, size int) {
	if w.inFlight.heldBytes > 0 && !w.fits(count, size) {
		w.sendHeld(now)
	}
}

// sendOrHold sends the newest record or batch, or holds it back (FL1 to FL3).
func (w *Writer) sendOrHold(now Time, count, size int) {
	w.inFlight.heldBytes += size
	switch {
	case w.maySend():
		w.sendHeld(now)
		w.inFlight.begin(w.inFlight.lastSent, w.committed)
	case !w.fits(count, size): // another one of this size would not fit
		w.sendHeld(now)
	}
}

// sendAfterCommit sends the held records if a send in flight has committed (FL2).
func (w *Writer) sendAfterCommit(now Time) {
	w.inFlight.dropCommitted(w.committed)
	if w.inFlight.heldBytes > 0 && w.maySend() {
		w.sendHeld(now)
		w.inFlight.begin(w.inFlight.lastSent, w.committed)
	}
}

// sendHeld sends the held records in as few messages as the segment boundaries allow.
func (w *Writer) sendHeld(now Time) {
	for x := w.inFlight.lastSent + 1; x < w.next; {
		first := w.slot(x)
		last := x
		for last+1 < w.next && w.slot(last+1).segStart == first.segStart {
			last++
		}
		w.sendNew(now, x, last)
		x = last + 1
	}
	w.inFlight.lastSent, w.inFlight.heldBytes = w.next-1, 0
}

// sendNew queues [from, to] for every member that accepts appends.
func (w *Writer) sendNew(now Time, from, to LSN) {
	for x := from; x <= to; x++ {
		w.slot(x).sentAt = now
	}
	for i := range w.nodes {
		n := &w.nodes[i]
		if n.refusal != StatusOK || !n.activated || now-n.lastHeard > downAfter && n.firstUnacked < from {
			continue // resends let the node catch up once it replies
		}
		w.outbox = append(w.outbox, Send{Node: i, Kind: SendAppend, From: from, To: to})
		n.sent = max(n.sent, to)
		n.watermarkSent = w.committed
		if n.firstUnacked == from {
			n.resendAt = now + n.rto
			n.lastHeard, n.lastAnswered = now, now // silence counts from the first unacknowledged append
		}
	}
}

// TakeSends moves the queued sends to dst and returns the extended slice. It merges adjacent
// appends that go to the same node, up to a size of BlockBytes.
func (w *Writer) TakeSends(dst []Send) []Send {
	var last [MaxEnsemble]int // per member: 1 + the index of its last send in dst
	for _, s := range w.outbox {
		if s.Kind == SendAppend {
			if s.From < w.low {
				continue // committed and evicted in the meantime; the resend timer handles the rest
			}
			if i := last[s.Node]; i > 0 && w.joins(dst[i-1], s) {
				dst[i-1].To = s.To
				continue
			}
		}
		dst = append(dst, s)
		last[s.Node] = len(dst)
	}
	w.outbox = w.outbox[:0]
	return dst
}

func (w *Writer) joins(p, s Send) bool {
	return p.Kind == SendAppend && p.To+1 == s.From && p.Again == s.Again &&
		w.slot(p.From).segStart == w.slot(s.To).segStart &&
		s.To-p.From < MaxBatchRecords &&
		int(w.slot(s.To).segOff-w.slot(p.From).segOff)+EncodedSize(len(w.slot(s.To).data)) <= w.cfg.BlockBytes
}

// HasSends reports whether messages are queued for TakeSends.
func (w *Writer) HasSends() bool { return len(w.outbox) > 0 }

// Flush queues the records that were held back while earlier sends were in flight. A driver may
// delay TakeSends so that several logs share a packet. After the delay, the driver calls Flush so
// that the held records join the shared packet.
func (w *Writer) Flush(now Time) {
	if w.err == nil {
		w.shared = true
		w.sendHeld(now)
	}
}
