package wire

import (
	"encoding/binary"

	"github.com/btrlog/btrlog/internal/protocol"
)

// decoder decodes the body of a message. After the first failure it returns zeros, and err names
// the field that failed.
type decoder struct {
	kind  protocol.Kind
	log   protocol.LogID
	inc   protocol.Incarnation
	rest  header
	body  []byte
	owned bool
	err   error
}

// header holds the message header fields that only some kinds use. A decoder clears each field that
// it consumes. The remaining fields must be zero.
type header struct {
	epoch       protocol.Epoch
	sub, status byte
	count       uint32
}

// take returns a field of the header and clears it.
func take[T any](field *T) T {
	var zero T
	v := *field
	*field = zero
	return v
}

// sub consumes those bits of the header's sub-kind field that are set in the given mask. These bits
// indicate optional fields at the end of the body.
func (d *decoder) sub(known byte) byte {
	sub := d.rest.sub & known
	d.rest.sub &^= known
	return sub
}

func (d *decoder) status() protocol.Status { return protocol.Status(take(&d.rest.status)) }

// end returns the first decoding error. Unconsumed fields or bytes are also an error.
func (d *decoder) end() error {
	if h := &d.rest; h.sub != 0 || h.status != 0 || h.count != 0 {
		d.fail("header", "sub-kind %d, status %d, count %d", h.sub, h.status, h.count)
	}
	if d.rest.epoch != 0 {
		d.fail("epoch", "%d, must be zero", d.rest.epoch)
	}
	if d.err == nil && len(d.body) != 0 {
		d.fail("body length", "%d bytes after the last field", len(d.body))
	}
	return d.err
}

func (d *decoder) fail(field, format string, args ...any) {
	if d.err == nil {
		d.err = badField(d.kind, field, format, args...)
	}
	d.body = nil
}

func (d *decoder) bytes(field string, n int) []byte {
	if d.err != nil {
		return nil
	}
	if n > len(d.body) {
		d.fail(field, "%d bytes wanted, %d left", n, len(d.body))
		return nil
	}
	b := d.body[:n:n]
	d.body = d.body[n:]
	return b
}

func (d *decoder) u8(field string) uint8 {
	if b := d.bytes(field, 1); b != nil {
		return b[0]
	}
	return 0
}

func (d *decoder) u32(field string) uint32 {
	if b := d.bytes(field, 4); b != nil {
		return binary.LittleEndian.Uint32(b)
	}
	return 0
}

