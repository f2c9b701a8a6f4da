// Package shard connects a protocol.Shard state machine to an lst.Store. It batches requests,
// commits their writes, and then releases the replies. It has no goroutines, sockets or clocks, so
// the node and the simulator run exactly the same code.
//
//	core.Step(now, peer, m)            any number of Step, Archived or Release calls form a batch
//	answers, err := core.Commit(now)   commits the batch atomically, then returns its replies
//	core.Start(), core.Landed(wait)    the same in two steps, for overlapped writes
//	shard.FillReply(view, reply, max)  loads a reply's records, on any goroutine
//
// # Store layout
//
// Sizes are in bytes, and numbers are big-endian.
//
//	stream  log ID (8) ‖ label (8)           records (stored head, payload), numbered by LSN
//	key     's' ‖ log ID (8)                 first piece of the log's state value
//	key     's' ‖ log ID (8) ‖ piece (1)     further pieces, numbered from 1
//	key     'g' ‖ log ID (8)                 the log's generation (8); see generation.go
//	key     'i'                              the incarnation (8) that owns the store
//	key     'd'                              two loss IDs (4 each); see damage.go
//
// # Invariants
//
//   - No reply is released before its commit has returned (SH1, P14). Otherwise a power cut could
//     erase a record, promise or activation that a client has already counted toward a quorum.
//   - A failed commit stops the Core for good, unless it is certain that nothing was written (SH2,
//     P14). The process must exit or give up the store, because the disk's contents are unknown
//     until recovery reads them.
//   - The store applies operations in the order in which the state machine issued them (SH3). Disk
//     and memory therefore agree even if one batch drops a voided label and then writes records.
package shard

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// Core is one shard. It is not safe for concurrent use, except that any goroutine may call View.
type Core struct {
	dir        string
	rules      protocol.Rules
	store      *lst.Store
	machine    *protocol.Shard
	out        protocol.Out
	batch      lst.Batch
	early      lst.Batch // state values that do not fit into batch
	key        []byte
	value      []byte
	pieces     map[protocol.LogID]int // number of pieces of state values that have more than one
	copies     *copies                // compares retransmitted records with stored ones
	arriving   protocol.LogID         // stored in part or whole, but another shard's; see handover.go
	unread     []unread               // stored records that the machine does not track
	loss       uint32                 // ID of the latest loss of unknown extent; 0 if none
	lastLoss   uint32                 // ID of the latest loss of any kind
	named      bool                   // this startup has already assigned a loss ID
	forgot     bool                   // another shard has had a loss of unknown extent
	batchEnded bool                   // the last batch has ended, so the next call begins a new one
	space      protocol.Space         // which kinds of append there is space for

	watcher Watcher // may be nil

	saveContested SaveFunc // may be nil

	overlap overlap
	full    fullness
	relief  relief
	err     error // the error that stopped this core

	values protocol.Values // of the run that is being added
	stats  Stats

	// The store's view does not include the current, uncommitted batch, so these fields describe
	// what that batch has removed.
	trims       map[lst.StreamID]uint64 // new trim points
	activations int                     // number of activations that drain has seen
	voided      bool                    // an activation may have voided records of this batch

	corruption error // see Corruption
}

// Stats holds a shard's counters since Open.
type Stats struct {
	Commits        uint64 // store commits
	ForcedCommits  uint64 // commits that were durable before their replies were released
	Overlapped     uint64 // forced commits that began while another was in flight
	Records        uint64 // records written
	RefusedNoSpace uint64 // appends and repairs refused for lack of space
	Rebuilds       uint64 // state machine reloads after a commit ran out of space
	RecordBytes    uint64 // payload bytes of the records written
	Promises       uint64 // promises that were raised
	Fencings       uint64 // promises that fenced a writer that was active here
	Activations    uint64 // epochs that were activated
	Compared       uint64 // retransmitted records compared with the stored copy
	Conflicts      uint64 // compared records that differed and were refused
	Repaired       uint64 `json:"Mended"` // damaged records restored from other nodes
	// CarriedBytes counts the records that were moved out of the oldest file; see relief.go.
	CarriedBytes uint64
	// Full means that appends of any size are being refused. The flag is cleared only after space
	// has been available for a while. FullChanges counts the transitions in both directions.
	Full        bool
	FullChanges uint64
	ReserveUsed bool // repairs are refused too
}

