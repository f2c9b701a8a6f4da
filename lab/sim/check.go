package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// checker collects the results that clients observe and passes them to one checker per safety
// property (properties.go). Each of those keeps its own history and compares record contents. They
// know nothing about the nodes, the protocol or the metadata.
type checker struct {
	logs  map[protocol.LogID]*logHistory
	fail  func(rule string, format string, args ...any)
	count *counters
	// record returns the trim point and the lost ranges from a log's metadata, bypassing all
	// faults. A deleted log has neither.
	record func(protocol.LogID) (trimBefore protocol.LSN, lost protocol.LostRanges)
}

// logHistory holds the observations and the property checkers of one log.
type logHistory struct {
	name  string
	acked protocol.LSN // the highest LSN acknowledged to a writer

	trimAsked protocol.LSN        // the highest trim point that a client asked for
	expired   protocol.LSN        // the highest trim point that retention set
	lost      protocol.LostRanges // every lost range that the metadata has ever listed
	// forgotten maps the first LSN of a lost range to the epoch in which a trim removed the range
	// from the metadata. Later opens, and the nodes that they activate, do not know the range. That
	// is harmless, because clients must not read trimmed records.
	forgotten map[protocol.LSN]protocol.Epoch
	consents  map[protocol.Epoch]bool        // epochs whose opens were allowed to give up missing records
	dead      bool                           // the deletion was confirmed; no later append may be acknowledged
	late      map[protocol.LSN][]observation // appends after the deletion, by writers that have not noticed it

	s1 stays
	s2 unique
	s3 prefix
	s4 onlyCommitted
	s5 oneEpoch
	s6 nothingLost
}

// observation is a record that a client appended or saw in the log.
type observation struct {
	data  []byte
	who   string
	epoch protocol.Epoch
}

// openFact is a completed open, or a tail that a reader determined using an epoch's metadata.
type openFact struct {
	epoch       protocol.Epoch
	start, tail protocol.LSN
	who         string
}

// complaint describes a violation. The empty string means that there is none.
type complaint string

func complain(format string, args ...any) complaint { return complaint(fmt.Sprintf(format, args...)) }

func newChecker(count *counters, fail func(rule, format string, args ...any)) *checker {
	return &checker{logs: map[protocol.LogID]*logHistory{}, fail: fail, count: count,
		record: func(protocol.LogID) (protocol.LSN, protocol.LostRanges) { return 1, nil }}
}

// accepted returns the range that contains lsn, if the log's owner accepted its loss. No guarantee
// applies to such a range, even for a client that has not read the metadata since.
func (h *logHistory) accepted(lsn protocol.LSN) (protocol.Lost, bool) {
	if len(h.consents) == 0 {
		return protocol.Lost{}, false
	}
	l, ok := h.lost.At(lsn)
	return l, ok && h.consents[l.Epoch]
}

// recorded notes the lost ranges in a new version of the log's metadata, which shows the given
// epoch as the latest. A range may disappear from the metadata once it is trimmed.
func (h *logHistory) recorded(epoch protocol.Epoch, lost protocol.LostRanges) {
	for _, l := range h.lost {
		_, still := lost.At(l.From)
		if _, ok := h.forgotten[l.From]; !still && !ok {
			h.forgotten[l.From] = epoch
		}
	}
	for _, l := range lost {
		if _, ok := h.lost.At(l.From); !ok {
			h.lost = append(h.lost, l)
			slices.SortFunc(h.lost, func(a, b protocol.Lost) int { return cmp.Compare(a.From, b.From) })
		}
	}
}

// consented notes that the open of an epoch may give up missing records.
func (c *checker) consented(log protocol.LogID, epoch protocol.Epoch) {
	h := c.log(log)
	if h.consents == nil {
		h.consents = map[protocol.Epoch]bool{}
	}
	h.consents[epoch] = true
}

// trimming notes that a client has requested a trim.
func (c *checker) trimming(log protocol.LogID, before protocol.LSN) {
	h := c.log(log)
	h.trimAsked = max(h.trimAsked, before)
}

