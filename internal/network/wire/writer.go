package wire

import (
	"encoding/binary"
	"math"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Sizes of the fixed bodies.
const (
	appendBody = 40 // without the block
	ackBody    = 48
)

// Writer builds one packet after another. Append and Ack do not allocate while the buffer's
// capacity suffices.
//
// Addressing the same packet to another node requires hashing only the 32-byte header. There are
// two ways to change the recipient. Readdress patches the packet in place, which suits a sender
// that makes one system call per node. Head and Body leave the shared body untouched, so a single
// sendmmsg can reach all nodes (ring.Socket.SendParts). Use Head and Body on the append path,
// because they need only one copy and one system call.
type Writer struct {
	buf     []byte
	limit   int
	header  Header
	known   bool // an earlier message has set the header's incarnation
	hashed  bool // bodyCRC is up to date
	bodyCRC uint32
	head    [HeaderBytes]byte // scratch space; a local would escape through the checksum code
}

// Reset starts a packet of at most limit bytes. The Writer reuses buf and grows it if necessary.
// The header takes its incarnation from the messages.
func (w *Writer) Reset(buf []byte, limit int, cluster ClusterID, replyTo uint16) {
	*w = Writer{limit: limit, header: Header{Cluster: cluster, ReplyTo: replyTo}}
	w.buf = append(buf[:0], w.head[:]...)
}

// Len returns the size of the packet so far, in bytes.
func (w *Writer) Len() int { return len(w.buf) }

// Empty reports whether no message was added since Reset.
func (w *Writer) Empty() bool { return len(w.buf) <= HeaderBytes }

// admit checks that a message of n bytes for incarnation inc can join this packet.
func (w *Writer) admit(n int, inc protocol.Incarnation) error {
	if len(w.buf)+n > w.limit {
		return ErrTooLarge
	}
	if w.known && w.header.Incarnation != inc {
		return ErrMixed
	}
	w.header.Incarnation, w.known, w.hashed = inc, true, false
	return nil
}

// Append adds an Append. On failure it returns ErrTooLarge, ErrMixed or a *MessageError and leaves
// the packet unchanged.
func (w *Writer) Append(a *protocol.Append) error {
	if err := checkAppend(a); err != nil {
		return err
	}
	if err := w.admit(MessageHeaderBytes+appendBody+len(a.Block), a.Incarnation); err != nil {
		return err
	}
	w.buf = encodeAppend(w.buf, a)
	return nil
}

// Ack adds an Ack message and returns the same errors as Append. A node packs the acks of one
// commit into as few packets as possible.
func (w *Writer) Ack(a *protocol.Ack) error {
	if err := checkAck(a); err != nil {
		return err
	}
	if err := w.admit(AckBytes, a.Incarnation); err != nil {
		return err
	}
	w.buf = encodeAck(w.buf, a)
	return nil
}

// BeginAppend returns the packet with room for the fields of an Append. The caller appends the
// block to it and then calls EndAppend. Unlike Append, that does not copy the block.
func (w *Writer) BeginAppend() []byte {
	var room [MessageHeaderBytes + appendBody]byte
	return append(w.buf, room[:]...)
}

// EndAppend adds an Append whose block is the end of packet. It returns the same errors as Append.
func (w *Writer) EndAppend(packet []byte, a *protocol.Append) error {
	n := len(w.buf)
	w.buf = packet[:n] // keep the grown buffer for the next message
	if err := checkAppend(a); err != nil {
		return err
	}
	if err := w.admit(len(packet)-n, a.Incarnation); err != nil {
		return err
	}
	appendFields(w.buf, a)
	w.buf = setBody(packet, n)
	return nil
}

// Message adds a message of any kind. It returns the same errors as Append.
func (w *Writer) Message(m protocol.Message) error {
	return codecs[m.MessageKind()].write(w, m)
}

// add makes b the Writer's buffer. b holds the current packet followed by the encoding of m.
func (w *Writer) add(b []byte, m protocol.Message) error {
	n := len(w.buf)
	if len(b) > w.limit {
		w.buf = b[:n] // keep the grown buffer for the next message
		return ErrTooLarge
	}
	if inc, named := m.Node(); named {
		if err := w.admit(0, inc); err != nil {
			return err
		}
	}
	w.buf, w.hashed = setBody(b, n), false
	return nil
}

// Finish completes the packet and returns it. The slice aliases the Writer's buffer.
func (w *Writer) Finish() []byte { return w.Readdress(w.header.Incarnation) }

// Readdress completes the packet in place, addresses it to the node with incarnation inc, and
// returns the packet.
func (w *Writer) Readdress(inc protocol.Incarnation) []byte {
	w.fill(inc)
	copy(w.buf, w.head[:])
	return w.buf
}

// Head returns the packet header for the node with incarnation inc. Head followed by Body forms the
// complete packet.
func (w *Writer) Head(inc protocol.Incarnation) [HeaderBytes]byte {
	w.fill(inc)
	return w.head
}

func (w *Writer) fill(inc protocol.Incarnation) {
	if !w.hashed {
		w.bodyCRC, w.hashed = BodyCRC(w.buf[HeaderBytes:]), true
	}
	h := w.header
	h.Incarnation = inc
	PutHeader(&w.head, h, w.bodyCRC)
}

// Body returns the bytes after the packet header. The slice aliases the Writer's buffer.
func (w *Writer) Body() []byte { return w.buf[HeaderBytes:] }

// countOffset is where a message header has its count.
const countOffset = 12

// appendHead appends a message header whose body length is still to be set.
func appendHead(
	b []byte, k protocol.Kind, sub, status byte, count uint32, log protocol.LogID, epoch protocol.Epoch,
) []byte {
	b = append(b, byte(k), sub, status, 0)
	b = binary.LittleEndian.AppendUint32(b, 0) // fragment index and count: whole
	b = binary.LittleEndian.AppendUint32(b, 0) // body length
	b = binary.LittleEndian.AppendUint32(b, count)
	b = binary.LittleEndian.AppendUint64(b, uint64(log))
	return binary.LittleEndian.AppendUint64(b, uint64(epoch))
}

// setBody fills in the body length of the message whose header starts at n.
func setBody(b []byte, n int) []byte {
	binary.LittleEndian.PutUint32(b[n+8:], uint32(len(b)-n-MessageHeaderBytes))
	return b
}

func checkAppend(a *protocol.Append) error {
	switch {
	case a.Count == 0 || a.Count > protocol.MaxBatchRecords:
		return badField(protocol.KindAppend, "count", "%d records, want 1 to %d", a.Count, protocol.MaxBatchRecords)
	case a.First == 0 || a.First > protocol.MaxLSN-protocol.LSN(a.Count)+1:
		return badField(protocol.KindAppend, "first", "LSN %d with %d records is outside 1 to %d",
			a.First, a.Count, protocol.MaxLSN)
	case a.SegStart == 0 || a.SegStart > a.First:
		return badField(protocol.KindAppend, "segment start", "LSN %d for a run that begins at %d", a.SegStart, a.First)
	case a.SegOff > protocol.MaxSegmentBytes+protocol.MaxBlockBytes:
		return badField(protocol.KindAppend, "segment offset", "%d bytes, a segment has at most %d",
			a.SegOff, protocol.MaxSegmentBytes)
	case a.Kind > protocol.AppendCopy:
		return badField(protocol.KindAppend, "append kind", "%d is unknown", uint8(a.Kind))
	case len(a.Block) > protocol.MaxBlockBytes:
		return badField(protocol.KindAppend, "block", "%d bytes, at most %d", len(a.Block), protocol.MaxBlockBytes)
	}
	return nil
}

func encodeAppend(b []byte, a *protocol.Append) []byte {
	return setBody(append(appendFields(b, a), a.Block...), len(b))
}

// appendFields appends all of an Append that precedes its block.
func appendFields(b []byte, a *protocol.Append) []byte {
	b = appendHead(b, protocol.KindAppend, byte(a.Kind), 0, a.Count, a.Log, a.Epoch)
	b = binary.LittleEndian.AppendUint64(b, uint64(a.Label))
	b = binary.LittleEndian.AppendUint64(b, uint64(a.First))
	b = binary.LittleEndian.AppendUint64(b, uint64(a.SegStart))
	b = binary.LittleEndian.AppendUint64(b, a.SegOff)
	return binary.LittleEndian.AppendUint64(b, uint64(a.CLSN))
}

// The sub-kind of an Ack has four bits for its kind.
const _ = 16 - protocol.AckEnd

func checkAck(a *protocol.Ack) error {
	if a.Kind >= protocol.AckEnd {
		return badField(protocol.KindAck, "ack kind", "%d is unknown", uint8(a.Kind))
	}
	if a.Append > protocol.AppendCopy {
		return badField(protocol.KindAck, "append kind", "%d is unknown", uint8(a.Append))
	}
	return nil
}

// microsecond is the unit of an Ack's RetryAfter on the wire.
const microsecond = protocol.Millisecond / 1000

// followedMark stands in an Ack's promised epoch if the log is followed. Clients that do not know
// it read that field only in refusals.
const followedMark uint64 = math.MaxUint64

// creditMark fills the upper half of an Ack's activated epoch if the lower half is a credit. No
// client reads that epoch.
const creditMark uint64 = math.MaxUint32 << 32

func acceptsAppend(a *protocol.Ack) bool {
	return a.Kind == protocol.AckAppend && a.Status == protocol.StatusOK
}

func encodeAck(b []byte, a *protocol.Ack) []byte {
	n := len(b)
	pause := uint32(min(max(a.RetryAfter+microsecond-1, 0)/microsecond, math.MaxUint32))
	b = appendHead(b, protocol.KindAck, byte(a.Kind)<<4|byte(a.Append), byte(a.Status), pause, a.Log, a.Epoch)
	b = binary.LittleEndian.AppendUint64(b, uint64(a.First))
	b = binary.LittleEndian.AppendUint64(b, uint64(a.Last))
	b = binary.LittleEndian.AppendUint64(b, uint64(a.Label))
	switch {
	case a.Status == protocol.StatusWrongIncarnation:
		b = binary.LittleEndian.AppendUint64(b, uint64(a.By))
	case a.Followed && acceptsAppend(a):
		b = binary.LittleEndian.AppendUint64(b, followedMark)
	default:
		b = binary.LittleEndian.AppendUint64(b, uint64(a.Promised))
	}
	if a.Credit != 0 && acceptsAppend(a) {
		b = binary.LittleEndian.AppendUint64(b, creditMark|uint64(a.Credit))
	} else {
		b = binary.LittleEndian.AppendUint64(b, uint64(a.Activated))
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(a.CLSN))
	return setBody(b, n)
}

// Buffer returns the Writer's memory, which may have grown, for reuse with Reset.
func (w *Writer) Buffer() []byte { return w.buf[:0] }
