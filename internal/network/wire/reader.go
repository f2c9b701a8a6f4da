package wire

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Reader iterates over the messages of a packet:
//
//	if err := r.Reset(data, cluster); err != nil {
//		return // count it, and send AppendNotice if Answerable(err)
//	}
//	for r.Next() {
//		switch r.Kind() {
//		case protocol.KindAppend:
//			err = r.Append(&a)      // nothing is allocated; a.Block aliases data
//		default:
//			m, err = r.Message()    // owns its memory
//		}
//	}
//	err := r.Err()
//
// Reset, Next, Append and Ack allocate nothing unless they fail.
type Reader struct {
	header Header
	rest   []byte // from the header of the next message on
	msg    []byte // header and body of the current message
	err    error
	owned  bool // the packet's memory may be kept by the messages

	decoder decoder // used by Message
}

// Reset starts reading a packet. The Reader borrows the packet's memory until the next Reset. Reset
// verifies the packet's header and checksum. The possible errors are ErrNotOurs, ErrCluster,
// *VersionError, ErrChecksum and ErrNotice.
func (r *Reader) Reset(packet []byte, cluster ClusterID) error {
	r.header, r.rest, r.msg, r.err, r.owned = Header{}, nil, nil, nil, false
	if len(packet) < HeaderBytes || binary.LittleEndian.Uint32(packet) != magic {
		return ErrNotOurs
	}
	// Check the cluster before the version, so that other clusters never get a reply.
	if ClusterID(binary.LittleEndian.Uint64(packet[8:])) != cluster {
		return ErrCluster
	}
	version, flags := packet[4], packet[5]
	if version < OldestVersion || version > Version {
		return &VersionError{Version: version, Notice: flags&flagNotice != 0}
	}
	crc := crc32.Update(BodyCRC(packet[HeaderBytes:]), castagnoli, packet[:28])
	if crc != binary.LittleEndian.Uint32(packet[28:]) {
		return ErrChecksum
	}
	if flags&^flagNotice != 0 || binary.LittleEndian.Uint32(packet[24:]) != HeaderBytes {
		return ErrNotOurs
	}
	if flags&flagNotice != 0 {
		return ErrNotice
	}
	r.header = Header{
		Cluster:     cluster,
		Incarnation: protocol.Incarnation(binary.LittleEndian.Uint64(packet[16:])),
		ReplyTo:     binary.LittleEndian.Uint16(packet[6:]),
	}
	r.rest = packet[HeaderBytes:]
	return nil
}

// Header returns the packet's header.
func (r *Reader) Header() Header { return r.header }

// Next advances to the next message. It returns false at the end of the packet or at an invalid
// message header. Err distinguishes the two cases.
func (r *Reader) Next() bool {
	r.msg = nil
	if r.err != nil || len(r.rest) == 0 {
		return false
	}
	if len(r.rest) < MessageHeaderBytes {
		r.err = badField(0, "header", "cut after %d bytes", len(r.rest))
		return false
	}
	k := protocol.Kind(r.rest[0])
	if k == 0 || k >= protocol.KindEnd {
		r.err = badField(k, "kind", "unknown in version %d", Version)
		return false
	}
	if r.rest[3] != 0 || binary.LittleEndian.Uint32(r.rest[4:]) != 0 {
		r.err = badField(k, "fragment", "flags %#x, fragment %d of %d; only whole messages are read", r.rest[3],
			binary.LittleEndian.Uint16(r.rest[4:]), binary.LittleEndian.Uint16(r.rest[6:]))
		return false
	}
	n := binary.LittleEndian.Uint32(r.rest[8:])
	if uint64(n) > uint64(len(r.rest)-MessageHeaderBytes) {
		r.err = badField(k, "body length", "%d bytes with %d left in the packet", n, len(r.rest)-MessageHeaderBytes)
		return false
	}
	end := MessageHeaderBytes + int(n)
	r.msg, r.rest = r.rest[:end:end], r.rest[end:]
	return true
}

// Err returns the error that stopped Next, if any. The messages before the error are intact.
func (r *Reader) Err() error { return r.err }

// Kind returns the kind of the current message.
func (r *Reader) Kind() protocol.Kind { return protocol.Kind(r.msg[0]) }

// Log returns the log of the current message, so that a packet can be routed without decoding it.
func (r *Reader) Log() protocol.LogID {
	return protocol.LogID(binary.LittleEndian.Uint64(r.msg[16:]))
}

