package shard

import (
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// While the object store works, no mix of logs keeps a shard full (L4). Files are freed oldest
// first, so the shard must get rid of everything in the oldest one:
//
//	what pins the file                        what the shard does while it is short of space
//	archived records, kept for slow nodes     drops them at once
//	committed records                         has them archived now (archiver.World.Short)
//	records that no quorum has yet            carries them forward to the newest file
//
// That fails if all files are filled with uncommitted records, as when each node has taken the
// windows of other logs. And a log with little to write would compete for each freed file with the
// logs that fill it. A full shard therefore rations: from a third of its reserve, it admits the
// next append of each log that has next to nothing unarchived. That append commits, is archived,
// and so earns the log its next one.
//
// Rationing stops while the object store fails. It would use up the reserve and free nothing. Only
// small remainders are carried then: compacting whole files would occupy the reserve that takeovers
// need, and the shard would switch between full and not full with every file.
//
// The dropped repairs of failed opens (P18) lie behind the tail that they repeat, which pins its
// file until an open succeeds. The shard carries past them even if it has space, or they would fill
// any disk. Meanwhile, further repairs must leave it the room for that.

const (
	// shortFor is how long a shard counts as short of space after it last was.
	shortFor = 1000 * protocol.Millisecond
	// carryAfter is how long a file of live records may be the oldest before they are carried. Most
	// are archived sooner, which costs the disk nothing. A file with fewer waits in proportion.
	carryAfter = 4000 * protocol.Millisecond
	// carryWhenFull replaces carryAfter once the budget is used up, because then every log waits.
	carryWhenFull = carryAfter / 4
	// carryBytes bounds one commit of carried records, because appends wait for it. A larger record
	// is carried alone.
	carryBytes = 4 << 20
	// mostOwedFiles bounds what is carried to regain the rations. A larger store is not filled by
	// uncommitted records alone, so archiving frees it.
	mostOwedFiles = 16
	// rationBytes is how much a log may have unarchived and still get its next append admitted.
	rationBytes = 256 << 10
	// rationEvery is how often a log with more gets an append admitted, in case archiving is slow.
	rationEvery = 2000 * protocol.Millisecond
)

// relief is the state of a shard that frees itself.
type relief struct {
	budget     int64         // of the store; 0: none
	shortUntil protocol.Time // see shortFor
	archiving  bool          // the object store works
	rationLeft int64         // bytes of the reserve that rationing may still use
	rationedAt protocol.Time // when the last ration was admitted; 0 once owes has acted on it
	owed       int64         // bytes to carry even if that seems to gain too little

	sparedBytes   int64  // of the copies that were dropped since sparedThrough was set
	sparedThrough uint32 // the last file that may have such copies

	oldest uint32        // the oldest file with records
	since  protocol.Time // since when it has been the oldest
	carry  bool          // carry records of that file after the next batch
	batch  lst.Batch
	record []byte
}

// Relieve is called at every tick, within a batch. The flag "archiving" says whether the object
// store works; see archiver.Planner.Works. Relieve reports whether the shard is short of space.
// The driver must then tell the planner, and reclaim the store after each such tick.
func (c *Core) Relieve(now protocol.Time, archiving bool) (short bool) {
	if c.err != nil {
		return false
	}
	r := &c.relief
	s := c.store.Room()
	file := 2 * c.full.half
	r.archiving = archiving
	r.rationLeft = s.FreeBytes + s.ReserveBytes/3
	if s.FreeBytes < c.shortBelow() {
		c.recallFullness(now)
	}
	wasShort := now < r.shortUntil
	if c.space != protocol.SpaceFree || s.FreeBytes < c.shortBelow() {
		r.shortUntil = now + shortFor
	}
	short = now < r.shortUntil
	c.machine.SetShort(short)
	if short && !wasShort {
		c.Release(now, 0)
	}
	frees := short || r.hasSpares(s)
	if !frees || s.Oldest != r.oldest {
		r.oldest = s.Oldest
		r.since = now
	}
	patience := carryAfter
	if s.FreeBytes <= 0 {
		patience = carryWhenFull
	}
	patience = protocol.Time(float64(patience) * float64(s.OldestBytes) / float64(file))
	// Carrying must free more than it writes, or a store full of live records would never rest.
	gains := s.FinishedBytes-s.LiveBytes >= max(file/2, s.FinishedBytes/4)
	gains = r.owes(now, short, s.LiveBytes, file) || gains
	gains = gains || r.hasSpares(s) && s.FreeBytes <= 0 && s.LiveBytes <= mostOwedFiles*file
	gains = gains && (archiving || s.OldestBytes <= file/8)
	r.carry = frees && s.Oldest != 0 && gains && now-r.since >= patience && !protocol.Mutated(c.rules.NoCarry)
	c.RecheckSpace(now)
	return short
}

// owes reports whether the shard must carry to regain its rations. Those may run out before they
// have finished a file, and their space returns only when all older records have moved past them.
// Each round needs a new ration, so a store that is full of live records comes to rest.
func (r *relief) owes(now protocol.Time, short bool, liveBytes, file int64) bool {
	stuck := r.archiving && r.rationLeft <= 0 && r.rationedAt != 0 && now-r.rationedAt >= carryAfter
	switch {
	case !short:
		r.owed = 0
	case stuck && liveBytes <= mostOwedFiles*file:
		r.owed = liveBytes + 2*file // the files of the rations have live records too
		r.rationedAt = 0
	}
	return r.owed > 0
}

// noteSpares takes the labels that failed opens have left, before the batch drops them. It lets
// their space add up, because a few records are not worth the carrying.
func (c *Core) noteSpares(labels []protocol.Trim) {
	r := &c.relief
	for _, t := range labels {
		stream, _ := c.store.View().Stat(streamID(t.Log, t.Label))
		r.sparedBytes += int64(stream.Bytes) + commitPadding
	}
	if r.sparedBytes >= c.full.half/2 {
		r.sparedBytes = 0
		r.sparedThrough = c.store.Stats().Active
	}
}

// hasSpares reports whether the space of dropped repairs has yet to return.
func (r *relief) hasSpares(s lst.Room) bool { return s.Oldest != 0 && s.Oldest <= r.sparedThrough }

// leavesRoomToCarry reports whether a repair may take that much of the reserve.
func (c *Core) leavesRoomToCarry(need int64) bool {
	s := c.store.Room()
	// Carried records are padded to blocks, and a commit does not span two files.
	waste := c.full.half / 4
	return !c.relief.hasSpares(s) || need+s.OldestBytes+waste <= s.FreeBytes+s.ReserveBytes
}

// shortBelow returns the free bytes below which the shard is short of space.
func (c *Core) shortBelow() int64 { return max(2*c.full.half, c.relief.budget/8) }

// rations reports whether a full shard admits the appends that protocol.Shard.IsNext selects.
func (c *Core) rations() bool { return c.relief.archiving && c.relief.rationLeft > 0 }

// admitRation is like admitGap for the next append of a log.
func (c *Core) admitRation(now protocol.Time, a *protocol.Append) bool {
	share := min(rationBytes, uint64(c.full.half/8))
	if !c.rations() || !c.machine.IsNext(a, share, now-rationEvery) || !c.store.HasReserve(c.bytesWith(a)) {
		return false
	}
	c.relief.rationedAt = now
	c.machine.SetSpace(protocol.SpaceFree)
	return true
}

// carry moves some records from the oldest file to the newest. No batch may be in progress, or a
// record that the batch has trimmed could return. The contents of the store do not change, so a
// crash at any point loses nothing.
func (c *Core) carry() error {
	r := &c.relief
	v := c.store.View()
	r.batch.Reset()
	limit := min(carryBytes, int(c.full.half/2))
	err := c.store.Pins(r.oldest, func(id lst.StreamID, seq uint64) bool {
		data, err := v.Get(id, seq, r.record[:0])
		switch {
		case err == nil:
			r.record = data
		case errors.As(err, new(*lst.Corruption)) && c.hasComeAgain(id, protocol.LSN(seq)):
			data = nil // an empty value cannot be decoded, so the record stays damaged (P3)
		default:
			return true // a damaged record must be repaired instead; see admitGap
		}
		if r.batch.Len() > 0 && r.batch.Bytes()+len(data) > limit {
			return false
		}
		r.batch.Replace(id, seq, data)
		return true
	})
	if err == nil && r.batch.Len() > 0 && c.store.HasReserve(int64(r.batch.Bytes())) {
		r.batch.UseReserve()
		if _, err = c.store.Commit(&r.batch, lst.Forced); err == nil {
			r.owed -= int64(r.batch.Bytes())
			c.stats.CarriedBytes += uint64(r.batch.Bytes())
			return nil
		}
	}
	// The next tick decides again.
	r.carry = false
	r.batch = lst.Batch{}
	r.record = nil
	if errors.Is(err, lst.ErrNoSpace) {
		return nil
	}
	return err
}

// hasComeAgain reports whether a record is known to be damaged, and an open has brought its LSN
// again. No peer replaces such a record before it is committed. It would pin its file while the
// opens fail, and their repairs would use up the reserve that the last one needs.
func (c *Core) hasComeAgain(id lst.StreamID, lsn protocol.LSN) (has bool) {
	log, label := logOf(id)
	status, _ := c.machine.Log(log)
	if !slices.ContainsFunc(status.Damaged, func(r protocol.Range) bool { return r.From <= lsn && lsn <= r.To }) {
		return false
	}

	v := c.store.View()
	v.Streams(id[:8], func(other lst.StreamID) bool {
		if _, later := logOf(other); later > label {
			value, err := v.Get(other, uint64(lsn), nil)
			has = err == nil && len(value) > 0
		}
		return !has
	})
	return has
}
