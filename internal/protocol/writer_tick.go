package protocol

import (
	"errors"
	"fmt"
	"math/bits"
)

// never is a time that no clock reaches.
const never Time = 1<<63 - 1

// Tick runs the timers that are due. It cuts the current segment if that has reached its age limit,
// resends unacknowledged appends and activations, and pushes the watermark if no append has carried
// it.
func (w *Writer) Tick(now Time) {
	if w.err != nil {
		return
	}
	w.cutAged(now)
	if now >= w.gatherEnd() {
		w.inFlight.gather = 0
		w.sendAfterCommit(now)
	}
	for i := range w.nodes {
		w.tickNode(now, i)
	}
	w.shrinkIfIdle(now)
}

// NextTick returns the deadline for the next call of Tick, or the maximum Time if no timer is set.
func (w *Writer) NextTick() Time {
	if w.err != nil {
		return never
	}
	at := w.gatherEnd()
	for i := range w.nodes {
		n := &w.nodes[i]
		if n.refusal != StatusOK {
			continue
		}
		if n.firstUnacked <= w.inFlight.lastSent || !n.activated {
			at = min(at, n.resendAt, w.probeAt(i))
		}
		if w.pushDue(n) {
			at = min(at, max(n.pushAt, w.pushFrom()))
		}
	}
	if w.cfg.SegmentAge > 0 && w.segOff > 0 {
		at = min(at, w.segSince+w.cfg.SegmentAge)
	}
	at = min(at, w.idleAt())
	return at
}

func (w *Writer) pushDue(n *follower) bool {
	return n.activated && n.refusal == StatusOK &&
		(n.watermark < w.committed || n.sealed < w.committedSeal() || n.end < w.end)
}

// committedSeal returns the end of the sealed segment once that is committed, and 0 before. A node
// that learned of it earlier would take the records that are still on their way for a hole.
func (w *Writer) committedSeal() LSN {
	if w.sealed > w.committed {
		return 0
	}
	return w.sealed
}

// cutAged seals a segment that has reached SegmentAge. An idle tail is then archived and
// does not pin a file in a node's store.
func (w *Writer) cutAged(now Time) {
	if w.cfg.SegmentAge > 0 && w.segOff > 0 && now-w.segSince >= w.cfg.SegmentAge {
		w.cutByAge = w.Seal() || w.cutByAge
	}
}

// CutByAge reports whether, since the last call, a segment was cut because of its age.
func (w *Writer) CutByAge() bool {
	cut := w.cutByAge
	w.cutByAge = false
	return cut
}

// SetFlushAge sets the age at which segments are cut. The argument ms is the flush age from the
// log's metadata. Nodes that activate the epoch later also receive the new value.
func (w *Writer) SetFlushAge(ms uint32) {
	w.cfg.Settings.FlushAgeMS, w.cfg.SegmentAge = ms, Time(ms)*Millisecond
}

// Seal ends the current segment unless it is empty, and reports whether it did. Its records may
// still be in flight. The nodes learn of the end from the next record, or from a watermark push.
func (w *Writer) Seal() bool {
	if w.segOff == 0 {
		return false
	}
	w.sealed = w.next - 1
	w.segStart, w.segOff, w.segSince = w.next, 0, 0
	for i := range w.nodes {
		w.nodes[i].pushAt = 0
	}
	return true
}

// Finish seals the segment and notifies the nodes that this writer will assign no more LSNs. That
// way, a node still knows how many records there were even if its disk later loses the newest ones
// (see shard_damage.go). All records must be committed before the call, and none may be appended
// after it.
func (w *Writer) Finish() {
	w.Seal()
	w.end = w.next
	for i := range w.nodes {
		w.nodes[i].pushAt = 0
	}
}