// Epoch returns the epoch of the current message; zero for Read and ReadReply.
func (r *Reader) Epoch() protocol.Epoch {
	return protocol.Epoch(binary.LittleEndian.Uint64(r.msg[24:]))
}

func (r *Reader) count() uint32 { return binary.LittleEndian.Uint32(r.msg[12:]) }
func (r *Reader) u64(off int) uint64 {
	return binary.LittleEndian.Uint64(r.msg[MessageHeaderBytes+off:])
}

// Append decodes the current message into *a. The Block field aliases the packet. The caller must
// validate the block's records with protocol.CheckBlock.
func (r *Reader) Append(a *protocol.Append) error {
	switch {
	case r.Kind() != protocol.KindAppend:
		return badField(r.Kind(), "kind", "read as an append")
	case len(r.msg) < MessageHeaderBytes+appendBody:
		return badField(protocol.KindAppend, "body length", "%d bytes, at least %d",
			len(r.msg)-MessageHeaderBytes, appendBody)
	case r.msg[2] != 0:
		return badField(protocol.KindAppend, "status", "%d in a request", r.msg[2])
	}
	*a = protocol.Append{
		Log:         r.Log(),
		Epoch:       r.Epoch(),
		Kind:        protocol.AppendKind(r.msg[1]),
		Incarnation: r.header.Incarnation,
		Count:       r.count(),
		Label:       protocol.Epoch(r.u64(0)),
		First:       protocol.LSN(r.u64(8)),
		SegStart:    protocol.LSN(r.u64(16)),
		SegOff:      r.u64(24),
		CLSN:        protocol.LSN(r.u64(32)),
		Block:       r.msg[MessageHeaderBytes+appendBody:],
	}
	return checkAppend(a)
}

// Ack decodes the current message into *a.
func (r *Reader) Ack(a *protocol.Ack) error {
	switch {
	case r.Kind() != protocol.KindAck:
		return badField(r.Kind(), "kind", "read as an ack")
	case len(r.msg) != MessageHeaderBytes+ackBody:
		return badField(protocol.KindAck, "body length", "%d bytes, want %d", len(r.msg)-MessageHeaderBytes, ackBody)
	}
	*a = protocol.Ack{
		Log: r.Log(), Epoch: r.Epoch(), Incarnation: r.header.Incarnation, Kind: protocol.AckKind(r.msg[1] >> 4),
		Append: protocol.AppendKind(r.msg[1] & 15), Status: protocol.Status(r.msg[2]),
		First: protocol.LSN(r.u64(0)), Last: protocol.LSN(r.u64(8)), Label: protocol.Epoch(r.u64(16)),
		Promised: protocol.Epoch(r.u64(24)), Activated: protocol.Epoch(r.u64(32)), CLSN: protocol.LSN(r.u64(40)),
		RetryAfter: protocol.Time(r.count()) * microsecond,
	}
	if a.Status == protocol.StatusWrongIncarnation {
		a.By, a.Promised = protocol.Incarnation(a.Promised), 0
	}
	if uint64(a.Promised) == followedMark && acceptsAppend(a) {
		a.Followed, a.Promised = true, a.Epoch
	}
	if uint64(a.Activated) > creditMark && acceptsAppend(a) {
		a.Credit, a.Activated = uint32(a.Activated), a.Epoch
	}
	return checkAck(a)
}

// Watermark decodes the current message into m.
func (r *Reader) Watermark(m *protocol.Watermark) error {
	if r.Kind() != protocol.KindWatermark {
		return badField(r.Kind(), "kind", "read as a watermark")
	}
	d := r.decode()
	d.watermark(m)
	return d.end()
}

// ownAppend is Append for a message that outlives the packet.
func (r *Reader) ownAppend(a *protocol.Append) error {
	err := r.Append(a)
	if err == nil && !r.owned {
		a.Block = append([]byte(nil), a.Block...)
	}
	return err
}

// Message decodes the current message, whatever its kind. The result owns its memory.
func (r *Reader) Message() (protocol.Message, error) { return codecs[r.Kind()].read(r) }

// decode begins to decode the current message.
func (r *Reader) decode() decoder {
	return decoder{
		kind: r.Kind(), log: r.Log(), inc: r.header.Incarnation, owned: r.owned, body: r.msg[MessageHeaderBytes:],
		rest: header{epoch: r.Epoch(), sub: r.msg[1], status: r.msg[2], count: r.count()},
	}
}
