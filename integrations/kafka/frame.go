package kafka

import (
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/peer"
)

// A frame is one request or reply on the socket. Its numbers are big-endian, and its size does not
// count itself:
//
//	request: size u32 | key u16 | version u16 | correlation id u32 | client id | body
//	reply:   size u32 | correlation id u32 | body
//
// The key names the API. In the versions that Kafka calls flexible, tagged fields precede the body.
const (
	sizeBytes = 4
	keyBytes  = 2
)

// smallRequest is the limit before a login, and the size that needs no share of requestMemory.
const smallRequest = 16 << 10

// buffers holds large requests, and all replies.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// readFrame returns the next request's bytes, without their size. They belong to the given call,
// and are valid until its cleanUp.
func (c *conn) readFrame(owner *call) ([]byte, error) {
	deadline := time.Now().Add(idleAfter)
	if c.anonymous() {
		deadline = c.loginBy
	}
	_ = c.socket.SetReadDeadline(deadline) // if it is closed, the read says so
	start, err := c.in.Peek(sizeBytes + keyBytes)
	if err != nil {
		return nil, err
	}
	size := int64(binary.BigEndian.Uint32(start))
	key := kmsg.Key(binary.BigEndian.Uint16(start[sizeBytes:]))
	if err := checkSize(size, key, c.anonymous()); err != nil {
		return nil, err
	}

	// Memory is taken only after the check, because the size is whatever the client has sent.
	buffer := new([]byte)
	if size > smallRequest {
		if buffer, err = owner.borrowBuffer(c.login, size); err != nil {
			return nil, err
		}
		// A slow sender must not keep shared memory for as long as an idle one may stay.
		_ = c.socket.SetReadDeadline(time.Now().Add(patience))
	}

	whole := int(sizeBytes + size)
	*buffer = slices.Grow((*buffer)[:0], whole)[:whole]
	_, err = io.ReadFull(c.in, *buffer)
	return (*buffer)[sizeBytes:], err
}

// writeFrame sends the reply to a request, in that request's version.
func (c *conn) writeFrame(to request, response kmsg.Response) error {
	buffer := buffers.Get().(*[]byte)
	defer buffers.Put(buffer)
	header := binary.BigEndian.AppendUint32((*buffer)[:0], 0) // the size is set below
	header = binary.BigEndian.AppendUint32(header, uint32(to.correlation))
	response.SetVersion(to.body.GetVersion())
	// ApiVersions keeps the old header, because a client reads it before it knows the versions.
	if response.IsFlexible() && response.Key() != kmsg.ApiVersions.Int16() {
		header = append(header, 0) // no tagged fields
	}
	*buffer = response.AppendTo(header)
	binary.BigEndian.PutUint32(*buffer, uint32(len(*buffer)-sizeBytes))
	_ = c.socket.SetWriteDeadline(time.Now().Add(patience)) // if it is closed, the write says so
	_, err := c.socket.Write(*buffer)
	return err
}

// maxSize is small for most requests, because the codec may take a hundred bytes of memory for
// each.
func maxSize(key kmsg.Key) int64 {
	switch key {
	case kmsg.Produce:
		return 100 << 20
	case kmsg.Envelope:
		return peer.MaxRequestBytes
	}
	return 2 << 20
}

// tlsHandshake is how a client that expects TLS begins, in place of the upper half of a size.
const tlsHandshake = 0x1603

// checkSize refuses a request by its first bytes, which need not be Kafka's at all. Anonymous means
// that the client has yet to log in.
func checkSize(size int64, key kmsg.Key, anonymous bool) error {
	const printable = ' ' << 24 // a size from here on may be the text of a protocol such as HTTP
	limit := maxSize(key)
	switch {
	case size <= limit && (!anonymous || size <= smallRequest):
		return nil
	case size>>16 == tlsHandshake:
		return fmt.Errorf("%w: the client expects TLS, but this gateway has no credentials", errRefused)
	case key.Request() == nil || size >= printable && key != kmsg.Produce:
		return fmt.Errorf("%w: it announces %d bytes; does the client speak another protocol?", errRefused, size)
	case anonymous:
		return fmt.Errorf("%w: a %s request of %d bytes came before the login; the client must use SASL",
			errRefused, key.Name(), size)
	default:
		return fmt.Errorf("%w: a %s request has %d bytes, and the limit is %d MiB; let the client send smaller ones",
			errRefused, key.Name(), size, limit>>20)
	}
}
