package shard

import "github.com/btrlog/btrlog/internal/protocol"

// fullness tracks a shard that is out of disk space (O3). The shard becomes full when an append
// does not fit. It then refuses appends of every size, because accepting small ones would make the
// shard switch between full and not full with every batch. The exception is rationing (relief.go).
//
// The shard recovers automatically (LC11). It does so once there has been room for the largest
// refused append plus recoveryMargin for the whole of recoveryDelay. Without this delay, the state
// would flap as space returns one file at a time.
type fullness struct {
	half           int64 // half the size of a segment file, in bytes
	largest        int64 // size of the largest refused append, in bytes
	since          protocol.Time
	tried          protocol.Time // time of the last space check while full
	reserveChecked protocol.Time // time of the last check of the repair reserve
	tookAppend     bool          // since the start; see recallFullness

	refuses bool          // see Stats.Full
	differs protocol.Time // since when refuses has been out of date; 0 if it is not

	gapQuota int64         // bytes of the reserve that may fill gaps; see admitGap
	gapBytes int64         // bytes that have filled gaps since the shard became full
	gapRetry protocol.Time // earliest time to check the reserve again for a gap
}

const (
	// recoveryMargin is the free space, in bytes, that a full shard needs in addition to the
	// largest refused append.
	recoveryMargin = 256 << 10
	// recoveryDelay is how long space must stay available before a full shard accepts appends
	// again.
	recoveryDelay = 2000 * protocol.Millisecond
	// recheckEvery is the minimum interval between checks of a full store. Each check makes the
	// store try to obtain space.
	recheckEvery = 50 * protocol.Millisecond
	// commitPadding estimates the bytes that a commit wastes, because it ends on a block boundary.
	commitPadding = 4 << 10
)

// halfOf returns half the size of a segment file, which caps the space that a shard waits for. The
// free space must lie within one file, so a shard that waited for more than a file's size would
// wait forever. An append above the cap may fail to fit even if the disk is not full.
func halfOf(segmentBytes int64) int64 {
	if segmentBytes == 0 {
		return 32 << 20
	}
	return segmentBytes / 2
}

// wanted returns the free space that a full shard needs to recover.
func (f *fullness) wanted() int64 { return min(f.largest+min(recoveryMargin, f.half/2), f.half) }

// checkSpace tells the state machine whether an append fits in the store. The check must come
// first, because the machine treats an accepted record as stored. If the store is full, takeover
// repairs may still use a reserve (R15).
func (c *Core) checkSpace(now protocol.Time, a *protocol.Append) {
	f := &c.full
	need := c.bytesWith(a)
	if c.space == protocol.SpaceFree {
		if c.store.HasRoom(need) {
			f.tookAppend = true
			return
		}
		if need > f.half {
			c.machine.SetSpace(protocol.SpaceNone) // for this append
			return
		}
		c.becomeFull(now, need)
	} else {
		f.largest = max(f.largest, min(need, f.half))
		c.recheckSpace(now)
	}
	if a.Kind == protocol.AppendRepair &&
		(c.space == protocol.SpaceRepairs || c.space == protocol.SpaceNone && now-f.reserveChecked >= recheckEvery) {
		f.reserveChecked = now
		space := protocol.SpaceRepairs
		if !c.leavesRoomToCarry(need) || !c.store.HasReserve(need) {
			space = protocol.SpaceNone
		}
		c.setSpace(now, space)
	}
	if c.space == protocol.SpaceFree && !c.store.HasRoom(need) { // larger than the space just checked
		c.machine.SetSpace(protocol.SpaceNone)
	}
}

// recallFullness makes a shard full that has taken no append since its start, and lacks the space
// with which a full one recovers. A restart would otherwise hide a full disk until the next append.
func (c *Core) recallFullness(now protocol.Time) {
	if c.space == protocol.SpaceFree && !c.full.tookAppend && !c.store.HasRoom(c.full.wanted()) {
		c.becomeFull(now, 0)
	}
}

func (c *Core) becomeFull(now protocol.Time, need int64) {
	c.setSpace(now, protocol.SpaceRepairs)
	c.full.largest = need
	c.full.since = 0
	c.full.tried = now
}

// bytesWith returns the size that the batch would have if the given append were added.
func (c *Core) bytesWith(a *protocol.Append) int64 {
	return int64(c.batch.Bytes() + len(a.Block) + int(a.Count)*recordOverhead)
}

// admitGap lets a full shard store one message that replaces damaged or missing committed records
// (R15). The shard cannot archive past such a gap, so it might otherwise stay full forever. Such
// messages may use only a quota of the reserve, so that the rest remains for takeovers. The last
// message may exceed the quota; otherwise a large record could never be replaced.
//
// If admitGap returns true, the caller must apply the message and call useReserve before drain.
func (c *Core) admitGap(now protocol.Time, need int64) bool {
	f := &c.full
	if f.gapBytes >= f.gapQuota || now < f.gapRetry {
		return false
	}
	if !c.store.HasReserve(need) {
		f.gapRetry = now + recheckEvery
		return false
	}
	c.machine.SetSpace(protocol.SpaceFree)
	return true
}

// useReserve lets the batch use the reserve for the records that the last step has added, if any.
// It returns the space that they take.
func (c *Core) useReserve() (bytes int64) {
	if len(c.out.Runs) == 0 {
		return 0
	}
	c.batch.UseReserve()
	for i := range c.out.Runs {
		run := &c.out.Runs[i]
		bytes += int64(run.PayloadBytes() + run.Count*recordOverhead)
	}
	return bytes + commitPadding
}

// RecheckSpace tells a full shard to check for free space, even though no append has arrived.
func (c *Core) RecheckSpace(now protocol.Time) {
	if c.space != protocol.SpaceFree && c.err == nil {
		c.begin()
		c.recheckSpace(now)
	}
}

// recheckSpace leaves the full state once space has been available long enough.
func (c *Core) recheckSpace(now protocol.Time) {
	f := &c.full
	if now-f.tried < recheckEvery {
		return
	}
	f.tried = now
	switch {
	case !c.store.HasRoom(int64(c.batch.Bytes()) + f.wanted()):
		f.since = 0
	case !f.refuses || f.since != 0 && now-f.since >= recoveryDelay:
		c.setSpace(now, protocol.SpaceFree)
	case f.since == 0:
		f.since = now
	}
	c.noteRefusing(now)
}

// noteRefusing updates Stats.Full. A shard that rations refuses no log for long, so it does not
// count as full, even if its ration is used up for a moment.
func (c *Core) noteRefusing(now protocol.Time) {
	f := &c.full
	refuses := c.space != protocol.SpaceFree && !c.rations()
	switch {
	case refuses == f.refuses:
		f.differs = 0
	case !refuses || !c.relief.archiving || f.differs != 0 && now-f.differs >= recoveryDelay:
		f.refuses, f.differs = refuses, 0
		c.stats.FullChanges++
	case f.differs == 0:
		f.differs = now
	}
}

func (c *Core) setSpace(now protocol.Time, space protocol.Space) {
	if space == c.space {
		return
	}
	if space == protocol.SpaceFree {
		c.full.largest, c.full.gapBytes = 0, 0
	}
	if c.space == protocol.SpaceFree {
		c.machine.BecameFull()
	}
	c.full.since = 0
	c.space = space
	c.machine.SetSpace(space)
	c.noteRefusing(now)
}
