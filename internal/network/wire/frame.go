package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// FrameMediaType is the content type of HTTP bodies that hold frames.
const FrameMediaType = "application/vnd.btrlog.frame"

// frameStep is the most memory that a reader allocates for a frame before the frame's data arrives.
// After that, the buffer grows with the bytes received, not with the announced length.
const frameStep = 64 << 10

// replyStep replaces frameStep for a frame that the reader has asked for. It holds a scan's reply.
const replyStep = 2 << 20

// AppendFrame encodes one message as a frame and appends the frame to dst, which may be nil. A
// frame is a packet prefixed with its length (u32). AppendFrame returns ErrTooLarge if the packet
// exceeds MaxFrameBytes.
func AppendFrame(dst []byte, cluster ClusterID, replyTo uint16, m protocol.Message) ([]byte, error) {
	return appendFrame(slices.Grow(dst, frameHint(m)), cluster, replyTo, m, nil, 0)
}

func frameHint(m protocol.Message) int { return 4 + HeaderBytes + sizeHint(m) }

// appendFrame ends the body of m with runs that have the given number of records, if there are any.
func appendFrame(
	dst []byte, cluster ClusterID, replyTo uint16, m protocol.Message, runs []byte, records int,
) ([]byte, error) {
	n := len(dst)
	w := Writer{}
	w.Reset(dst[n+4:n+4], MaxFrameBytes, cluster, replyTo) // build the packet in place, after its length
	if err := w.Message(m); err != nil {
		return nil, err
	}
	if records > 0 {
		if len(w.buf)+len(runs) > MaxFrameBytes {
			return nil, ErrTooLarge
		}
		w.buf = setBody(append(w.buf, runs...), HeaderBytes)
		binary.LittleEndian.PutUint32(w.buf[HeaderBytes+countOffset:], uint32(records))
	}
	packet := w.Finish()
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(packet)))
	return append(dst, packet...), nil // a copy onto itself, unless the hint was too small
}

// sizeHint estimates the encoded size of m. It does not underestimate the size of records.
func sizeHint(m protocol.Message) int {
	if r, ok := m.(protocol.Request); ok {
		return MessageHeaderBytes + r.MemoryBytes()
	}
	n := MessageHeaderBytes + 256
	records, _, _ := m.(protocol.Reply).Lists()
	if records == nil {
		return n
	}
	rs := *records
	for i := range rs {
		n += protocol.EncodedSize(len(rs[i].Data))
		if i == 0 || !follows(&rs[i-1], &rs[i]) {
			n += RunBytes
		}
	}
	return n
}

// WriteMessage writes one frame in one Write.
func WriteMessage(w io.Writer, cluster ClusterID, replyTo uint16, m protocol.Message) error {
	frame, err := AppendFrame(nil, cluster, replyTo, m)
	if err != nil {
		return err
	}
	_, err = w.Write(frame)
	return err
}

// ReadMessage reads one frame of at most limit bytes. If the limit is zero or exceeds
// MaxFrameBytes, MaxFrameBytes applies. The returned message owns its memory.
//
// ReadMessage returns io.EOF if the stream ends between frames, and io.ErrUnexpectedEOF if it ends
// within one. After any other error, stop reading the stream. The caller may still reply to a
// *VersionError with WriteNotice (see Answerable).
func ReadMessage(r io.Reader, cluster ClusterID, limit int) (Header, protocol.Message, error) {
	return readFrame(r, cluster, limit, frameStep)
}

// ReadReply is like ReadMessage without a limit, for the reply to a request of this process. It
// trusts the announced length further, and so saves copies.
func ReadReply(r io.Reader, cluster ClusterID) (Header, protocol.Message, error) {
	return readFrame(r, cluster, MaxFrameBytes, replyStep)
}

func readFrame(r io.Reader, cluster ClusterID, limit, step int) (Header, protocol.Message, error) {
	if limit <= 0 || limit > MaxFrameBytes {
		limit = MaxFrameBytes
	}
	var length [4]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return Header{}, nil, err
	}
	n := binary.LittleEndian.Uint32(length[:])
	if n < HeaderBytes || uint64(n) > uint64(limit) {
		return Header{}, nil, fmt.Errorf("%w: frame of %d bytes, want %d to %d", ErrNotOurs, n, HeaderBytes, limit)
	}
	packet := make([]byte, 0, min(int(n), step))
	for len(packet) < int(n) {
		if len(packet) == cap(packet) {
			packet = append(make([]byte, 0, min(int(n), 2*cap(packet))), packet...)
		}
		got, err := io.ReadFull(r, packet[len(packet):cap(packet)])
		packet = packet[:len(packet)+got]
		if err != nil {
			if errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return Header{}, nil, err
		}
	}
	rd := Reader{}
	if err := rd.Reset(packet, cluster); err != nil {
		return Header{}, nil, err
	}
	rd.owned = true
	if !rd.Next() {
		if rd.Err() == nil {
			return Header{}, nil, fmt.Errorf("%w: frame without a message", ErrNotOurs)
		}
		return Header{}, nil, rd.Err()
	}
	m, err := rd.Message()
	if err != nil {
		return Header{}, nil, err
	}
	if len(rd.rest) != 0 {
		return Header{}, nil, badField(rd.Kind(), "frame", "%d bytes after the message", len(rd.rest))
	}
	return rd.header, m, nil
}

// WriteNotice writes a version notice as a frame.
func WriteNotice(w io.Writer, cluster ClusterID) error {
	frame := AppendNotice(binary.LittleEndian.AppendUint32(nil, HeaderBytes), cluster)
	_, err := w.Write(frame)
	return err
}