// Answers holds the acks and replies of a batch. Its contents are valid until the next Step,
// Archived or Release. To fill a reply on another goroutine, copy the ReplyOut. The caller then
// owns the copy's Msg and Refs.
type Answers struct {
	Acks    []protocol.AckOut
	Replies []protocol.ReplyOut
}

// ErrStopped is wrapped by every error after a failed commit.
var ErrStopped = errors.New("shard stopped after a failed commit; restart the node")

// Open opens or creates the store in dir and restores every log from it. inc is the incarnation of
// the node's data directory. Open rejects a store that belongs to another incarnation.
//
// The shard reports unreadable records as "unknown" (P3). With lst.Options.Salvage, it also reports
// all other lost data as unknown. Without that option, a damaged store is an error.
//
// If the store is known to have existed, call Reopen instead. Open would silently replace a missing
// store, and the promises in that store would be forgotten.
func Open(
	dir string, opt lst.Options, inc protocol.Incarnation, rules protocol.Rules, now protocol.Time,
) (*Core, lst.RecoveryReport, error) {
	return openCore(dir, opt, inc, nil, rules, now)
}

// Reopen is like Open for a store that should already exist. The loss argument is the last known
// result of Core.Loss. If the store is missing, all its data counts as lost. If the store exists
// but its loss ID differs from the loss argument, the store is an outdated copy, such as a volume
// that was unmounted for a while. Reopen treats an outdated copy as a loss of unknown extent.
func Reopen(
	dir string, opt lst.Options, inc protocol.Incarnation, loss uint32, rules protocol.Rules, now protocol.Time,
) (*Core, lst.RecoveryReport, error) {
	return openCore(dir, opt, inc, &loss, rules, now)
}

func openCore(
	dir string, opt lst.Options, inc protocol.Incarnation, again *uint32, rules protocol.Rules, now protocol.Time,
) (*Core, lst.RecoveryReport, error) {
	opt.Existing = again != nil
	store, report, err := lst.Open(dir, opt)
	if err != nil {
		return nil, report, err
	}
	c := &Core{dir: dir, rules: rules, store: store, batchEnded: true, trims: map[lst.StreamID]uint64{},
		full:   fullness{half: halfOf(opt.SegmentBytes), gapQuota: opt.ReserveBytes / 2},
		relief: relief{budget: opt.DiskBudgetBytes}}
	c.copies = newCopies(c)
	if err = c.own(inc, &report, again, opt.Random); err == nil {
		err = c.restoreDamaged(inc, now, &report, opt.Random)
	}
	if err == nil && report.CutFile != "" {
		err = c.recordCut()
	}
	if err == nil {
		err = c.sweep()
	}
	if err != nil {
		return nil, report, errors.Join(fmt.Errorf("shard %s: %w", dir, err), store.Close())
	}
	return c, report, nil
}

// begin prepares a change that must not overlap with writes in flight (SH7).
func (c *Core) begin() {
	c.open()
	c.overlap.alone = true
	_ = c.Await() // Commit returns the error
}

// open starts a new batch if the previous one has ended.
func (c *Core) open() {
	if c.batchEnded {
		c.out.Reset()
		c.batch.Reset()
		c.copies.begin()
		clear(c.trims)
		c.activations, c.voided = 0, false
		c.batchEnded, c.overlap.alone = false, false
	}
}

