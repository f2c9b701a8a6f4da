package shard

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// A store that has lost data is still opened (lst.Options.Salvage). All data that may be affected
// becomes "unknown" (P3), following the rules in protocol/shard_damage.go. The store reports a loss
// only until its next commit. So the first commit after startup must record the consequences of the
// loss. Otherwise a crash could make lost data look as if it had never existed.
//
// A loss of specific records or of a state value is noted in that log's state value. A loss of
// unknown extent gets a random ID, stored under its own key. Every log is then in doubt until its
// state value contains that ID. This also applies to logs that have disappeared from the store
// entirely.

var (
	ownerKey = []byte{'i'}
	lossKey  = []byte{'d'}
)

// own marks a new store as belonging to the incarnation inc. For an existing store, it checks that
// the store belongs to inc. The mark is the store's first commit, so that an empty store can be
// distinguished from a lost one.
func (c *Core) own(inc protocol.Incarnation, report *lst.RecoveryReport, again *uint32, random func([]byte)) error {
	if report.Created && again == nil {
		return c.mark(inc)
	}
	v := c.store.View()
	got, err := v.GetKV(ownerKey, nil)
	// A store without keys may be a new one that crashed before its first commit.
	lost := report.Created || c.store.Stats().KVs == 0 && again != nil
	for _, l := range report.Losses {
		lost = lost || l.All || len(l.Key) == 1 // ownerKey or lossKey
	}
	if was := protocol.Incarnation(0); err == nil && len(got) == 8 {
		if was = protocol.Incarnation(binary.BigEndian.Uint64(got)); was != inc {
			return fmt.Errorf("its store belongs to the data directory with incarnation %v, not to this one with %v: "+
				"it was put here by mistake", was, inc)
		}
	} else if !lost {
		return errors.New("its store does not name the data directory that it belongs to: no shard of this program " +
			"wrote it")
	}
	if got, err = v.GetKV(lossKey, nil); err == nil && len(got) == 8 {
		c.loss, c.lastLoss = binary.BigEndian.Uint32(got), binary.BigEndian.Uint32(got[4:])
	}
	if lost || again != nil && *again != c.lastLoss {
		return c.recordUnknownLoss(inc, random)
	}
	return nil
}

// recordUnknownLoss records a loss of unknown extent. The loss must be durable before the shard
// replies to any request.
func (c *Core) recordUnknownLoss(inc protocol.Incarnation, random func([]byte)) error {
	c.loss = newLossID(random)
	c.lastLoss, c.named = c.loss, true
	return c.mark(inc)
}

func newLossID(random func([]byte)) (name uint32) {
	var b [4]byte
	for ; name == 0; name = binary.BigEndian.Uint32(b[:]) {
		if random == nil {
			rand.Read(b[:])
		} else {
			random(b[:])
		}
	}
	return name
}

func (c *Core) mark(inc protocol.Incarnation) error {
	c.batch.Reset()
	c.batch.Put(ownerKey, binary.BigEndian.AppendUint64(nil, uint64(inc)))
	c.putLoss()
	_, err := c.store.Commit(&c.batch, lst.Forced)
	return err
}

func (c *Core) putLoss() {
	if c.lastLoss != 0 {
		c.batch.Put(lossKey, binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, c.loss), c.lastLoss))
	}
}

// restoreDamaged restores the state machine and commits the consequences of the reported losses.
func (c *Core) restoreDamaged(inc protocol.Incarnation, now protocol.Time, report *lst.RecoveryReport,
	random func([]byte)) error {
	if err := c.restore(inc, now, report.Losses); err != nil {
		return err
	}
	c.begin()
	c.machine.Finish(&c.out)
	c.batchEnded = true
	total := 0
	for _, s := range c.out.State {
		total += len(s.Value)
	}
	if total > maxStateBytes {
		// The state values do not fit in one commit. Record a loss of unknown extent instead, which
		// puts all logs in doubt.
		if err := c.recordUnknownLoss(inc, random); err != nil {
			return err
		}
		return c.restore(inc, now, nil)
	}
	if err := c.addStates(); err != nil {
		return err
	}
	if len(report.Losses) > 0 && !c.named {
		c.lastLoss = newLossID(random)
		c.putLoss()
	}
	if c.batch.Len() == 0 {
		return nil
	}
	_, err := c.store.Commit(&c.batch, lst.Forced)
	return err
}