// deleted notes that the log's deletion was confirmed to a client.
func (c *checker) deleted(log protocol.LogID) {
	h := c.log(log)
	h.dead = true
}

// dataLoss notes that a reader found lsn listed as lost in the log's metadata.
func (c *checker) dataLoss(log protocol.LogID, lsn protocol.LSN, who string) {
	h := c.log(log)
	c.count.add(&c.count.LossReads)
	if _, ok := h.accepted(lsn); !ok {
		c.fail("A5", "log %s: %s was told that LSN %d is lost, but no owner accepted the loss", h.name, who, lsn)
	}
}

// trimmedRead notes that a reader found lsn trimmed.
func (c *checker) trimmedRead(log protocol.LogID, lsn protocol.LSN, who string) {
	h := c.log(log)
	c.count.add(&c.count.TrimmedReads)
	if lsn >= max(h.trimAsked, h.expired) {
		c.fail("A5", "log %s: %s was told that LSN %d is trimmed, but clients trimmed to %d and retention to %d",
			h.name, who, lsn, h.trimAsked, h.expired)
	}
}

// resurrected checks a record that a node serves. The node must not serve an LSN that was recorded
// as lost in or before its activated epoch. The exception is a range that was trimmed before that
// epoch began, because the node never learned of it.
func (c *checker) resurrected(log protocol.LogID, lsn protocol.LSN, activated protocol.Epoch, who string) {
	h := c.log(log)
	l, ok := h.accepted(lsn)
	trimmedAt, trimmed := h.forgotten[l.From]
	if ok && activated >= l.Epoch && (!trimmed || activated <= trimmedAt) {
		c.fail("P5", "log %s: LSN %d was recorded as lost at epoch %d, and %s at epoch %d serves it",
			h.name, lsn, l.Epoch, who, activated)
	}
}

func (c *checker) log(id protocol.LogID) *logHistory {
	h := c.logs[id]
	if h == nil {
		h = &logHistory{
			forgotten: map[protocol.LSN]protocol.Epoch{},
			late:      map[protocol.LSN][]observation{},
			s1:        stays{},
			s2:        unique{},
			s3:        prefix{appended: map[protocol.LSN][]observation{}},
			s6:        nothingLost{},
		}
		h.s4 = onlyCommitted{
			appended: map[protocol.LSN][]observation{},
			seen:     map[protocol.LSN]observation{},
			marks:    map[string]protocol.LSN{},
		}
		c.logs[id] = h
	}
	return h
}

// report fails the run unless the complaint is empty.
func (c *checker) report(h *logHistory, rule string, what complaint) {
	if what != "" {
		c.fail(rule, "log %s: %s", h.name, string(what))
	}
}

// assigned notes that a writer assigned lsn to data.
func (c *checker) assigned(log protocol.LogID, epoch protocol.Epoch, lsn protocol.LSN, data []byte) {
	h := c.log(log)
	t := observation{bytes.Clone(data), "", epoch}
	h.s3.assigned(lsn, t)
	h.s4.assigned(lsn, t)
	if h.dead {
		h.late[lsn] = append(h.late[lsn], t)
		c.count.add(&c.count.LateForDeleted)
	}
}

// acked notes that lsn was acknowledged to a writer.
func (c *checker) acked(log protocol.LogID, epoch protocol.Epoch, lsn protocol.LSN, data []byte, who string) {
	h := c.log(log)
	c.count.add(&c.count.Commits)
	// The LSN may have been assigned to a different record earlier, so compare the contents. The
	// acknowledged record was appended in this epoch or an earlier one.
	if slices.ContainsFunc(h.late[lsn], func(t observation) bool {
		return t.epoch <= epoch && bytes.Equal(t.data, data)
	}) {
		c.fail("A5", "log %s: LSN %d was assigned after the log was deleted, and acknowledged to %s", h.name, lsn, who)
	}
	t := observation{bytes.Clone(data), who, epoch}
	c.report(h, "S2", h.s2.acked(lsn, t))
	c.report(h, "S1", h.s1.acked(lsn, t))
	c.report(h, "S5", h.s5.acked(lsn, t))
	c.report(h, "S4", h.s4.acked(lsn, t))
	h.s6.acked(lsn, t)
	h.acked = max(h.acked, lsn)
}

