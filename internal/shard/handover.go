package shard

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Step is a step of a Handover. Each runs in a batch of one shard, and is durable before the next
// begins. The order is rule SH4:
//
//	step    shard   effect                                 a crash after it keeps the copy of
//	List    source  lists the records                      the source
//	Store   target  stores some; repeated with List        the source
//	Freeze  source  the driver holds the log's requests    the source
//	Store   target  stores the rest, and last the state    the target
//	Drop    source  deletes the state and the records      the target
//	Adopt   target  the state machine learns of the log    the target
//	Resume  source  the driver passes the requests on      the target
//
// If Drop came before the last Store, a crash would lose the log. If the target served it before
// Drop and then lost its disk, the source would answer from an outdated copy, without any doubt.
//
// A handover that is aborted ends with Discard in the target, and with Resume if the log is frozen.
type Step uint8

// The steps. StepDone follows the last one.
const (
	StepList Step = iota
	StepStore
	StepFreeze
	StepDrop
	StepAdopt
	StepResume
	StepDiscard
	StepDone
)

// InTarget reports whether the step runs in the target shard.
func (s Step) InTarget() bool { return s == StepStore || s == StepAdopt || s == StepDiscard }

// Why a handover is aborted. The log then stays in the source, unharmed.
var (
	ErrUnsettled  = errors.New("the log is damaged, deleted, or being taken over")
	ErrNoRoom     = errors.New("the target is short of disk space")
	ErrNotWritten = errors.New("a shard could not write")
	ErrStoreLost  = errors.New("a shard has lost its store")
	ErrOutrun     = errors.New("the log grows faster than it can be copied")
)

const (
	// A log is frozen once a round of copying has needed just one Store. After each patientRounds,
	// one more is accepted, up to maxRounds.
	patientRounds = 8
	maxRounds     = 32
	// maxChunkBytes bounds the records of one Store, because the target's appends wait for it.
	maxChunkBytes = 2 << 20
)

// Handover passes a log from one shard of a node to another while it is written. A node runs one at
// a time. Its driver repeats, until Next returns StepDone:
//
//	h.Run(core)        on the thread of the step's shard, within a batch
//	h.Ended(durable)   on any goroutine, once that batch is durable or has failed
//
// From StepFreeze until StepResume, no request for the log may reach either shard. The source's
// Gate must hold none at StepFreeze.
type Handover struct {
	log      protocol.LogID
	from, to *Core
	step     Step
	err      error

	generation generation // of the source's copy
	state      *protocol.Portable
	copied     protocol.Copied
	todo       []protocol.Extent // of this round
	chunk      chunk
	bytes      uint64

	rounds, stores int  // stores counts within the round
	frozen         bool // the driver holds requests
	begun          bool // the target may store something
	offered        bool // the target may store the state
	decided        bool // it does
}

// chunk holds stored values on their way from one store to the other.
type chunk struct {
	records []chunkRecord
	data    []byte
}

type chunkRecord struct {
	label protocol.Epoch
	lsn   protocol.LSN
	end   int // in data
}

func (p *chunk) size() int { return len(p.data) + len(p.records)*recordOverhead }

// NewHandover returns a handover of a log.
func NewHandover(log protocol.LogID) *Handover { return &Handover{log: log, copied: protocol.Copied{}} }

// Next returns the step that Run performs.
func (h *Handover) Next() Step { return h.step }

// Err returns why the log stays in the source. At StepResume and StepDone, nil means that the
// target owns it.
func (h *Handover) Err() error { return h.err }

// Bytes returns how much has been copied.
func (h *Handover) Bytes() uint64 { return h.bytes }

// Abort makes the remaining steps undo the handover, unless the target's copy is already whole.
func (h *Handover) Abort(why error) {
	if !h.decided && h.err == nil {
		h.err = why
	}
}

// Run adds the next step to the batch of its shard, whose current core is c.
//
// If that shard has lost its store and got a new one, Run leaves the step out. The new store doubts
// every log that it does not know (D1), so the log is safe wherever it ends up.
func (h *Handover) Run(c *Core) {
	side := &h.from
	if h.step.InTarget() {
		side = &h.to
	}
	if *side = cmp.Or(*side, c); *side != c {
		h.Abort(ErrStoreLost)
	}
	h.frozen = h.frozen || h.step == StepFreeze
	if *side != c || c.err != nil || h.err != nil && h.step != StepDiscard {
		return
	}
	c.begin()
	switch h.step {
	case StepList, StepFreeze:
		h.Abort(h.list())
	case StepStore:
		h.Abort(h.store())
	case StepDrop:
		c.cede(h.log)
	case StepAdopt:
		c.arriving = 0
		c.machine.Import(h.state)
	case StepDiscard:
		// The log stays marked as arriving, in case this batch is rolled back.
		c.dropStreams(h.log)
		c.out.Forgotten = append(c.out.Forgotten, h.log)
		c.out.NeedForce = true
	}
}

