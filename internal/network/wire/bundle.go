package wire

import "encoding/binary"

// SafeDatagramBytes is a packet size that every supported network path can carry, even after
// package seal has added its overhead. QUIC assumes the same 1,200 bytes (RFC 9000, section 14).
// Datagrams that combine messages never exceed this size, so combining cannot make a message
// undeliverable.
const SafeDatagramBytes = 1200 - AuthBytes

// Bundle gathers encoded messages for one node and groups them into packets. The messages may
// belong to different logs. The zero value is empty.
type Bundle struct {
	buf  []byte
	next int // offset of the first message that Next has not returned
	head [HeaderBytes]byte
}

// Add copies encoded messages, as returned by Writer.Body, into the bundle.
func (b *Bundle) Add(messages []byte) { b.buf = append(b.buf, messages...) }

// Len returns the size of the remaining messages in bytes.
func (b *Bundle) Len() int { return len(b.buf) - b.next }

// Next removes as many messages as will fit in a packet of limit bytes, but at least one. The
// packet consists of the returned head and body. The head is valid until the next call, and the
// body is valid until Reset.
func (b *Bundle) Next(h Header, limit int) (head, body []byte) {
	rest := b.buf[b.next:]
	n := 0
	for n < len(rest) {
		size := MessageHeaderBytes + int(binary.LittleEndian.Uint32(rest[n+8:]))
		if n > 0 && HeaderBytes+n+size > limit {
			break
		}
		n += size
	}
	b.next += n
	PutHeader(&b.head, h, BodyCRC(rest[:n]))
	return b.head[:], rest[:n]
}

// Reset empties the bundle. It keeps the buffer for reuse, unless the buffer is larger than
// keepBytes.
func (b *Bundle) Reset(keepBytes int) {
	if b.buf, b.next = b.buf[:0], 0; cap(b.buf) > keepBytes {
		b.buf = nil
	}
}