// Step applies one request and adds its writes and replies to the batch. It does not retain m or
// the memory that m points to. After a failed commit, Step does nothing.
func (c *Core) Step(now protocol.Time, from protocol.Peer, m protocol.Request) {
	if c.err != nil {
		return
	}
	if c.mayOverlap(m) {
		c.open()
	} else {
		c.begin()
	}
	if a, ok := m.(*protocol.Append); ok {
		c.checkSpace(now, a)
		gap := c.space != protocol.SpaceFree && c.machine.FillsGap(a) && c.admitGap(now, c.bytesWith(a))
		ration := c.space != protocol.SpaceFree && c.admitRation(now, a)
		n := len(c.out.Acks)
		c.machine.Step(now, from, m, &c.out)
		if gap {
			c.full.gapBytes += c.useReserve()
		} else if ration {
			c.relief.rationLeft -= c.useReserve()
		}
		c.machine.SetSpace(c.space)
		if len(c.out.Acks) > n && c.out.Acks[n].Ack.Status == protocol.StatusNoSpace {
			c.stats.RefusedNoSpace++
		}
		if a.Kind == protocol.AppendRepair && len(c.out.Runs) > 0 {
			// Let this batch use the reserved space. The rest of the batch is already known to fit
			// without the reserve.
			c.batch.UseReserve()
		}
	} else {
		c.machine.Step(now, from, m, &c.out)
	}
	c.drain()
}

// Refuse replies to a request that a Gate has rejected (see protocol.Shard.Refuse).
func (c *Core) Refuse(from protocol.Peer, m protocol.Request, v protocol.Verdict) {
	if c.err == nil {
		c.begin()
		c.machine.Refuse(from, m, v, &c.out)
	}
}

// Machine returns the state machine, for use by a Gate. Only Core may call the machine's Step
// method.
func (c *Core) Machine() *protocol.Shard { return c.machine }

// Archived notifies the shard of a log's archived objects, which may be in any order (see
// protocol.Shard.Archived).
func (c *Core) Archived(now protocol.Time, log protocol.LogID, objects []protocol.ArchivedObject) {
	if c.err != nil {
		return
	}
	c.begin()
	c.machine.Archived(now, log, objects, &c.out)
	c.drain()
}

// Forget drops the state of a log that clients can no longer use (see protocol.Shard.Forget).
func (c *Core) Forget(log protocol.LogID, promised protocol.Epoch) {
	if c.err != nil {
		return
	}
	c.begin()
	if c.machine.Forget(log, promised, &c.out) {
		c.dropStreams(log)
	}
}

// dropStreams deletes the empty streams and unreadable records of a forgotten log. If they were
// left behind, the next startup would fail, because it rejects records whose log has no state
// value.
func (c *Core) dropStreams(log protocol.LogID) {
	id := streamID(log, 0)
	c.store.View().Streams(id[:8], func(id lst.StreamID) bool {
		c.batch.DeleteStream(id)
		return true
	})
}

// Deleted drops the stored records of a deleted log (see protocol.Shard.Deleted).
func (c *Core) Deleted(log protocol.LogID) {
	if c.err != nil {
		return
	}
	c.begin()
	c.machine.Deleted(log, &c.out)
	c.drain()
}

// Leave drops the stored records of a log that has moved to other nodes, and reports whether it did
// so (see protocol.Shard.Leave).
func (c *Core) Leave(installed *protocol.Activate) bool {
	if c.err != nil {
		return false
	}
	c.begin()
	if !c.machine.Leave(installed, &c.out) {
		return false
	}
	// Also drop the streams in which the machine tracks no record. They would pin their files.
	id := streamID(installed.Log, 0)
	c.store.View().Streams(id[:8], func(id lst.StreamID) bool {
		label := protocol.Epoch(binary.BigEndian.Uint64(id[8:]))
		c.out.Trims = append(c.out.Trims, protocol.Trim{Log: installed.Log, Label: label, Whole: true})
		return true
	})
	c.drain()
	return true
}

// SetFlushAge changes the flush age of a log (see protocol.Shard.SetFlushAge).
func (c *Core) SetFlushAge(log protocol.LogID, ms uint32) {
	if c.err != nil {
		return
	}
	c.begin()
	c.machine.SetFlushAge(log, ms, &c.out)
	c.drain()
}

// Release makes idle logs drop all their archived records, including the last window. A log is idle
// if it has had no append for the given duration.
func (c *Core) Release(now protocol.Time, idle protocol.Time) {
	if c.err != nil {
		return
	}
	c.begin()
	c.releaseUnread()
	c.machine.Release(now, idle, &c.out)
	c.drain()
}

// recordOverhead bounds the bytes stored per record in addition to the payload. It covers the
// operation, stream, sequence, length, checksum and stored head.
const recordOverhead = 96

