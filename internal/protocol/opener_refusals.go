package protocol

import (
	"errors"
	"fmt"
	"strings"
)

// ErrNotOnRecord means that the open can never complete, because too many nodes report that the
// metadata in their object store does not show this open. The cause is that the client acquired its
// token in a different store, or in a copy of the nodes' store.
var ErrNotOnRecord = errors.New("the log's nodes use another object store than this client")

// ErrCommittedAbsent means that an open waits for a committed record of which it finds no copy.
var ErrCommittedAbsent = errors.New("committed but neither found nor archived")

// Refusal is a status other than StatusOK, as an error.
type Refusal Status

func (r Refusal) Error() string { return Status(r).Explain() }

// ErrNoSpace is the refusal of a node whose disk is full.
const ErrNoSpace = Refusal(StatusNoSpace)

// refusedBy records a node's refusal, which may cite a promised epoch. One refusal proves nothing
// (LY2). The open fails if the metadata confirms it, or if permanent refusals leave too few nodes
// for a quorum.
func (o *Opener) refusedBy(c *contact, s Status, promised Epoch) {
	c.refused = s
	if !endsOpen(s) {
		return
	}
	if s != StatusNotOnRecord && !c.checked {
		c.checked, o.checkRecord = true, true
	}
	recorded, target := len(o.cfg.Recorded), len(o.cfg.Target)
	var names []string
	for i := range o.contacts {
		if c := &o.contacts[i]; endsOpen(c.refused) {
			names = append(names, string(c.member.Node))
			if c.recorded {
				recorded--
			}
			if c.target {
				target--
			}
		}
	}
	switch {
	case recorded >= o.qr() && target >= o.cfg.TargetQw && !Mutated(o.cfg.Rules.BelieveRefusals):
	case s == StatusFenced:
		o.fail(fmt.Errorf("%w: node %s promised epoch %d, this open has %d",
			ErrFenced, c.member.Node, promised, o.cfg.Epoch))
	case s == StatusDeleted:
		o.fail(ErrDeleted)
	default:
		o.fail(fmt.Errorf("%w: the open of log %s at epoch %d is not on record in the object store of %s. Nothing was "+
			"written. If this client's store is a copy, give the copy log nodes of its own; otherwise give client and "+
			"nodes the same store and root",
			ErrNotOnRecord, o.cfg.Log, o.cfg.Epoch, strings.Join(names, ", ")))
	}
}

// endsOpen reports whether a node that refuses with s will never take part in the open.
func endsOpen(s Status) bool {
	return s == StatusFenced || s == StatusDeleted || s == StatusNotOnRecord
}

// NeedsRecordCheck reports whether, since the last call, a node has said that the open is fenced or
// that the log is deleted. If so, the driver must read the log's metadata and call RecordSeen. If
// that read fails, the driver need not retry it, because the compare-and-swap of P7 makes the same
// check. Each node causes at most one read.
func (o *Opener) NeedsRecordCheck() bool {
	c := o.checkRecord && !o.finished()
	o.checkRecord = false
	return c
}

// RecordSeen tells the opener which epoch the log's metadata shows, and whether the log is deleted.
func (o *Opener) RecordSeen(e Epoch, deleted bool) {
	switch {
	case deleted:
		o.fail(ErrDeleted)
	case e > o.cfg.Epoch:
		o.fail(fmt.Errorf("%w: the log's metadata shows epoch %d, this open has %d", ErrFenced, e, o.cfg.Epoch))
	}
}

// Obstacle returns what holds the open up, or nil if it only waits for the nodes to answer. The
// error may match ErrCommittedAbsent or a Refusal.
func (o *Opener) Obstacle() error { return o.missing }

// Lacks describes what the open is waiting for. It does not name the nodes that have not replied at
// all.
func (o *Opener) Lacks() string {
	out := fmt.Sprintf("%d of %d recorded nodes answered, need %d", o.voters(), len(o.cfg.Recorded), o.qr())
	if o.missing != nil {
		out = o.missing.Error()
	}
	for _, c := range o.contacts {
		if c.reply == nil && c.refused != StatusOK {
			out += fmt.Sprintf("; %s says %s", c.member.Node, c.refused.Explain())
		}
	}
	if o.loss.why != "" {
		out += "; " + o.loss.why
	}
	return out
}

// lacks is like Lacks, but also names the nodes that have not replied.
func (o *Opener) lacks() string {
	out := o.Lacks()
	var silent []string
	for _, c := range o.contacts {
		if c.reply == nil && c.refused == StatusOK {
			silent = append(silent, fmt.Sprintf("%s (no answer)", c.member.Node))
		}
	}
	if len(silent) > 0 {
		out += "; missing: " + strings.Join(silent, ", ")
	}
	return out
}
