package wire

import (
	"encoding/binary"

	"github.com/btrlog/btrlog/internal/protocol"
)

func u64s[T ~uint64](b []byte, vs ...T) []byte {
	for _, v := range vs {
		b = binary.LittleEndian.AppendUint64(b, uint64(v))
	}
	return b
}

func boolean(v bool) byte {
	if v {
		return 1
	}
	return 0
}

// The encoders below append a message's header and body. Writer.add fills in the body length. After
// an error, the returned slice is undefined.

func encodeOpen(b []byte, m *protocol.Open) ([]byte, error) {
	sub := byte(0)
	if m.Nonce != 0 {
		sub = openNonce
	}
	b = appendHead(b, protocol.KindOpen, sub, 0, 0, m.Log, m.Epoch)
	b = u64s(b, m.Req)
	b, err := appendName(b, protocol.KindOpen, m.Name)
	if err == nil && m.Nonce != 0 {
		b = u64s(b, m.Nonce)
	}
	return b, err
}

func encodeOpenReply(b []byte, m *protocol.OpenReply) ([]byte, error) {
	b = appendHead(b, protocol.KindOpenReply, 0, byte(m.Status), 0, m.Log, m.Epoch)
	b = u64s(b, m.Req, uint64(m.Promised), uint64(m.Activated), uint64(m.Start), uint64(m.CLSN),
		uint64(m.ArchivedThrough), uint64(m.Through))
	b, err := appendExtents(b, protocol.KindOpenReply, "held", m.Held)
	if err != nil {
		return nil, err
	}
	return appendRanges(b, protocol.KindOpenReply, "damaged", m.Damaged, protocol.MaxExtents)
}

func encodeFetch(b []byte, m *protocol.Fetch) ([]byte, error) {
	b = appendHead(b, protocol.KindFetch, 0, 0, 0, m.Log, m.Epoch)
	b = u64s(b, m.Req, uint64(m.From), uint64(m.To), uint64(m.Label))
	return appendMaxBytes(b, protocol.KindFetch, m.MaxBytes)
}

func encodeFetchReply(b []byte, m *protocol.FetchReply) ([]byte, error) {
	b = appendHead(b, protocol.KindFetchReply, 0, byte(m.Status), uint32(len(m.Records)), m.Log, m.Epoch)
	b = u64s(b, m.Req, uint64(m.Promised), uint64(m.ArchivedThrough), uint64(m.From), uint64(m.Through))
	b, err := appendRanges(b, protocol.KindFetchReply, "damaged", m.Damaged, protocol.MaxExtents)
	if err != nil {
		return nil, err
	}
	return appendRecords(b, protocol.KindFetchReply, m.Records)
}

func encodeWatermark(b []byte, m *protocol.Watermark) ([]byte, error) {
	b = appendHead(b, protocol.KindWatermark, 0, 0, 0, m.Log, m.Epoch)
	return u64s(b, m.CLSN, m.Sealed, m.End), nil
}

func encodeRead(b []byte, m *protocol.Read) ([]byte, error) {
	b = appendHead(b, protocol.KindRead, 0, 0, 0, m.Log, 0)
	b = u64s(b, m.Req, uint64(m.From), uint64(m.To), uint64(m.WaitAbove))
	b, err := appendMaxBytes(b, protocol.KindRead, m.MaxBytes)
	return append(b, boolean(m.Raw)), err
}

func encodeReadReply(b []byte, m *protocol.ReadReply) ([]byte, error) {
	b = appendHead(b, protocol.KindReadReply, 0, byte(m.Status), uint32(len(m.Records)), m.Log, 0)
	b = u64s(b, m.Req, uint64(m.Activated), uint64(m.Start), uint64(m.CLSN), uint64(m.ArchivedThrough),
		uint64(m.Highest), uint64(m.HighestLabel), uint64(m.End), uint64(m.From), uint64(m.Through))
	b, err := appendExtents(b, protocol.KindReadReply, "uncommitted", m.Uncommitted)
	if err != nil {
		return nil, err
	}
	if b, err = appendRanges(b, protocol.KindReadReply, "damaged", m.Damaged, protocol.MaxExtents); err != nil {
		return nil, err
	}
	return appendRecords(b, protocol.KindReadReply, m.Records)
}

