package protocol

// A subscription is a Read of a log's state with a special Req, sent on a stream. The driver
// implements it; Shard sees only reads. A node that knows no subscriptions, or declines one,
// replies as to any read and so repeats the Req.
const (
	// SubscribeReq begins or renews a subscription. If To is zero, the node pushes each record that
	// becomes committed. Otherwise it pushes its state once, when its watermark reaches To.
	SubscribeReq uint64 = 1<<63 + iota
	// UnsubscribeReq ends the stream's subscription to the log's records.
	UnsubscribeReq
	// PushReq marks a push, and the reply that accepts a subscription. Their Through is the last
	// LSN that no later push will carry. A subscriber must read what it lacks up to there.
	PushReq
)

// SubscriptionLife is how long a node keeps a subscription that is not renewed.
const SubscriptionLife = 3000 * Millisecond

// Readable returns the watermark up to which reads return a log's records. The second result is
// false for a log that is unknown, deleted or never activated.
func (s *Shard) Readable(log LogID) (LSN, bool) {
	l := s.logs[log]
	if l == nil || l.deleted || l.activated == 0 {
		return 0, false
	}
	return l.readable(), true
}

func (l *nodeLog) readable() LSN { return max(l.watermark, l.announced) }

// Announce lets reads use a new watermark without a write. A writer tells a followed node of each
// commit, and its next append would have to wait for that write. If Announce returns false, the
// message is a repetition, has other news too or is invalid, and the driver must step it.
//
// Acks report only the stored watermark (R10). So the writer sends this one again, with its next
// append or when it is idle, and the node stores it then.
func (s *Shard) Announce(m *Watermark) bool {
	l := s.logs[m.Log]
	status := s.check(l, m.Incarnation, m.Epoch)
	if Mutated(s.rules.AnnounceBeforeActivate) && status == StatusNotActivated && l != nil {
		status = StatusOK
	}
	if status != StatusOK || l.unreachable(m.CLSN) {
		return false
	}
	if m.CLSN <= l.readable() || m.CLSN > MaxLSN || m.Sealed > l.sealed || m.End > l.end {
		return false
	}
	l.announced = m.CLSN
	return true
}
