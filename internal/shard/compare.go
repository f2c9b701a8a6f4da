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
	added []addedRecord
	// ops indexes the first len(ops) entries of added. It is filled only when a record is
	// compared.
	ops map[recordKey]int
}

type recordKey struct {
	log   protocol.LogID
	label protocol.Epoch
	lsn   protocol.LSN
}

type addedRecord struct {
	recordKey
	op int // its place in the batch
}

func newCopies(c *Core) *copies {
	return &copies{core: c, ops: make(map[recordKey]int)}
}

func (c *copies) begin() {
	c.added = c.added[:0]
	if len(c.ops) > 0 {
		clear(c.ops)
	}
}

// add notes the record that was just added to the batch.
func (c *copies) add(r *protocol.RecordWrite) {
	c.added = append(c.added, addedRecord{recordKey{r.Log, r.Label, r.LSN}, c.core.batch.Len() - 1})
}

// Compare implements protocol.Copies.
func (c *copies) Compare(log protocol.LogID, label protocol.Epoch, lsn protocol.LSN, data []byte) protocol.Status {
	for _, a := range c.added[len(c.ops):] {
		c.ops[a.recordKey] = a.op
	}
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