// drain copies the state machine's pending writes into the store's batch, in order (SH3). The
// request's memory can then be reused.
func (c *Core) drain() {
	if len(c.out.Contests) > 0 {
		c.drainContests()
	}
	if c.out.Activations > c.activations {
		c.activations = c.out.Activations
		c.voided = c.voided || len(c.copies.added) > 0
	}
	for i := range c.out.Runs {
		c.addRun(&c.out.Runs[i])
	}
	c.showWritten()
	for i := range c.out.Trims {
		t := &c.out.Trims[i]
		if id := streamID(t.Log, t.Label); t.Whole {
			c.batch.DeleteStream(id)
			delete(c.trims, id)
			c.showDropped(t.Log, allRecords)
		} else {
			c.trim(id, t.Through)
			c.showDropped(t.Log, t.Through)
		}
	}
	clear(c.out.Runs) // lets go of the requests' memory
	c.out.Runs, c.out.Trims = c.out.Runs[:0], c.out.Trims[:0]
}

// trim drops a stream's records up to and including an LSN.
func (c *Core) trim(id lst.StreamID, through protocol.LSN) {
	c.batch.Trim(id, uint64(through)+1)
	c.trims[id] = max(c.trims[id], uint64(through)+1)
}

type place uint8

const (
	placeEnd     place = iota // past the end of the stream
	placeHole                 // absent, inside the stream
	placeTaken                // occupied by a void or damaged record
	placeTrimmed              // already archived and trimmed, so no write is needed
)

// place classifies the store position of a record that is new to the state machine.
func (c *Core) place(id lst.StreamID, lsn protocol.LSN) place {
	v := c.store.View()
	st, ok := v.Stat(id)
	switch {
	case uint64(lsn) < max(st.Trim, c.trims[id]):
		return placeTrimmed
	case c.voided:
		return placeTaken // perhaps by a record of this batch
	case !ok || uint64(lsn) >= st.EOF:
		return placeEnd
	case v.Has(id, uint64(lsn)):
		return placeTaken
	}
	return placeHole
}

// Commit writes the batch in one atomic commit, and only then returns its replies (SH1). The commit
// is forced to disk, with one exception: a batch that contains nothing but plain appends and
// watermarks for logs with memory durability.
//
// An error is fatal (SH2). In that case Commit returns no replies, all later calls do nothing, and
// the process must exit.
//
// If the store unexpectedly runs out of space, Commit returns no replies and no error. Instead it
// reloads the state machine from the store, and the clients retransmit their requests.
func (c *Core) Commit(now protocol.Time) (Answers, error) {
	if c.begin(); c.err != nil {
		return Answers{}, c.err
	}
	c.machine.Finish(&c.out)
	c.batchEnded = true
	if err := c.addStates(); err != nil {
		return Answers{}, c.failed(now, err)
	}
	if c.batch.Len() > 0 {
		durability := lst.Acknowledged
		if c.out.NeedForce {
			durability = lst.Forced
		}
		if _, err := c.store.Commit(&c.batch, durability); err != nil {
			return Answers{}, c.failed(now, err)
		}
		c.stats.Commits++
		if c.out.NeedForce {
			c.stats.ForcedCommits++
		}
	}
	c.stats.Promises += uint64(c.out.Promises)
	c.stats.Fencings += uint64(c.out.Fencings)
	c.stats.Activations += uint64(c.out.Activations)
	if c.relief.carry {
		if err := c.carry(); err != nil {
			return Answers{}, c.failed(now, err)
		}
	}
	// Only now is it safe to reply. Before the commit, a power cut could still erase the data
	// (SH1).
	return Answers{Acks: c.out.Acks, Replies: c.out.Replies}, nil
}

// failed recovers from a commit that ran out of space, and stops the core after any other error.
func (c *Core) failed(now protocol.Time, err error) error {
	if errors.Is(err, lst.ErrNoSpace) {
		// Nothing was written, so the state machine is one batch ahead of the disk. Reload it.
		c.stats.Rebuilds++
		if err = c.restore(c.machine.Incarnation(), now, nil); err == nil {
			c.full.tried, c.full.reserveChecked = now, now
			c.setSpace(now, protocol.SpaceNone)
			c.machine.SetSpace(c.space) // restore has replaced the machine
			return nil
		}
	}
	c.stop(err)
	return c.err
}

