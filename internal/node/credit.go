package node

import "github.com/btrlog/btrlog/internal/protocol"

// creditor feeds a shard's queue to the rule that steers its credit (CR1), and shares that credit
// among tenants. Only the shard's thread uses it.
type creditor struct {
	protocol.Creditor
	crowd int // at the last change, one tenant had so many senders waiting
}

// note takes the end of a turn, whose batch has some bytes while the given senders still wait.
func (c *creditor) note(now protocol.Time, batch int, waiting *senders) {
	if !c.NoteBatch(now, batch) {
		return
	}
	c.crowd = 1
	for _, s := range waiting.byKey {
		c.NoteQueued(s.queued)
		c.crowd = max(c.crowd, s.group.senders)
	}
	c.Steer(now)
}

// grant returns the credit for a client of the given tenant. A tenant with fewer clients gets more
// for each, so that it can use all its turns.
func (c *creditor) grant(of *tenant, waiting *senders) uint32 {
	credit := c.Credit()
	if credit == 0 || of == nil && len(waiting.byTenant) <= 1 {
		return uint32(credit)
	}
	clients := 1
	if group := waiting.byTenant[of]; group != nil {
		clients = group.senders
	}
	return uint32(min(max(credit, credit*int64(c.crowd)/int64(clients)), protocol.MostCredit))
}

// steerCredit runs at the end of each turn. A lone log delays no other, and so gets no limit.
func (s *scheduler) steerCredit(now protocol.Time, batchBytes int) {
	before := s.creditor.Credit()
	if s.hasSeveralLogs(now) {
		s.creditor.note(now, batchBytes, &s.backlog.senders)
	} else {
		s.creditor.Reset(now)
	}
	if credit := s.creditor.Credit(); credit != before {
		s.metrics.Credit.Store(uint32(credit))
	}
}
