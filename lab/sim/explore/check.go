package explore

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

func (x *explorer) opened(t *state, c int, e *effect) {
	x.result.Opens++
	if e.epoch > 1 {
		x.result.Takeovers++
	}
	for lsn := e.tail + 1; lsn <= maxLSN; lsn++ {
		if d := t.observed[lsn]; d != 0 && protocol.Epoch(t.appendedIn[d-'a']) < e.epoch {
			x.violated("S1", "w%d opened epoch %d with tail %d, but record %c at LSN %d of epoch %d was committed",
				c+1, e.epoch, e.tail, d, lsn, t.appendedIn[d-'a'])
		}
	}
	for epoch, tail := range t.tails {
		if tail != 0 && (protocol.Epoch(epoch) < e.epoch && tail-1 > uint8(e.tail) ||
			protocol.Epoch(epoch) > e.epoch && tail-1 < uint8(e.tail)) {
			x.violated("S3", "w%d opened epoch %d with tail %d, but epoch %d was opened with tail %d",
				c+1, e.epoch, e.tail, epoch, tail-1)
		}
	}
	t.tails[e.epoch] = uint8(e.tail) + 1
}

// checkNode checks the records that a node serves after a step, and that no committed record is
// lost.
func (x *explorer) checkNode(t *state, i int) {
	for _, f := range x.parts[t.nodes[i]].served {
		x.observe(t, f, fmt.Sprintf("a reader of node %c", 'a'+i))
		for epoch, tail := range t.tails {
			if tail != 0 && uint8(f.lsn) > tail-1 && int(t.appendedIn[f.data-'a']) < epoch {
				x.violated("S3", "node %c serves record %c of epoch %d at LSN %d, after the tail %d of epoch %d",
					'a'+i, f.data, t.appendedIn[f.data-'a'], f.lsn, tail-1, epoch)
			}
		}
	}
	x.checkStored(t)
}

// checkStored checks that every record reported as committed is on some disk (S6).
func (x *explorer) checkStored(t *state) {
	var holds uint64
	for _, n := range t.nodes {
		holds |= x.parts[n].holds
	}
	for lsn, d := range t.observed {
		if d != 0 && holds&(fact{protocol.LSN(lsn), d}).bit() == 0 {
			x.violated("S6", "record %c at LSN %d is committed, and no node has it any more", d, lsn)
		}
	}
}

// observe notes that a writer or reader saw a record as committed.
func (x *explorer) observe(t *state, f fact, who string) {
	switch old := t.observed[f.lsn]; {
	case old == 0:
		t.observed[f.lsn] = f.data
	case old != f.data:
		x.violated("S4", "LSN %d is record %c to somebody, and record %c to %s", f.lsn, old, f.data, who)
	}
}

func (x *explorer) violated(rule, format string, args ...any) {
	if x.result.Rule == "" {
		x.result.Rule, x.result.Message = rule, fmt.Sprintf(format, args...)
	}
}

func (x *explorer) mayWipe(s *state, i int) bool {
	ok := func(e protocol.Ensemble) bool {
		gone, hit := 0, false
		for _, m := range e {
			slot := int(m.Node[0] - 'a')
			if x.parts[s.nodes[slot]].inc != m.Incarnation {
				gone++
			} else if slot == i {
				hit = true
			}
		}
		return !hit || gone+1 <= x.options.Qw-1
	}
	r := &x.records[s.record]
	if !ok(r.ensemble) {
		return false
	}
	for _, c := range s.clients {
		if l := &x.parts[c]; l.opening && l.epoch == r.epoch && !ok(l.target) {
			return false
		}
	}
	return true
}

// trace stores the path to a state in the result.
func (x *explorer) trace(number int) {
	var way []action
	for ; number != 0; number = int(x.parents[number]) {
		way = append(way, x.actions[number])
	}
	for _, a := range slices.Backward(way) {
		line := ""
		switch a.kind {
		case actToken:
			line = fmt.Sprintf("w%d acquires the token for epoch %d", a.part+1, a.arg)
		case actReopen:
			line = fmt.Sprintf("w%d, which is open, acquires the token for epoch %d", a.part+1, a.arg)
		case actMaintain:
			line = fmt.Sprintf("w%d acquires the token for epoch %d, for maintenance", a.part+1, a.arg)
		case actDeliver:
			line = x.describe(&x.messages[a.arg])
		case actInstall:
			line = fmt.Sprintf("w%d's compare-and-swap reaches the object store", a.part+1)
		case actAppend:
			line = fmt.Sprintf("w%d appends record %c", a.part+1, a.arg)
		case actTick:
			line = fmt.Sprintf("w%d's timer", a.part+1)
		case actCrash:
			line = fmt.Sprintf("node %c dies and starts again", 'a'+a.part)
		case actDamage:
			line = fmt.Sprintf("node %c starts again and cannot read record %d@%d any more",
				'a'+a.part, refOf(a.arg).LSN, refOf(a.arg).Label)
		case actWipe:
			line = fmt.Sprintf("node %c gets an empty disk", 'a'+a.part)
		}
		x.result.Trace = append(x.result.Trace, line)
	}
}

// Text formats the result for a terminal.
func (f *Result) Text(o Options) string {
	var b strings.Builder
	fmt.Fprintf(&b, "world: %d nodes, write quorum %d, %d opens (%d by a live writer), %d records, %d crashes, "+
		"%d wiped disks, %d damaged records; loss, duplication and reordering without bound; node symmetry %v\n",
		o.Nodes, o.Qw, o.Writers, o.Reopens, o.Records, o.Crashes, o.Wipes, o.Damages, !o.NoSymmetry && !o.Forwarder)
	if o.Opened {
		b.WriteString("the search starts with an open log\n")
	}
	if o.Forwarder {
		b.WriteString("all nodes but the first are in another zone, where one forwards to the others\n")
	}
	if o.Maintains > 0 {
		fmt.Fprintf(&b, "up to %d of the opens are maintenance\n", o.Maintains)
	}
	if o.Tails {
		b.WriteString("tails are read with the promise\n")
	}
	fmt.Fprintf(&b, "states=%d steps=%d depth=%d parts=%d messages=%d opens=%d takeovers=%d commits=%d cpu=%.1fs\n",
		f.States, f.Steps, f.Depth, f.Parts, f.Messages, f.Opens, f.Takeovers, f.Commits, f.CPU.Seconds())
	if f.Rule != "" {
		fmt.Fprintf(&b, "%v\nafter %d steps, a shortest path:\n",
			violation.Errorf("%s: %s", f.Rule, f.Message), len(f.Trace))
		for i, l := range f.Trace {
			fmt.Fprintf(&b, "%4d  %s\n", i+1, l)
		}
		return b.String()
	}
	if f.Exhausted {
		b.WriteString("exhausted: no state is left, and no rule was broken\n")
	} else {
		b.WriteString("NOT exhausted: the limit of states was reached\n")
	}
	return b.String()
}

// expectedFailure reports whether a correct protocol may end an open with err. Any other error
// means that the nodes' replies contradict the log's metadata.
func expectedFailure(err error) bool {
	return errors.Is(err, protocol.ErrFenced) || errors.Is(err, protocol.ErrUnavailable) ||
		errors.Is(err, protocol.ErrDeleted)
}