func (d *decoder) u64(field string) uint64 {
	if b := d.bytes(field, 8); b != nil {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

func (d *decoder) boolean(field string) bool {
	v := d.u8(field)
	if v > 1 {
		d.fail(field, "%d is not a boolean", v)
	}
	return v == 1
}

func (d *decoder) lsn(field string) protocol.LSN     { return protocol.LSN(d.u64(field)) }
func (d *decoder) epoch(field string) protocol.Epoch { return protocol.Epoch(d.u64(field)) }

// list checks a list's length n against its limit and the remaining bytes. Call it before
// allocating the list.
func (d *decoder) list(field string, n, limit, each int) int {
	if d.err == nil && (n < 0 || n > limit || n*each > len(d.body)) {
		d.fail(field, "%d entries of %d bytes, at most %d and %d bytes left", n, each, limit, len(d.body))
	}
	if d.err != nil {
		return 0
	}
	return n
}

func (d *decoder) name() string {
	n := d.list("name", int(d.u8("name")), protocol.MaxNameBytes, 1)
	return string(d.bytes("name", n))
}

func (d *decoder) maxBytes() uint32 {
	n := d.u32("max bytes")
	if n > MaxReplyBytes {
		d.fail("max bytes", "%d, at most %d", n, MaxReplyBytes)
	}
	return n
}

func (d *decoder) extents(field string) []protocol.Extent {
	n := d.list(field, int(d.u32(field)), protocol.MaxExtents, 24)
	if n == 0 {
		return nil
	}
	es := make([]protocol.Extent, n)
	for i := range es {
		es[i] = protocol.Extent{From: d.lsn(field), To: d.lsn(field), Label: d.epoch(field)}
	}
	return es
}

func (d *decoder) damaged() []protocol.Range { return d.ranges("damaged", protocol.MaxExtents) }

func (d *decoder) ranges(field string, limit int) []protocol.Range {
	n := d.list(field, int(d.u32(field)), limit, 16)
	if n == 0 {
		return nil
	}
	rs := make([]protocol.Range, n)
	for i := range rs {
		rs[i] = protocol.Range{From: d.lsn(field), To: d.lsn(field)}
	}
	return rs
}

// records decodes runs of records until it reaches the count in the header. Each record occupies at
// least RecordOverhead bytes, so the body's size bounds the count.
func (d *decoder) records() []protocol.Record {
	n := d.list("records", int(take(&d.rest.count)), MaxReplyRecords, protocol.RecordOverhead)
	if n == 0 {
		return nil
	}
	if !d.owned {
		d.body = append([]byte(nil), d.body...) // one copy for all payloads; records are the last field of a body
	}
	rs := make([]protocol.Record, 0, n)
	for len(rs) < n {
		r := protocol.Record{LSN: d.lsn("run"), Label: d.epoch("run"), SegStart: d.lsn("run"), SegOff: d.u64("run")}
		count := d.u32("run")
		if count == 0 || uint64(count) > uint64(n-len(rs)) {
			d.fail("run", "%d records in a run, %d to come", count, n-len(rs))
		}
		if d.err == nil {
			d.err = checkRun(d.kind, &r, count)
		}
		for ; count > 0 && d.err == nil; count-- {
			data, more, rest, err := protocol.NextRecord(d.body)
			if err != nil {
				d.fail("records", "LSN %d: %v", r.LSN, err)
				break
			}
			d.body = rest
			r.More, r.Data = more, data[:len(data):len(data)]
			if len(data) == 0 {
				r.Data = nil
			}
			rs = append(rs, r)
			r.LSN++
			r.SegOff += uint64(protocol.EncodedSize(len(data)))
		}
		if d.err != nil {
			return nil
		}
	}
	return rs
}

func (d *decoder) activate(m *protocol.Activate) {
	sub := d.sub(activateLost | activateNonce)
	*m = protocol.Activate{
		Log: d.log, Epoch: take(&d.rest.epoch), Incarnation: d.inc, Start: d.lsn("start"), B: d.lsn("b"),
	}
	if n := d.list("history", int(d.u32("history")), protocol.MaxHistory, 16); n > 0 {
		m.History = make(protocol.History, n)
		for i := range m.History {
			m.History[i] = protocol.HistoryEntry{Epoch: d.epoch("history"), Start: d.lsn("history")}
		}
	}
	s := &m.Settings
	s.Name, s.Window, s.SegmentBytes, s.FlushAgeMS =
		d.name(), d.u32("window"), d.u64("segment bytes"), d.u32("flush age")
	s.Memory, s.Qw = d.boolean("memory"), d.u8("qw")
	if n := d.list("peers", int(d.u8("peers")), protocol.MaxEnsemble, 8); n > 0 {
		s.Peers = make([]protocol.Incarnation, n)
		for i := range s.Peers {
			s.Peers[i] = protocol.Incarnation(d.u64("peers"))
		}
	}
	if sub&activateNonce != 0 {
		m.Nonce = d.nonce()
	}
	if sub&activateLost != 0 {
		if m.Lost = d.ranges("lost", protocol.MaxLost); len(m.Lost) == 0 {
			d.fail("lost", "the flag is set, but the list is empty")
		}
	}
	if d.err == nil {
		if err := s.ReadAdded(d.body); err != nil {
			d.fail("options", "%v", err)
		}
		d.body = nil
	}
}

func (d *decoder) nonce() protocol.Nonce {
	n := d.u64("nonce")
	if n == 0 {
		d.fail("nonce", "zero in a message that must have one")
	}
	return protocol.Nonce(n)
}

func (d *decoder) open(m *protocol.Open) {
	*m = protocol.Open{Log: d.log, Epoch: take(&d.rest.epoch), Req: d.u64("req"), Name: d.name()}
	if d.sub(openNonce) != 0 {
		m.Nonce = d.nonce()
	}
}

func (d *decoder) openReply(m *protocol.OpenReply) {
	*m = protocol.OpenReply{
		Log: d.log, Epoch: take(&d.rest.epoch), Incarnation: d.inc, Status: d.status(), Req: d.u64("req"),
		Promised: d.epoch("promised"), Activated: d.epoch("activated"), Start: d.lsn("start"), CLSN: d.lsn("clsn"),
		ArchivedThrough: d.lsn("archived through"), Through: d.lsn("through"), Held: d.extents("held"),
		Damaged: d.damaged(),
	}
}

func (d *decoder) fetch(m *protocol.Fetch) {
	*m = protocol.Fetch{
		Log: d.log, Epoch: take(&d.rest.epoch), Incarnation: d.inc, Req: d.u64("req"), From: d.lsn("from"),
		To: d.lsn("to"), Label: d.epoch("label"), MaxBytes: d.maxBytes(),
	}
}

func (d *decoder) fetchReply(m *protocol.FetchReply) {
	*m = protocol.FetchReply{
		Log: d.log, Epoch: take(&d.rest.epoch), Incarnation: d.inc, Status: d.status(), Req: d.u64("req"),
		Promised: d.epoch("promised"), ArchivedThrough: d.lsn("archived through"), From: d.lsn("from"),
		Through: d.lsn("through"), Damaged: d.damaged(), Records: d.records(),
	}
}

func (d *decoder) watermark(m *protocol.Watermark) {
	*m = protocol.Watermark{
		Log: d.log, Epoch: take(&d.rest.epoch), Incarnation: d.inc, CLSN: d.lsn("clsn"), Sealed: d.lsn("sealed"),
		End: d.lsn("end"),
	}
}

func (d *decoder) read(m *protocol.Read) {
	*m = protocol.Read{
		Log: d.log, Req: d.u64("req"), From: d.lsn("from"), To: d.lsn("to"), WaitAbove: d.lsn("wait above"),
		MaxBytes: d.maxBytes(), Raw: d.boolean("raw"),
	}
}

func (d *decoder) readReply(m *protocol.ReadReply) {
	*m = protocol.ReadReply{
		Log:             d.log,
		Incarnation:     d.inc,
		Status:          d.status(),
		Req:             d.u64("req"),
		Activated:       d.epoch("activated"),
		Start:           d.lsn("start"),
		CLSN:            d.lsn("clsn"),
		ArchivedThrough: d.lsn("archived through"),
		Highest:         d.lsn("highest"),
		HighestLabel:    d.epoch("highest label"),
		End:             d.lsn("end"),
		From:            d.lsn("from"),
		Through:         d.lsn("through"),
		Uncommitted:     d.extents("uncommitted"),
		Damaged:         d.damaged(),
		Records:         d.records(),
	}
}

func (d *decoder) drop(m *protocol.Drop) {
	*m = protocol.Drop{Log: d.log, Epoch: take(&d.rest.epoch), Incarnation: d.inc}
}