// Settled reports whether every LSN is committed and at least Qw members have made the watermark
// durable. These members must also know that the segment is sealed. After Finish, they must know
// the end LSN too. Once Settled is true, the next writer will find no record with an unknown
// outcome.
func (w *Writer) Settled() bool {
	if w.committed != w.next-1 {
		return false
	}
	confirmed := 0
	for i := range w.nodes {
		if n := &w.nodes[i]; n.watermark >= w.committed && n.sealed >= w.sealed && n.end >= w.end {
			confirmed++
		}
	}
	return confirmed >= w.cfg.Qw
}

func (w *Writer) tickNode(now Time, i int) {
	n := &w.nodes[i]
	switch {
	case n.refusal != StatusOK:
		return // permanent in this epoch: a promise never decreases and an incarnation never returns
	case !n.activated:
		if now >= n.resendAt {
			w.outbox = append(w.outbox, Send{Node: i, Kind: SendActivate})
			w.backoff(n, now)
		}
		return
	case n.firstUnacked <= w.inFlight.lastSent && now >= n.resendAt:
		w.resend(now, i)
	case now >= w.probeAt(i):
		w.probe(i)
	}
	if w.pushDue(n) && now >= n.pushAt && now >= w.pushFrom() {
		w.outbox = append(w.outbox, Send{Node: i, Kind: SendWatermark})
		n.watermarkSent = w.committed
		// The longer a node has been silent, the less often it is asked.
		n.pushAt = now + max(n.rto, minRTO, min(now-n.lastHeard, maxRTO)/2)
		if now-n.lastHeard > downAfter {
			n.pushAt = now + maxRTO
		}
	}
}

// StuckOn reports whether a commit is waiting for member i and that member has neither stored nor
// refused an append for a long time. Its other replies prove nothing, because large appends take
// another path.
func (w *Writer) StuckOn(now Time, i int) bool {
	n, last := &w.nodes[i], w.inFlight.lastSent
	return w.committed < last && n.firstUnacked <= last && now-n.lastAnswered > downAfter
}

// Overdue returns the oldest LSN that member i lacks, if the next Tick would resend to that member.
func (w *Writer) Overdue(now Time, i int) (LSN, bool) {
	n := &w.nodes[i]
	return n.firstUnacked, n.activated && n.firstUnacked <= w.inFlight.lastSent && now >= min(n.resendAt, w.probeAt(i))
}

// InTransit restarts the timers of member i. The driver calls it if it knows that a reliable
// connection still carries the overdue record. The timers back off, because a crowded node gains
// nothing from clients that keep waking up. They also end at round times, so that the logs of a
// client wake it together.
func (w *Writer) InTransit(now Time, i int) {
	n := &w.nodes[i]
	n.rto = min(maxRTO, 2*n.rto)
	n.resendAt = (now + n.rto) | (1<<(bits.Len64(uint64(n.rto))-1) - 1)
	n.probeFrom = n.resendAt
}

func (w *Writer) backoff(n *follower, now Time) {
	n.rto = min(maxRTO, n.rto+n.rto/2)
	n.resendAt = now + n.rto
}

// resend handles a timeout of node i by resending its overdue records. A node that is full or has
// long been silent gets only one append, as a probe. A full node also gets the first uncommitted
// append that it lacks, because it may have room for nothing else (L4).
func (w *Writer) resend(now Time, i int) {
	n := &w.nodes[i]
	w.sendHeld(now) // FL4
	burst := resendBurst
	if n.full || now-n.lastHeard > downAfter {
		burst = 1
	}
	n.resent = 0
	w.sendAgain(now, i, n.firstUnacked, burst)
	if oldest := n.resent; n.full && oldest <= w.committed {
		w.sendAgain(now, i, max(n.firstUnacked, w.committed+1), 1)
		n.resent = oldest // the records in between are still owed
	}
	w.backoff(n, now)
}

