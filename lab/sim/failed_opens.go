package sim

import (
	"encoding/binary"
	"fmt"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// A world of failing opens checks P18. A writer leaves a full window behind, and open after open
// fails at some point of its repair or after it, as in a crash loop. The nodes have small disks.
// They must not collect the repairs, must lose no record, and must let the next open succeed.

// mostSpareTails bounds what a node keeps under the labels that it has not activated, in windows.
// It needs one for the last installed epoch and one for the open at work. If it has missed the
// records themselves, it may also need parts of a few earlier repairs.
const mostSpareTails = 5

var failingOpens = &focus{name: "failing-opens", plot: (*writerActor).failOpens, adjust: (*params).letOpensFail}

func (p *params) letOpensFail() {
	r := derive(p.seed, "failing opens")
	quorums := pick(r, shape{n: 3, qw: 2}, shape{n: 3, qw: 2}, shape{n: 3, qw: 3}, shape{n: 5, qw: 3})
	p.nodes = quorums.n + r.IntN(2)
	p.n = quorums.n
	p.qw = quorums.qw
	p.failedOpens = pick(r, 2, 5, 40)
	p.writers = 0
	p.budget = 4 * p.lstSegment
	p.reserve = 3 * p.lstSegment
	p.maxRecord = 4000
	p.blockBytes = 1200
	p.netLoss = pick(r, 0, 0.05)
	if r.IntN(2) == 0 {
		p.faults = []weighted{{"power", 1}, {"tear", 1}, {"restart", 1}, {"damage", 1}, {"loseFile", 1}, {"scar", 1}}
	}
}

var errBrokenOff = fmt.Errorf("%w: the opener gives up", protocol.ErrUnavailable)

// breakOff is where an open fails. It never lets the open complete. The nil value lets it.
type breakOff struct {
	repairs     int  // the messages of its repair that are sent at most
	isInstalled bool // it gets as far as its compare-and-swap, if the repair is complete
	activates   int  // the nodes that it then tells
}

// comesBefore reports whether the open fails before it sends a message.
func (b *breakOff) comesBefore(m protocol.Request) bool {
	if b == nil {
		return false
	}
	switch m.(type) {
	case *protocol.Append:
		b.repairs--
		return b.repairs < 0
	case *protocol.Activate:
		b.activates--
		return b.activates < 0
	}
	return false
}

func (b *breakOff) comesIn(stage protocol.Stage) bool {
	return b != nil && stage == protocol.StageInstall && !b.isInstalled
}

// failOpens is the plot. Other faults may keep an open from succeeding, so the audit judges that.
func (a *writerActor) failOpens() {
	w := a.world
	for !w.healed {
		if !a.takeOver() {
			a.rest(100 * millisecond)
			continue
		}
		a.abandonWindow()
		for i := 0; i < w.params.failedOpens && !w.healed; i++ {
			a.failOneOpen()
			a.checkSpareCopies()
		}
	}
	a.cutOff()
}

// abandonWindow appends a window of records. Some may be committed before a node knows it.
func (a *writerActor) abandonWindow() {
	w := a.world
	a.cutOff(a.someNodes()...)
	for range w.params.window {
		data := makePayload(a.rng.Uint64(), 0, 1, pick(a.rng, 100, w.params.maxRecord, w.params.maxRecord))
		if lsn, err := a.writer.Append(w.now, data); err == nil {
			a.assigned(lsn, data)
		}
	}
	a.pump(w.now + between(a.rng, 0, 6*millisecond))
}

func (a *writerActor) failOneOpen() {
	p := a.world.params
	end := &breakOff{
		repairs:     pick(a.rng, a.rng.IntN(p.window*p.n), 100*p.window),
		isInstalled: a.rng.IntN(3) == 0,
	}
	if a.rng.IntN(8) == 0 {
		end.activates = a.rng.IntN(p.qw)
	}

	a.cutOff(a.someNodes()...)
	o := openOptions{timeout: 100 * millisecond, change: a.rng.IntN(8) == 0, breakOff: end}
	if _, err := a.open(a.log, o); err == nil {
		a.world.fail("P7", "log %s opens although at most %d nodes were activated", a.log.name, p.qw-1)
	}
	a.rest(between(a.rng, 0, 10*millisecond))
}

// someNodes returns one node or none.
func (a *writerActor) someNodes() []*node {
	nodes := a.world.nodes
	i := a.rng.IntN(len(nodes) + 1)
	return nodes[i:min(i+1, len(nodes))]
}

// checkSpareCopies counts in the stores, because a stream that the shard has forgotten takes space
// too.
func (a *writerActor) checkSpareCopies() {
	w := a.world
	for _, n := range w.nodes {
		if n.state != nodeUp {
			continue
		}
		status, _ := n.core.Log(a.log.id)
		view := n.core.View()
		var copies uint64
		view.Streams(binary.BigEndian.AppendUint64(nil, uint64(a.log.id)), func(id lst.StreamID) bool {
			if protocol.Epoch(binary.BigEndian.Uint64(id[8:])) > status.Activated {
				stream, _ := view.Stat(id)
				copies += stream.Count
			}
			return true
		})
		// A node that joins the log also gets the records that are not archived yet.
		if status.Activated != 0 && copies > uint64(mostSpareTails*w.params.window) {
			w.fail("P18", "%s keeps %d copies from failed opens of log %s, whose window has %d records",
				n.id, copies, a.log.name, w.params.window)
		}
	}
}
