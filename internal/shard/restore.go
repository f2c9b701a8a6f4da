package shard

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// restore rebuilds the state machine from the store's contents and reported losses. It loads the
// state values first, then applies the losses, then replays each log's records. Unreadable records
// are reported as damage. The old machine is replaced only if all this succeeds.
func (c *Core) restore(inc protocol.Incarnation, now protocol.Time, losses []lst.Loss) error {
	m := protocol.NewShard(inc, c.rules)
	m.SetCopies(c.copies)
	m.RestoreLoss(c.loss)
	if c.forgot {
		m.Forgot()
	}
	damaged := c.loss != 0 || len(losses) > 0
	c.pieces = make(map[protocol.LogID]int)
	c.unread = nil
	v := c.store.View()
	if err := c.restoreStates(v, m, damaged); err != nil {
		return err
	}
	c.restoreStrays(v, m)
	for i := range losses {
		restoreLoss(m, &losses[i])
	}
	var streams []lst.StreamID
	v.Streams(nil, func(id lst.StreamID) bool {
		if log, _ := logOf(id); log != c.arriving || log == 0 {
			streams = append(streams, id)
		}
		return true
	})
	// Streams are sorted by ID, so the streams of one log are adjacent.
	var d damageList
	for i, id := range streams {
		log := protocol.LogID(binary.BigEndian.Uint64(id[:8]))
		if i == 0 || log != d.log {
			d.reportTo(m)
			st, ok := m.Log(log)
			if !ok && !damaged {
				// The state value is committed before the first record. Without it the promise is
				// unknown, and serving the log could break that promise.
				return fmt.Errorf("stream %v holds records of log %v, which has no state value", id, log)
			}
			if !ok {
				m.RestoreLostState(log)
			}
			d = damageList{log: log, above: st.ArchivedThrough, known: slices.Clone(st.Damaged), before: st.Before}
		}
		u := unread{stream: id, log: log}
		if err := restoreStream(v, m, id, now, &d, &u); err != nil {
			return err
		}
		if u.to != 0 {
			c.unread = append(c.unread, u)
		}
		if c.corruption == nil {
			c.corruption = d.cause
		}
	}
	d.reportTo(m)
	// The listings above silently skip damaged parts of the index. If that happened, the shard must
	// not serve, because it would report the skipped records as absent (P3).
	if err := v.Err(); err != nil {
		return fmt.Errorf("cannot list the store's contents: %w", err)
	}
	for _, s := range m.Logs() {
		m.RestoreDone(s.Log)
	}
	c.machine = m
	return nil
}

// unread is the range of a stream's records that the state machine skipped during restore. They are
// unreadable, void, lost or already dropped. The machine trims only streams in which it tracks
// records, so Core must trim these. Otherwise one such record would pin its segment file and all
// later files forever.
type unread struct {
	stream   lst.StreamID
	log      protocol.LogID
	from, to protocol.LSN
}

func (u *unread) add(lsn protocol.LSN) {
	if u.to == 0 {
		u.from = lsn
	}
	u.to = lsn
}

// releaseUnread trims skipped records up to their log's DroppedThrough. The state machine has
// already trimmed that far, in this commit or an earlier one. So all tracked records, and all that
// must remain unknown (P3), are above that point.
func (c *Core) releaseUnread() {
	left := c.unread[:0]
	for _, u := range c.unread {
		st, ok := c.machine.Log(u.log)
		through := min(u.to, st.DroppedThrough)
		if !ok || st.Deleted {
			through = u.to
		}
		if has, ok := c.store.View().Stat(u.stream); !ok || has.Trim > uint64(u.to) {
			continue // the stream was deleted, or trimmed past these records
		}
		if through >= u.from {
			c.trim(u.stream, through)
			u.from = through + 1
		}
		if u.from <= u.to {
			left = append(left, u)
		}
	}
	c.unread = left
}

// maxSweep bounds the streams deleted per startup. The next startup continues the work.
const maxSweep = 10_000

// sweep deletes the streams of logs that are deleted or have moved away, and the empty streams of
// old labels. Otherwise every epoch of every log would leave a stream behind. The commit is not
// forced, because a lost sweep is simply repeated.
func (c *Core) sweep() error {
	v := c.store.View()
	c.batch.Reset()
	var log protocol.LogStatus
	v.Streams(nil, func(id lst.StreamID) bool {
		if l := protocol.LogID(binary.BigEndian.Uint64(id[:8])); l != log.Log {
			log, _ = c.machine.Log(l)
		}
		st, ok := v.Stat(id)
		label := protocol.Epoch(binary.BigEndian.Uint64(id[8:]))
		if ok && (log.Deleted || log.Left || st.Count == 0 && label < log.Activated) {
			c.batch.DeleteStream(id)
		}
		return c.batch.Len() < maxSweep
	})
	if err := v.Err(); err != nil {
		return fmt.Errorf("cannot list the store's contents: %w", err)
	}
	if c.batch.Len() == 0 {
		return nil
	}
	_, err := c.store.Commit(&c.batch, lst.Acknowledged)
	if errors.Is(err, lst.ErrNoSpace) {
		return nil // later
	}
	return err
}