// probeAt returns when to resend the oldest uncommitted record to node i, ahead of the timeout.
// With only one record in flight, no later ack can reveal a loss. Waiting for the timeout would be
// slow, because even minRTO lasts a hundred round trips on a fast network. The probe is due after
// the mean round trip plus four mean deviations (RFC 6298), but not before minProbe.
//
// The result is the constant "never" if the node has the record or was already probed with it. The
// same applies if probes have backed off so far that the timeout comes first.
func (w *Writer) probeAt(i int) Time {
	n, x := &w.nodes[i], w.committed+1
	if x > w.inFlight.lastSent || x > n.sent || x < n.firstUnacked || n.refusal != StatusOK || !n.activated {
		return never
	}
	s, wait := w.slot(x), max(minProbe, w.smoothedRTT+4*w.rttDeviation)<<n.probes
	if (s.acks|s.again)>>i&1 != 0 || w.smoothedRTT == 0 || wait >= n.rto {
		return never
	}
	return max(s.sentAt+wait, n.probeFrom)
}

// probe resends the oldest uncommitted record to node i. If the node is merely slow, the probe is a
// duplicate. Each probe therefore doubles the wait for the next one, until the node acknowledges a
// record that was sent only once (Karn's rule).
func (w *Writer) probe(i int) {
	w.sendUnit(i, w.committed+1)
	w.nodes[i].probes++
}

// sendAgain resends overdue appends to node i, starting at LSN x. The argument "burst" limits their
// number. Between two timeouts x only increases, so no record is resent twice.
func (w *Writer) sendAgain(now Time, i int, x LSN, burst int) {
	n, bit := &w.nodes[i], uint16(1)<<i
	for bytes := 0; x <= w.inFlight.lastSent && burst > 0 && bytes < resendBytes; x++ {
		s := w.slot(x)
		if s.acks&bit != 0 {
			continue
		}
		if x <= n.sent && now-s.sentAt < n.rto/2 {
			break // in flight for the first time
		}
		last, sent := w.sendUnit(i, x)
		if sent {
			n.resent = last
			burst, bytes = burst-1, bytes+len(s.data)
		}
		x = last
	}
}

// sendUnit resends record x to node i, together with the rest of its batch, and returns the batch's
// last LSN. A batch is sent whole or not at all.
func (w *Writer) sendUnit(i int, x LSN) (last LSN, sent bool) {
	n, bit := &w.nodes[i], uint16(1)<<i
	first := x
	for w.slot(first).inBatch && first > w.low {
		first--
	}
	for last = x; w.slot(last).more && last < w.inFlight.lastSent; {
		last++
	}
	if w.slot(first).inBatch {
		n.firstUnacked = last + 1 // the start of the batch was evicted, and the rest must not be sent alone
		return last, false
	}
	for y := first; y <= last; y++ {
		w.slot(y).again |= bit
	}
	w.outbox = append(w.outbox, Send{Node: i, Kind: SendAppend, From: first, To: last, Again: true})
	n.sent = max(n.sent, last)
	n.watermarkSent = w.committed
	return last, true
}

// fastRetransmit resends records that were overtaken, without waiting for the timeout. Node i has
// just acknowledged the record with the given LSN, which was sent at the time sentAt. An
// unacknowledged record counts as lost if it was sent more than half a round trip earlier. A
// smaller difference is treated as reordering. Each record is examined once, so a second loss waits
// for the timeout.
func (w *Writer) fastRetransmit(now Time, i int, from LSN, sentAt Time) {
	n, bit := &w.nodes[i], uint16(1)<<i
	if n.refusal != StatusOK || !n.activated {
		return
	}
	burst := resendBurst
	for x := max(n.firstUnacked, n.lossChecked+1); x < from && burst > 0; x++ {
		s := w.slot(x)
		if x > n.sent || s.sentAt+w.smoothedRTT/2 >= sentAt {
			break
		}
		n.lossChecked = x
		if (s.acks|s.again)&bit != 0 {
			continue
		}
		last, sent := w.sendUnit(i, x)
		if sent {
			n.resendAt = now + n.rto
			burst--
		}
		n.lossChecked, x = last, last
	}
}

