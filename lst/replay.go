package lst

import (
	"fmt"
	"slices"
)

// replayOp is one operation found during recovery. It stores a record's position instead of its
// bytes, so that millions of records need little memory.
type replayOp struct {
	seq    uint64 // or trim point
	at     pos    // of the payload, or of the batch's body
	n      uint32
	target int32 // index in replayOps.ids, or in replayOps.kvs
	code   uint8
}

// replayOps lists the operations found during recovery, in order.
type replayOps struct {
	ops  []replayOp
	ids  []StreamID
	byID map[StreamID]int32
	kvs  []replayKV
	last int32
}

type replayKV struct{ key, value []byte }

func (c *replayOps) reset() { *c = replayOps{byID: map[StreamID]int32{}, last: -1} }

func (c *replayOps) idOf(id *StreamID) int32 {
	if c.last >= 0 && c.ids[c.last] == *id {
		return c.last
	}
	n, ok := c.byID[*id]
	if !ok {
		n = int32(len(c.ids))
		c.ids = append(c.ids, *id)
		c.byID[*id] = n
	}
	c.last = n
	return n
}

// batch adds the operations of a batch frame, given its body and the body's position.
func (c *replayOps) batch(body []byte, at pos) error {
	return decodeOps(body, func(op *batchOp) error {
		o := replayOp{seq: op.seq, at: at + pos(op.off), n: uint32(op.n), code: op.code}
		switch op.code {
		case opPut, opDelete:
			raw := append([]byte(nil), body[op.off:op.off+op.n+op.vn]...)
			c.kvs = append(c.kvs, replayKV{raw[:op.n:op.n], raw[op.n:]})
			o.target = int32(len(c.kvs) - 1)
		default:
			o.target = c.idOf(&op.stream)
		}
		if o.seq > 1<<63 {
			return fmt.Errorf("sequence %d is above 2^63", o.seq)
		}
		if len(c.ops) == cap(c.ops) {
			c.ops = slices.Grow(c.ops, max(16, len(c.ops))) // append alone would copy millions of them five times
		}
		c.ops = append(c.ops, o)
		return nil
	})
}

// since drops the operations before position at and returns how many
// records are left.
func (c *replayOps) since(at pos) int {
	i := 0
	for i < len(c.ops) && c.ops[i].at < at {
		i++
	}
	c.ops = c.ops[i:]
	n := 0
	for k := range c.ops {
		if c.ops[k].isRecord() {
			n++
		}
	}
	return n
}

// apply applies the operations to a fully loaded index.
func (c *replayOps) apply(x *index) {
	known := make([]*stream, len(c.ids))
	for i := range c.ops {
		op := &c.ops[i]
		if op.isKV() {
			c.applyKV(x, op)
			continue
		}
		st := known[op.target]
		if st == nil {
			if st = x.byID.get(&c.ids[op.target]); st == nil && op.makesStream() {
				st = x.stream(c.ids[op.target])
			}
		}
		known[op.target] = x.applyTo(st, op)
	}
}

func (c *replayOps) applyKV(x *index, op *replayOp) {
	kv := &c.kvs[op.target]
	if op.code == opPut {
		x.put(kv.key, kv.value)
	} else {
		x.delete(kv.key)
	}
}

// applyTo applies one operation to st and returns the resulting stream. Either may be nil.
func (x *index) applyTo(st *stream, op *replayOp) *stream {
	switch op.code {
	case opTrim:
		x.trimTo(st, op.seq)
	case opTruncate:
		if st != nil {
			x.truncate(st, op.seq)
		}
	case opDropStream:
		if st != nil {
			x.dropStream(st)
		}
		return nil
	default:
		x.add(st, op.seq, slot{op.at, op.n}, op.code == opReplace)
	}
	return st
}

func (o *replayOp) makesStream() bool { return o.isRecord() || o.code == opTrim }

func (o *replayOp) isKV() bool { return o.code == opPut || o.code == opDelete }
func (o *replayOp) isRecord() bool {
	return o.code == opAppend || o.code == opAppendNext || o.code == opReplace
}
