package protocol

import "fmt"

// userEpoch returns the last epoch that was not maintenance (P16).
func (r *register) userEpoch() Epoch {
	if r.displaced != 0 {
		return r.displaced
	}
	return r.epoch
}

// reclaim lets a writer read the log's record, and reopen the log if it is only displaced.
func (w *world) reclaim(c *client) string {
	c.writer.RecordSeen(w.reg.epoch, w.reg.userEpoch(), w.reg.deleted)
	if !c.writer.Displaced() {
		w.pump(c)
		return c.name + " is not displaced"
	}
	if err := w.open(c, nil, 0, nil); err != nil {
		return err.Error()
	}
	return ""
}

// leave lets a node act on what it has read from the log's record (P17).
func (w *world) leave(n *wnode) string {
	w.out.Reset()
	left := n.shard.Leave(n.reviewed.Installed, &w.out)
	w.commit(n)
	w.checkDurable("after " + n.name + " has left")
	if left {
		return n.name + " leaves"
	}
	return n.name + " stays"
}

// readerView is a reader that has been asked for the tail, and has read the log's record.
type readerView struct {
	Merge
	committed LSN // when it was asked
}

func (w *world) view() *readerView {
	v := &readerView{committed: w.oracle.high}
	v.SetView(ReadView{Ensemble: w.reg.ensemble, Qw: w.reg.qw, History: w.reg.history})
	return v
}

// readTail asks the nodes of the view for the log's tail.
func (w *world) readTail(v *readerView) string {
	var replies []*ReadReply
	for _, m := range v.View().Ensemble {
		r := w.hotRead(w.byInc(m.Incarnation), 0, 0)
		v.Observe(r)
		replies = append(replies, r)
	}
	tail, decided, why := v.Tail(v.Highest(replies), replies)
	if !decided {
		return "no tail: " + why
	}
	if tail < v.committed {
		w.oracle.violate("S4: a reader is told the tail %d, but %d was committed before it asked", tail, v.committed)
	}
	return fmt.Sprintf("tail %d", tail)
}