// Reopened moves a live writer to a new epoch acquired by its own client (P11). Records above the
// recovered tail are resent before any new record, with the same LSNs and bytes (P10, X7).
//
// The caller must first call TokenTaken for each epoch that it acquired, even if the reopen in that
// epoch failed. The call for the last epoch may be omitted.
func (w *Writer) Reopened(now Time, cfg WriterConfig) error {
	if err := checkWriterConfig(&cfg); err != nil {
		return err
	}
	if w.err != nil && !errors.Is(w.err, ErrQuorumLost) {
		return w.err // a writer that has lost the log stays stopped
	}
	if cfg.Epoch != w.token || cfg.Epoch == w.cfg.Epoch {
		if err := w.TokenTaken(cfg.Epoch); err != nil {
			return err
		}
	}
	if cfg.Log != w.cfg.Log || cfg.Tail >= w.next || cfg.Tail < w.committed {
		w.unconfirmed = false
		w.err = fmt.Errorf("%w: the open at epoch %d found tail %d, this writer has assigned LSNs %d to %d",
			ErrFenced, cfg.Epoch, cfg.Tail, w.committed+1, w.next-1)
		return w.err
	}
	if cfg.Tail+1 < w.low {
		w.err = ErrQuorumLost
		return w.err
	}
	cfg.WindowBytes, cfg.Retain, cfg.RetainBytes, cfg.BlockBytes =
		w.cfg.WindowBytes, w.cfg.Retain, w.cfg.RetainBytes, w.cfg.BlockBytes
	cfg.Flights, cfg.SegmentAge = w.cfg.Flights, w.cfg.SegmentAge
	w.cfg, w.unconfirmed = cfg, false
	w.err, w.checkMetadata, w.sealed, w.end, w.smoothedRTT, w.rttDeviation = nil, false, 0, 0, 0, 0
	w.outbox = w.outbox[:0]
	for w.committed < cfg.Tail {
		w.committed++
		w.uncommittedBytes -= len(w.slot(w.committed).data)
		w.retainedBytes += len(w.slot(w.committed).data)
	}
	w.notePosition()
	// The open determined the labels of the copies up to the tail. A slow node gets these copies
	// from its peers or the archive.
	for w.low <= w.committed {
		w.evictOldest()
	}
	w.segStart, w.segOff, w.segSince = cfg.SegStart, cfg.SegOff, now
	w.resetNodes(now)
	end := w.next
	for x := cfg.Tail + 1; x < end; {
		last := x
		size := EncodedSize(len(w.slot(x).data))
		for w.slot(last).more && last+1 < end {
			last++
			size += EncodedSize(len(w.slot(last).data))
		}
		w.next = x
		w.cutFor(size)
		for y := x; y <= last; y++ {
			s := w.slot(y)
			s.segStart, s.segOff, s.acks, s.again = w.segStart, w.segOff, 0, 0
			w.segOff += uint64(EncodedSize(len(s.data)))
		}
		w.next = last + 1
		w.sendNew(now, x, last)
		x = last + 1
	}
	w.next = end
	w.inFlight = inFlight{lastSent: end - 1}
	w.inFlight.begin(end-1, w.committed) // the resent records count as one send in flight
	return nil
}

// pushFrom returns the earliest time at which the watermark may be sent without an append. Such a
// message costs a node as much as an append does. While shards are busy with other logs, the writer
// therefore waits longer for an append that can carry the watermark. The longer wait does not apply
// if the writer has just sealed its segment.
func (w *Writer) pushFrom() Time {
	if w.awaited && w.segOff > 0 {
		return w.lastAppend + awaitedPushDelay
	}
	if w.shared && w.segOff > 0 {
		return w.lastAppend + sharedPushDelay
	}
	return w.lastAppend + pushDelay
}

// ExpectAppend notes that an append waits for its turn. It will carry the watermark,
// so the writer is in no hurry to send that by itself.
func (w *Writer) ExpectAppend() { w.awaited = true }