func (c *Core) stop(err error) { c.err = fmt.Errorf("shard %s: %w: %w", c.dir, ErrStopped, err) }

const (
	// maxPieceBytes is the size of a piece of a state value: the store's limit for values.
	maxPieceBytes = 32 << 10
	// maxStateBytes bounds the state values in one commit, so that the commit fits in one file, no
	// matter how long the logs' histories are.
	maxStateBytes = 4 << 20
)

// addStates adds the state values produced by Finish to the batch. If they are too large to go into
// the same commit as the batch, it commits them separately, before the batch. A crash may then lose
// the rest of the batch. That is safe, because the batch's records were not acknowledged, and the
// next startup makes up for the lost trims. The opposite order could drop records before the state
// says that they are archived (H5).
func (c *Core) addStates() error {
	for _, log := range c.out.Forgotten {
		for i := range max(1, c.pieces[log]) {
			c.batch.Delete(c.stateKey(log, i))
		}
		delete(c.pieces, log)
		c.dropGeneration(log)
		c.showDropped(log, allRecords)
	}
	if c.statesFit() {
		c.addStatesToBatch()
		return nil
	}
	c.early.Reset()
	for i, s := range c.out.State {
		c.addState(&c.early, s)
		if c.early.Bytes() >= c.stateLimit() || i == len(c.out.State)-1 {
			if _, err := c.store.Commit(&c.early, lst.Forced); err != nil {
				return err
			}
			c.early.Reset()
		}
	}
	return nil
}

// stateLimit bounds the state values in one commit. Files may be as small as 1 MiB.
func (c *Core) stateLimit() int { return min(maxStateBytes, int(c.full.half/2)) }

// statesFit reports whether the state values can go into the same commit as the batch.
func (c *Core) statesFit() bool {
	total := 0
	for _, s := range c.out.State {
		total += len(s.Value)
	}
	return total <= c.stateLimit() && c.batch.Bytes()+total <= int(c.full.half)
}

func (c *Core) addStatesToBatch() {
	for _, s := range c.out.State {
		c.addState(&c.batch, s)
	}
	c.out.State = c.out.State[:0]
}

// addState adds one state value to b. The first piece begins with the piece count, so that leftover
// pieces of an older, longer value are never read as part of it.
func (c *Core) addState(b *lst.Batch, s protocol.StateWrite) {
	rest := s.Value
	first := rest[:min(len(rest), maxPieceBytes-2)]
	rest = rest[len(first):]
	pieces := 1 + (len(rest)+maxPieceBytes-1)/maxPieceBytes
	c.value = binary.BigEndian.AppendUint16(c.value[:0], uint16(pieces))
	c.value = append(c.value, first...)
	b.Put(c.stateKey(s.Log, 0), c.value)
	for i := 1; i < pieces; i++ {
		n := min(len(rest), maxPieceBytes)
		b.Put(c.stateKey(s.Log, i), rest[:n])
		rest = rest[n:]
	}
	for i := pieces; i < c.pieces[s.Log]; i++ {
		b.Delete(c.stateKey(s.Log, i))
	}
	if pieces > 1 {
		c.pieces[s.Log] = pieces
	} else {
		delete(c.pieces, s.Log)
	}
}

const stateKeyPrefix = 's'

// stateKey returns the key of a piece of a state value; it is valid until the next call.
func (c *Core) stateKey(log protocol.LogID, piece int) []byte {
	c.key = append(c.key[:0], stateKeyPrefix)
	c.key = binary.BigEndian.AppendUint64(c.key, uint64(log))
	if piece > 0 {
		c.key = append(c.key, byte(piece))
	}
	return c.key
}

func streamID(log protocol.LogID, label protocol.Epoch) (id lst.StreamID) {
	binary.BigEndian.PutUint64(id[:8], uint64(log))
	binary.BigEndian.PutUint64(id[8:], uint64(label))
	return id
}

// BatchBytes returns the current size of the batch. The caller uses it to decide when to commit.
func (c *Core) BatchBytes() int {
	if c.batchEnded {
		return 0
	}
	return c.batch.Bytes()
}