func encodeDrop(b []byte, m *protocol.Drop) ([]byte, error) {
	return appendHead(b, protocol.KindDrop, 0, 0, 0, m.Log, m.Epoch), nil
}

func appendName(b []byte, k protocol.Kind, name string) ([]byte, error) {
	if len(name) > protocol.MaxNameBytes {
		return nil, badField(k, "name", "%d bytes, at most %d", len(name), protocol.MaxNameBytes)
	}
	b = append(b, byte(len(name)))
	return append(b, name...), nil
}

func appendMaxBytes(b []byte, k protocol.Kind, n uint32) ([]byte, error) {
	if n > MaxReplyBytes {
		return nil, badField(k, "max bytes", "%d, at most %d", n, MaxReplyBytes)
	}
	return binary.LittleEndian.AppendUint32(b, n), nil
}

func appendExtents(b []byte, k protocol.Kind, field string, es []protocol.Extent) ([]byte, error) {
	if len(es) > protocol.MaxExtents {
		return nil, badField(k, field, "%d extents, at most %d", len(es), protocol.MaxExtents)
	}
	b = binary.LittleEndian.AppendUint32(b, uint32(len(es)))
	for _, e := range es {
		b = u64s(b, uint64(e.From), uint64(e.To), uint64(e.Label))
	}
	return b, nil
}

func appendRanges(b []byte, k protocol.Kind, field string, rs []protocol.Range, limit int) ([]byte, error) {
	if len(rs) > limit {
		return nil, badField(k, field, "%d ranges, at most %d", len(rs), limit)
	}
	b = binary.LittleEndian.AppendUint32(b, uint32(len(rs)))
	for _, r := range rs {
		b = u64s(b, r.From, r.To)
	}
	return b, nil
}

func encodeActivate(b []byte, m *protocol.Activate) ([]byte, error) {
	sub := byte(0)
	if len(m.Lost) > 0 {
		sub = activateLost
	}
	if m.Nonce != 0 {
		sub |= activateNonce
	}
	b = appendHead(b, protocol.KindActivate, sub, 0, 0, m.Log, m.Epoch)
	b = u64s(b, m.Start, m.B)
	if len(m.History) > protocol.MaxHistory {
		return nil, badField(protocol.KindActivate, "history", "%d entries, at most %d",
			len(m.History), protocol.MaxHistory)
	}
	b = binary.LittleEndian.AppendUint32(b, uint32(len(m.History)))
	for _, e := range m.History {
		b = u64s(b, uint64(e.Epoch), uint64(e.Start))
	}
	s := &m.Settings
	b, err := appendName(b, protocol.KindActivate, s.Name)
	if err != nil {
		return nil, err
	}
	b = binary.LittleEndian.AppendUint32(b, s.Window)
	b = binary.LittleEndian.AppendUint64(b, s.SegmentBytes)
	b = binary.LittleEndian.AppendUint32(b, s.FlushAgeMS)
	if len(s.Peers) > protocol.MaxEnsemble {
		return nil, badField(protocol.KindActivate, "peers", "%d nodes, at most %d", len(s.Peers), protocol.MaxEnsemble)
	}
	b = append(b, boolean(s.Memory), s.Qw, byte(len(s.Peers)))
	b = u64s(b, s.Peers...)
	if m.Nonce != 0 {
		b = u64s(b, m.Nonce)
	}
	if len(m.Lost) != 0 {
		if b, err = appendRanges(b, protocol.KindActivate, "lost", m.Lost, protocol.MaxLost); err != nil {
			return nil, err
		}
	}
	return s.AppendAdded(b), nil
}

// Sub-kind bits mark optional fields at the end of the body: first the open's nonce, then the lost
// ranges. An Activate may end with added options, which have no sub-kind bit.
const (
	openNonce     = 1
	activateLost  = 1 << 0
	activateNonce = 1 << 1
)
