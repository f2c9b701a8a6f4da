package archiver

import "github.com/btrlog/btrlog/internal/protocol"

// backoff estimates how long to wait before taking over a complete segment from the node ranked
// before this one. While archiving is fast, the wait is one grace period. With a slow store or
// network, a fixed wait would make every node upload every segment. That would triple the load on a
// store that is already overloaded. So a node assumes that the other nodes need as long to archive
// a segment as it does. It estimates that time in the way RFC 6298 estimates a retransmission
// timeout.
type backoff struct {
	mean, dev protocol.Time // of the segments that this node has archived first
}

// maxBackoff limits the wait, in grace periods, because the other node may really be down.
const maxBackoff = 15

// observe notes how long this node took to archive one of its segments, measured from when the
// segment became complete. The time is capped at the longest wait. Otherwise a segment that had to
// wait out an outage of an hour would distort the estimate for dozens of segments.
func (h *backoff) observe(grace, d protocol.Time) {
	d = min(d, maxBackoff*grace)
	if h.mean == 0 {
		h.mean, h.dev = d, d/2
		return
	}
	off := d - h.mean
	h.dev += (max(off, -off) - h.dev) / 4
	h.mean += off / 8
}

// wait returns how long to wait per rank. The "pending" argument is how long the oldest complete
// segment of this node has been waiting to be archived.
func (h *backoff) wait(grace, pending protocol.Time) protocol.Time {
	// Use twice the mean, because a node's segments queue behind each other, and another node may
	// have a longer queue.
	return max(grace, min(max(2*h.mean+4*h.dev, 2*pending), maxBackoff*grace))
}