// Corruption describes the first record that the shard has newly found unreadable while it restored
// its logs, or is nil. The store's recovery sees only the writes after its last snapshot.
func (c *Core) Corruption() error { return c.corruption }

// recordCut notes in every log's state value that the store has cut off its last writes (D7). The
// note only delays an open, so a full store keeps it in memory and saves its reserve for promises.
func (c *Core) recordCut() error {
	c.machine.RestoreCut()
	c.begin()
	c.machine.Finish(&c.out)
	c.batchEnded = true
	total := 0
	for _, s := range c.out.State {
		total += len(s.Value)
	}
	if total == 0 || !c.store.HasRoom(int64(min(total, c.stateLimit()))) {
		return nil
	}
	err := c.addStates()
	if err == nil && c.batch.Len() > 0 {
		_, err = c.store.Commit(&c.batch, lst.Forced)
	}
	if errors.Is(err, lst.ErrNoSpace) {
		return nil
	}
	return err
}

// restoreLoss passes a loss to the machine, which already has the logs' state values.
func restoreLoss(m *protocol.Shard, l *lst.Loss) {
	switch {
	case len(l.Key) >= 9 && l.Key[0] == stateKeyPrefix:
		m.RestoreLostState(protocol.LogID(binary.BigEndian.Uint64(l.Key[1:9])))
	case l.From < l.To:
		log, label := logOf(l.Stream)
		m.RestoreLostRecords(log, label, protocol.Range{From: protocol.LSN(l.From), To: protocol.LSN(l.To - 1)})
	}
}

func logOf(id lst.StreamID) (protocol.LogID, protocol.Epoch) {
	return protocol.LogID(binary.BigEndian.Uint64(id[:8])), protocol.Epoch(binary.BigEndian.Uint64(id[8:]))
}

// Wants returns the repair requests that are now due for damaged logs; see protocol.Shard.Wants.
func (c *Core) Wants(now protocol.Time, limit int) []protocol.Want {
	if c.err != nil {
		return nil
	}
	c.begin()
	return c.machine.Wants(now, limit, &c.out)
}

// Recorded passes a log's metadata to the shard, which uses it to restore the log's lost state
// value (see protocol.Shard.Recorded).
func (c *Core) Recorded(log protocol.LogID, r protocol.Recorded) {
	if c.err != nil {
		return
	}
	c.begin()
	before := len(c.out.Forgotten)
	c.machine.Recorded(log, r, &c.out)
	c.drain()
	if len(c.out.Forgotten) > before {
		c.dropStreams(log)
	}
}

// Begins gives the shard the log metadata that a Gate has looked up (see protocol.Shard.Begins and
// protocol.Shard.DropSpareCopies).
func (c *Core) Begins(log protocol.LogID, r protocol.OnRecord) {
	if c.err != nil {
		return
	}
	c.begin()
	c.machine.Begins(log, r, &c.out)
	c.drain()
	c.machine.DropSpareCopies(log, r, c.areSame, &c.out)
	c.noteSpares(c.out.Trims)
	c.drain()
}

// Repair replaces damaged records with another node's copies if there is space. A full shard takes
// that space from its reserve. Repair returns the number of records stored (see
// protocol.Shard.Repair).
func (c *Core) Repair(now protocol.Time, r *protocol.ReadReply) int {
	if c.err != nil {
		return 0
	}
	c.begin()
	need := int64(c.batch.Bytes())
	for i := range r.Records {
		need += int64(len(r.Records[i].Data)) + recordOverhead
	}
	if c.space == protocol.SpaceFree && !c.store.HasRoom(need) {
		r.Records = nil // leave the space for appends; the rest of the reply is still useful
	}
	gap := c.space != protocol.SpaceFree && len(r.Records) > 0 && c.admitGap(now, need)
	stored := c.machine.Repair(now, r, &c.out)
	if gap {
		c.machine.SetSpace(c.space)
		c.full.gapBytes += c.useReserve()
	}
	c.drain()
	c.stats.Repaired += uint64(stored)
	return stored
}
