package protocol

import (
	"errors"
	"fmt"
	"strings"
)

// ErrNotOnRecord means that the open can never complete, because too many nodes find no record of
// the open in their object store. The client acquired its token in a different store, or in a copy
// of the nodes' store.
var ErrNotOnRecord = errors.New("the log's nodes use another object store than this client")

// refusedBy records a node's refusal. It fails the open if StatusNotOnRecord refusals leave too few
// nodes for a quorum.
func (o *Opener) refusedBy(c *contact, s Status) {
	c.refused = s
	if s != StatusNotOnRecord {
		return
	}
	recorded, target := len(o.cfg.Recorded), len(o.cfg.Target)
	var names []string
	for i := range o.contacts {
		if c := &o.contacts[i]; c.refused == StatusNotOnRecord {
			names = append(names, string(c.member.Node))
			if c.recorded {
				recorded--
			}
			if c.target {
				target--
			}
		}
	}
	if recorded < o.qr() || target < o.cfg.TargetQw {
		o.fail(fmt.Errorf("%w: the open of log %s at epoch %d is not on record in the object store of %s. Nothing was "+
			"written. If this client's store is a copy, give the copy log nodes of its own; otherwise give client and "+
			"nodes the same store and root",
			ErrNotOnRecord, o.cfg.Log, o.cfg.Epoch, strings.Join(names, ", ")))
	}
}

// Lacks describes what the open is waiting for. It does not name the nodes that have not replied at
// all.
func (o *Opener) Lacks() string {
	out := o.missing
	if out == "" {
		out = fmt.Sprintf("%d of %d recorded nodes answered, need %d", o.voters(), len(o.cfg.Recorded), o.qr())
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