// Ended chooses the next step, and reads the records that it needs from the source's store.
func (h *Handover) Ended(durable bool) {
	switch {
	case h.step == StepResume:
		h.frozen = false
	case h.step == StepAdopt: // it has written nothing, and a rollback finds the log in the store
		h.step = StepResume
		return
	case !durable && (h.step == StepDrop || h.step == StepDiscard):
		return // again
	case h.step == StepDrop:
		h.step = StepAdopt
		return
	case h.step == StepDiscard:
		h.begun = false
		h.offered = false
	case !durable:
		h.Abort(ErrNotWritten)
	case h.err == nil:
		h.proceed()
		if h.err == nil {
			return
		}
	}
	// A state value that the target may have would outrank whatever the source stores from now on,
	// so it must be gone before the source resumes.
	switch {
	case h.decided || !h.frozen && !h.begun:
		h.step = StepDone
	case h.frozen && !h.offered:
		h.step = StepResume
	default:
		h.step = StepDiscard
	}
}

// proceed follows a List, Freeze or Store that has succeeded.
func (h *Handover) proceed() {
	switch {
	case h.offered:
		h.step = StepDrop
		h.decided = true
	case h.step != StepStore || len(h.todo) > 0:
		h.step = StepStore
		h.stores++
		h.Abort(h.read())
	case h.stores <= 1+h.rounds/patientRounds:
		h.step = StepFreeze
	case h.rounds < maxRounds:
		h.step = StepList
	default:
		h.Abort(ErrOutrun)
	}
}

// list begins a round. Within one epoch, a log only gains records and drops its oldest ones, so
// what was copied stays valid.
func (h *Handover) list() error {
	state := h.from.machine.Export(h.log)
	if state == nil || h.state != nil && state.Epoch != h.state.Epoch {
		return ErrUnsettled
	}
	h.state = state
	h.generation = h.from.generationOf(h.log)
	h.todo = nil
	h.rounds++
	h.stores = 0
	if h.frozen && protocol.Mutated(h.from.rules.HandOverPart) {
		return nil
	}
	h.todo = h.copied.Lacks(state)
	return nil
}

// read fills the chunk. The source may have archived and dropped listed records meanwhile. That is
// an error only in the last round, whose list the target is going to vouch for.
func (h *Handover) read() error {
	p := &h.chunk
	limit := min(maxChunkBytes, int(h.from.full.half/2))
	p.records = p.records[:0]
	p.data = p.data[:0]
	for ; len(h.todo) > 0; h.todo = h.todo[1:] {
		e := &h.todo[0]
		it := h.from.View().Range(streamID(h.log, e.Label), uint64(e.From), uint64(e.To)+1)
		for it.Next() {
			lsn := protocol.LSN(it.Seq())
			if h.frozen && lsn != e.From {
				break
			}
			if len(p.records) > 0 && p.size()+len(it.Value()) > limit {
				return nil
			}
			p.data = append(p.data, it.Value()...)
			p.records = append(p.records, chunkRecord{e.Label, lsn, len(p.data)})
			h.copied.Add(e.Label, lsn)
			e.From = lsn + 1
		}
		if err := it.Err(); err != nil || h.frozen && e.From <= e.To {
			return fmt.Errorf("record %d of label %d: %w", e.From, e.Label, cmp.Or(err, ErrGone))
		}
	}
	return nil
}

// store adds the chunk to the target's batch. With the last one, the copy becomes whole.
func (h *Handover) store() error {
	c := h.to
	p := &h.chunk
	if _, known := c.machine.Name(h.log); known {
		return ErrUnsettled
	}
	var state []byte
	if h.frozen && len(h.todo) == 0 {
		state = c.machine.StateOf(h.state)
	}
	need := int64(c.batch.Bytes() + p.size() + len(state))
	if c.space != protocol.SpaceFree || c.machine.Count() >= protocol.MaxLogs || !c.store.HasRoom(need) ||
		c.store.Room().FreeBytes-need < c.shortBelow() {
		return ErrNoRoom
	}
	if !h.begun {
		h.begun = true
		c.arriving = h.log
		c.putGeneration(h.log, h.generation.partial())
	}
	at := 0
	for _, r := range p.records {
		c.batch.Append(streamID(h.log, r.label), uint64(r.lsn), p.data[at:r.end])
		at = r.end
	}
	h.bytes += uint64(len(p.data))
	c.out.NeedForce = true
	if state != nil {
		h.offered = true
		h.trimCopies()
		c.addState(&c.batch, protocol.StateWrite{Log: h.log, Value: state})
		c.putGeneration(h.log, h.generation.next())
	}
	return nil
}

// trimCopies drops from the target what the source has dropped since it was copied.
func (h *Handover) trimCopies() {
	for _, label := range slices.Sorted(maps.Keys(h.copied)) {
		id := streamID(h.log, label)
		if !slices.ContainsFunc(h.state.Held, func(e protocol.Extent) bool { return e.Label == label }) {
			h.to.batch.DeleteStream(id)
		} else if h.state.Dropped > 0 {
			h.to.trim(id, h.state.Dropped)
		}
	}
}

// cede deletes all that the shard stores of a log.
func (c *Core) cede(log protocol.LogID) {
	c.machine.Cede(log, &c.out)
	c.dropStreams(log)
	c.unread = slices.DeleteFunc(c.unread, func(u unread) bool { return u.log == log })
}