// read notes that a reader returned a record.
func (c *checker) read(log protocol.LogID, lsn protocol.LSN, data []byte, who string) {
	h := c.log(log)
	if _, ok := h.accepted(lsn); ok {
		return
	}
	c.report(h, "S1", h.s1.read(lsn, data, who))
	c.report(h, "S3", h.s3.read(lsn, data, who))
	c.report(h, "S4", h.s4.read(lsn, data, who))
}

// opened notes a completed open. All records up to tail are committed, and no record of an older
// epoch may appear after tail.
func (c *checker) opened(log protocol.LogID, epoch protocol.Epoch, start, tail protocol.LSN, who string) {
	h := c.log(log)
	o := openFact{epoch, start, tail, who}
	c.report(h, "S1", h.s1.opened(o))
	c.report(h, "S3", h.s3.opened(o))
	c.report(h, "S5", h.s5.opened(o))
	c.report(h, "S4", h.s4.opened(o))
}

// tailRead notes the tail that a reader determined using an epoch's metadata. The argument "before"
// is the highest LSN that had been acknowledged when the read began. To be linearizable, the tail
// must be at least that high.
func (c *checker) tailRead(log protocol.LogID, epoch protocol.Epoch, before, tail protocol.LSN, who string) {
	h := c.log(log)
	c.report(h, "S4", h.s4.tailRead(before, openFact{epoch: epoch, tail: tail, who: who}))
}

// watermark notes the highest LSN that a reader knows to be committed.
func (c *checker) watermark(log protocol.LogID, lsn protocol.LSN, who string) {
	h := c.log(log)
	c.report(h, "S4", h.s4.watermark(lsn, who))
}

// lost notes that a reader found no copy of a committed record.
func (c *checker) lost(log protocol.LogID, lsn protocol.LSN, who string) {
	h := c.log(log)
	if _, ok := h.accepted(lsn); ok {
		return
	}
	c.report(h, "S6", h.s6.lost(lsn, who))
}

// final compares a whole log, read after the world has healed, with all earlier observations. Every
// record must be present unless it was trimmed or the owner accepted its loss.
func (c *checker) final(log protocol.LogID, tail protocol.LSN, got map[protocol.LSN][]byte, who string) {
	h := c.log(log)
	trimBefore, lost := c.record(log)
	if n := max(h.trimAsked, h.expired, 1); trimBefore > n {
		c.fail("A5", "log %s: trimmed before LSN %d, and nobody asked for more than %d", h.name, trimBefore, n)
	}
	for _, l := range lost {
		if !h.consents[l.Epoch] {
			c.fail("P5", "log %s: LSNs [%d,%d] are on record as lost at epoch %d, but no owner accepted the loss",
				h.name, l.From, l.To, l.Epoch)
		}
	}
	left := kept(trimBefore, tail, lost)
	c.report(h, "S6", h.s6.final(left, tail, got, who))
	for _, r := range left {
		for lsn := r.From; lsn <= r.To && got[lsn] != nil; lsn++ {
			c.count.add(&c.count.FinalRecords)
			c.read(log, lsn, got[lsn], who)
		}
	}
	c.report(h, "S4", h.s4.final(tail, who))
	c.report(h, "S1", wholeBatches(left, tail, got, who))
}

// kept returns the ranges of a log that are neither trimmed nor lost, in ascending order.
func kept(trimBefore, tail protocol.LSN, lost protocol.LostRanges) (out []protocol.Range) {
	for x := max(trimBefore, 1); x <= tail; {
		if l, ok := lost.At(x); ok {
			x = l.To + 1
			continue
		}
		end := min(tail, lost.Next(x)-1)
		out = append(out, protocol.Range{From: x, To: end})
		x = end + 1
	}
	return out
}