// restoreStates joins the pieces of the state values and passes them to the machine. If the
// "damaged" flag is set, an incomplete state value counts as lost; otherwise it is an error.
func (c *Core) restoreStates(v lst.View, m *protocol.Shard, damaged bool) error {
	var err error
	var log protocol.LogID
	var state []byte
	// "want" is the declared piece count, "got" counts the pieces found in order, and "seen" is the
	// last piece's number plus one.
	want, got, seen := 0, 0, 0
	finish := func() {
		if seen == 0 || err != nil {
			return
		}
		if seen > 1 {
			c.pieces[log] = seen
		}
		if log == c.arriving && log != 0 {
			return
		}
		if got != want || got != seen {
			err = fmt.Errorf("state of log %v has %d of %d pieces", log, got, want)
		} else {
			err = m.Restore(log, state)
		}
		if err != nil && damaged {
			m.RestoreLostState(log)
			err = nil
		}
	}
	v.KVs([]byte{stateKeyPrefix}, func(key, value []byte) bool {
		if len(key) != 9 && len(key) != 10 || len(key) == 9 && len(value) < 2 {
			err = fmt.Errorf("key %x of %d bytes is not part of a log's state", key, len(value))
			return false
		}
		if id := protocol.LogID(binary.BigEndian.Uint64(key[1:])); seen == 0 || id != log {
			finish()
			log, want, got, seen, state = id, 0, 0, 0, state[:0]
		}
		piece := 0
		if len(key) == 10 {
			piece = int(key[9])
		} else {
			want, value = int(binary.BigEndian.Uint16(value)), value[2:]
		}
		if piece == seen {
			got++
		}
		seen = piece + 1
		state = append(state, value...)
		return err == nil
	})
	finish()
	return err
}

// restoreStream passes the records of one stream to the state machine. A record with corrupt data
// or a corrupt index entry becomes "unknown" (P3, R4). An I/O error may be transient, so it fails
// the startup instead.
func restoreStream(v lst.View, m *protocol.Shard, id lst.StreamID, now protocol.Time, d *damageList, u *unread) error {
	log := protocol.LogID(binary.BigEndian.Uint64(id[:8]))
	label := protocol.Epoch(binary.BigEndian.Uint64(id[8:]))
	if log == 0 || label == 0 {
		return fmt.Errorf("stream %v does not belong to a log", id)
	}
	var bad *lst.Corruption
	for _, e := range v.Extents(id, nil) {
		for at := e.From; at < e.To; {
			it := v.Range(id, at, e.To)
			for it.Next() {
				held, err := m.RestoreRecord(log, label, protocol.LSN(it.Seq()), it.Value(), now)
				if err != nil {
					return err
				}
				if !held {
					u.add(protocol.LSN(it.Seq()))
				}
				at = it.Seq() + 1
			}
			switch err := it.Err(); {
			case err == nil:
				at = e.To
			case errors.As(err, &bad):
				if m.Misses(log, label, protocol.LSN(at)) {
					d.add(label, protocol.LSN(at), bad)
				}
				u.add(protocol.LSN(at))
				at++
			default:
				return err
			}
		}
	}
	return nil
}

// maxDamage bounds the damaged ranges that restore reports per log. The state machine keeps at most
// protocol.MaxExtents.
const maxDamage = protocol.MaxExtents / 4

// damageList accumulates the unreadable LSNs of one log.
type damageList struct {
	log   protocol.LogID
	above protocol.LSN // records up to here are archived and need no local copy
	// known is the damage found by earlier startups. It applies to copies with label <= before.
	known  []protocol.Range
	before protocol.Epoch
	lsns   []protocol.LSN
	cause  error // of the first of lsns
}

// add notes an unreadable copy, unless the damage is already known. If the copy is newer than the
// known damage, the record was stored again and then lost again, so this is a new loss. The state
// machine must learn of it. Otherwise activating the newer copy's epoch would clear the old damage,
// and the node would report an acknowledged record as absent (D3).
func (d *damageList) add(label protocol.Epoch, lsn protocol.LSN, cause error) {
	known := label <= d.before &&
		slices.ContainsFunc(d.known, func(r protocol.Range) bool { return r.From <= lsn && lsn <= r.To })
	if lsn > d.above && !known {
		d.lsns = append(d.lsns, lsn)
		if d.cause == nil {
			d.cause = cause
		}
	}
}

// reportTo passes the damage to the state machine, merging nearby ranges if there are too many.
// Merging is safe. Calling a readable record unknown costs only a request to another node, while
// calling an unreadable record absent could lose it.
func (d *damageList) reportTo(m *protocol.Shard) {
	slices.Sort(d.lsns)
	for gap := protocol.LSN(1); len(d.lsns) > 0; gap *= 2 {
		var rs []protocol.Range
		for _, lsn := range d.lsns {
			if n := len(rs); n > 0 && lsn-rs[n-1].To <= gap {
				rs[n-1].To = lsn
			} else {
				rs = append(rs, protocol.Range{From: lsn, To: lsn})
			}
		}
		if len(rs)+len(d.known) <= maxDamage || len(rs) == 1 {
			for _, r := range rs {
				m.RestoreDamage(d.log, r)
			}
			return
		}
	}
}