// View returns a view of the committed data, for FillReply and NewSource. Any goroutine may use it.
func (c *Core) View() lst.View { return c.store.View() }

// Store returns the store, for its statistics and for Reclaim.
func (c *Core) Store() *lst.Store { return c.store }

// Incarnation returns the incarnation that every reply carries.
func (c *Core) Incarnation() protocol.Incarnation { return c.machine.Incarnation() }

// Flushable visits the ranges that may be archived (see protocol.Shard.Flushable). They are
// consistent with a View taken on the same thread before the next Step (A3).
func (c *Core) Flushable(now protocol.Time, visit func(protocol.Segment)) {
	c.machine.Flushable(now, visit)
}

// Touched visits each log whose Flushable or Behind result may have changed (see
// protocol.Shard.Touched). After a reload of the state machine, it visits all logs.
func (c *Core) Touched(visit func(protocol.LogID)) { c.machine.Touched(visit) }

// FlushableOf is Flushable for one log.
func (c *Core) FlushableOf(log protocol.LogID, now protocol.Time, visit func(protocol.Segment)) {
	c.machine.FlushableOf(log, now, visit)
}

// RangeBytes returns the size of a range of committed records, and the segment offset at which
// the range ends.
func (c *Core) RangeBytes(s protocol.Segment) (bytes, end uint64, err error) {
	return RangeBytes(c.View(), s)
}

// BehindOf is Behind for one log.
func (c *Core) BehindOf(log protocol.LogID, visit func(log protocol.LogID, archived protocol.LSN, blank bool)) {
	c.machine.BehindOf(log, visit)
}

// Behind visits the logs that cannot catch up without a listing of the object store (see
// protocol.Shard.Behind).
func (c *Core) Behind(visit func(log protocol.LogID, archived protocol.LSN, blank bool)) {
	c.machine.Behind(visit)
}

// Endangered lists the logs that need a failure snapshot (see protocol.Shard.Endangered).
func (c *Core) Endangered(
	living *protocol.Living, unknown func(
		protocol.Incarnation,
	), visit func(log protocol.LogID, rank int, limit protocol.LSN, absent uint64),
) {
	c.machine.Endangered(living, unknown, visit)
}

// Snapshot visits the ranges that belong in a log's failure snapshot (see protocol.Shard.Snapshot).
// As with Flushable, they are consistent with a View taken before the next Step.
func (c *Core) Snapshot(log protocol.LogID, limit protocol.LSN, now protocol.Time, visit func(protocol.Segment)) {
	c.machine.Snapshot(log, limit, now, visit)
}

// AddTotals adds one log to t (see protocol.Shard.AddTotals).
func (c *Core) AddTotals(t *protocol.Totals, log protocol.LogID, now protocol.Time) {
	c.machine.AddTotals(t, log, now)
}

// Count returns how many logs the shard knows, in any state.
func (c *Core) Count() int { return c.machine.Count() }

// Logs returns the status of all logs, ascending by id.
func (c *Core) Logs() []protocol.LogStatus { return c.machine.Logs() }

// Log returns the status of one log.
func (c *Core) Log(id protocol.LogID) (protocol.LogStatus, bool) { return c.machine.Log(id) }

// Stats returns the counters.
func (c *Core) Stats() Stats {
	s := c.stats
	s.Full, s.ReserveUsed = c.full.refuses, c.full.refuses && c.space == protocol.SpaceNone
	return s
}

// Loss returns the ID of the store's latest data loss, or 0 if there has been none.
func (c *Core) Loss() uint32 { return c.lastLoss }

// UnknownLoss returns the ID of the store's latest loss of unknown extent, or 0.
func (c *Core) UnknownLoss() uint32 { return c.loss }

// Forgetful reports whether the store may have lost whole logs.
func (c *Core) Forgetful() bool { return c.loss != 0 }

// Forgot notes that another shard of the node has had a loss of unknown extent (see
// protocol.Shard.Forgot).
func (c *Core) Forgot() {
	c.forgot = true
	c.machine.Forgot()
}

// Err returns the error that stopped this core, or nil.
func (c *Core) Err() error { return c.err }

// Close closes the store. It discards the writes and replies of an uncommitted batch.
func (c *Core) Close() error { return c.store.Close() }
