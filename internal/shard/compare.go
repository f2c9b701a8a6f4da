package shard

import (
	"bytes"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// copies compares retransmitted records with the stored ones (protocol.Copies). It reads records of
// earlier batches back from the store. Records of the current batch are not in the store yet, so it
// finds them in the batch.
type copies struct {
	core  *Core
	value []byte // buffer for the record that was read last
	added []addedRun
	// ops finds the records of added[:indexed] in the batch. It is filled only when a record is
	// compared.
	ops     map[recordKey]int
	indexed int
}

type recordKey struct {
	log   protocol.LogID
	label protocol.Epoch
	lsn   protocol.LSN
}

type addedRun struct {
	first recordKey
	op    int // the place of the first record in the batch
	count int
}

func newCopies(c *Core) *copies {
	return &copies{core: c, ops: make(map[recordKey]int)}
}

func (c *copies) begin() {
	c.added, c.indexed = c.added[:0], 0
	if len(c.ops) > 0 {
		clear(c.ops)
	}
}

// add notes the consecutive records that were just added to the batch.
func (c *copies) add(first recordKey, count int) {
	c.added = append(c.added, addedRun{first, c.core.batch.Len() - count, count})
}

// Compare implements protocol.Copies.
func (c *copies) Compare(log protocol.LogID, label protocol.Epoch, lsn protocol.LSN, data []byte) protocol.Status {
	for _, a := range c.added[c.indexed:] {
		for i := range a.count {
			c.ops[recordKey{a.first.log, a.first.label, a.first.lsn + protocol.LSN(i)}] = a.op + i
		}
	}
	c.indexed = len(c.added)
	status := protocol.StatusOK
	if op, ok := c.ops[recordKey{log, label, lsn}]; ok {
		added, err := protocol.DecodeStored(lsn, label, c.core.batch.Payload(op))
		if err != nil {
			return protocol.StatusUnavailable
		}
		if !bytes.Equal(added.Data, data) {
			status = protocol.StatusConflict
		}
	} else {
		if !c.core.store.View().Has(streamID(log, label), uint64(lsn)) {
			_ = c.core.Await() // the record may be in flight; Commit returns the error
		}
		value, err := c.core.store.View().Get(streamID(log, label), uint64(lsn), c.value[:0])
		if cap(value) <= maxPieceBytes {
			c.value = value // do not keep larger buffers
		}
		stored, bad := protocol.DecodeStored(lsn, label, value)
		switch {
		case err != nil || bad != nil:
			return protocol.StatusUnavailable // the stored copy is unreadable, so it cannot be compared
		case !bytes.Equal(stored.Data, data):
			status = protocol.StatusConflict
		}
	}
	c.core.stats.Compared++
	if status == protocol.StatusConflict {
		c.core.stats.Conflicts++
	}
	return status
}

// areSame implements protocol.SameCopies. It does not see the records of the current batch.
func (c *Core) areSame(log protocol.LogID, lsns protocol.Range, a, b protocol.Epoch) bool {
	view := c.store.View()
	left := view.Range(streamID(log, a), uint64(lsns.From), uint64(lsns.To)+1)
	right := view.Range(streamID(log, b), uint64(lsns.From), uint64(lsns.To)+1)
	left.Prefetch()
	right.Prefetch()
	for lsn := lsns.From; lsn <= lsns.To; lsn++ {
		one, hasOne := nextCopy(left, lsn, a)
		other, hasOther := nextCopy(right, lsn, b)
		if !hasOne || !hasOther || !bytes.Equal(one, other) {
			return false
		}
	}
	return true
}

// nextCopy returns the data of an iterator's next record, if that is readable and has the LSN.
func nextCopy(it *lst.Iterator, lsn protocol.LSN, label protocol.Epoch) (data []byte, ok bool) {
	if !it.Next() || it.Seq() != uint64(lsn) {
		return nil, false
	}
	stored, err := protocol.DecodeStored(lsn, label, it.Value())
	return stored.Data, err == nil
}
