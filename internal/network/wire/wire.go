// Package wire encodes and decodes the messages of package protocol. docs/format/WIRE.md specifies
// the format.
//
// A packet is a header followed by one or more messages, all to or from the same node:
//
//	datagram:          [packet header][message header|body][message header|body]...
//	frame:     [length][packet header][message header|body]...
//
// UDP carries bare packets. Records that are too large for a datagram travel in frames, over TCP or
// HTTP. The format reserves fields for fragments but does not use them. Reassembling fragments
// would need per-sender memory and a timer on the hot path, and TCP already provides both.
//
// A Writer or Reader is not safe for concurrent use. The package's functions keep no state.
//
// # Invariants
//
//   - Before allocating, a decoder checks each length and count against its limit and against the
//     available bytes (WI1).
//   - The first 16 bytes of a packet have the same meaning in every version, so peers can always
//     detect a version mismatch (WI2).
//   - Notices, damaged packets and packets from other clusters never get a reply (WI3). See
//     Answerable.
//   - The incarnation appears only in the packet header, which is hashed last (WI4). A sender
//     therefore encodes and hashes the body once for all nodes of an ensemble.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/btrlog/btrlog/internal/protocol"
)

// ClusterID is a random number chosen when a cluster is created. A node or client ignores packets
// from any other cluster.
type ClusterID uint64

func (c ClusterID) String() string { return fmt.Sprintf("%016x", uint64(c)) }

const (
	// Version is the version of the packets that this package writes; OldestVersion is the oldest
	// that it reads.
	Version       = 2
	OldestVersion = 2

	// HeaderBytes is the size of a packet header. MessageHeaderBytes is the size of a message
	// header.
	HeaderBytes        = 32
	MessageHeaderBytes = 32

	// AuthBytes is the space that package seal adds to a packet. Every size limit leaves room for
	// these bytes, so the limits are the same whether or not packets are sealed.
	AuthBytes = 32

	// AppendOverhead is the size of a packet with one Append, excluding the record block. AckBytes
	// is the encoded size of one Ack.
	AppendOverhead = HeaderBytes + MessageHeaderBytes + appendBody
	AckBytes       = MessageHeaderBytes + ackBody

	// MaxDatagramBytes is the largest payload of a UDP datagram (over IPv4; IPv6 would allow 20
	// more).
	MaxDatagramBytes = 65507

	// MaxFrameBytes bounds a packet sent over TCP. It allows for the largest FetchReply, which
	// exceeds MaxReplyBytes by one record and has every list at its maximum length.
	MaxFrameBytes = 32 << 20
	// MaxReplyBytes is the largest MaxBytes allowed in a Fetch or Read. Records are measured with
	// protocol.EncodedSize.
	MaxReplyBytes = protocol.MaxBlockBytes
	// MaxReplyRecords bounds the records of one FetchReply or ReadReply.
	MaxReplyRecords = protocol.MaxWindow
)

const magic = 0x4c525442 // "BTRL" in the byte order of the wire

// flagNotice marks a version notice, which has no messages and is never answered.
const flagNotice = 1 << 1

// Header holds the fields of a packet header.
type Header struct {
	Cluster ClusterID
	// Incarnation identifies the node that receives a request or sends a reply. It is zero if the
	// packet contains only Open and Read messages.
	Incarnation protocol.Incarnation
	// ReplyTo is the UDP port at which the sender wants to receive further messages about the logs
	// in this packet. A node sets it to the port of the owning shard. Zero means the well-known
	// port if the sender is a node, and the packet's source port if the sender is a client. The
	// field cannot name a host, so it cannot be used to redirect replies to a third party.
	ReplyTo uint16
}

// After one of these errors, the receiver counts the packet as invalid and drops it without
// replying. Only a *VersionError may get a reply (see Answerable).
var (
	// ErrNotOurs means that the packet is too short or belongs to another protocol.
	ErrNotOurs = errors.New("wire: not a packet of this protocol")
	// ErrCluster means that the packet belongs to another cluster.
	ErrCluster = errors.New("wire: packet of another cluster")
	// ErrChecksum means that the packet was damaged in transit.
	ErrChecksum = errors.New("wire: packet checksum does not match")
	// ErrNotice means that the packet is a version notice from a compatible peer. It needs no
	// action.
	ErrNotice = errors.New("wire: version notice")
)

// These errors are returned by a Writer.
var (
	// ErrTooLarge means that the message does not fit in the packet. Start a new packet. If the
	// message does not fit even in an empty packet, use TCP.
	ErrTooLarge = errors.New("wire: message does not fit the packet")
	// ErrMixed means that the message's incarnation differs from that of earlier messages in the
	// packet.
	ErrMixed = errors.New("wire: messages of two incarnations in one packet")
)

// VersionError reports a packet whose version this package does not read.
type VersionError struct {
	Version uint8 // of the packet
	Notice  bool  // the packet is a notice: the peer refused ours
}

// Newer reports whether the peer has the newer version, in which case this side needs the upgrade.
func (e *VersionError) Newer() bool { return e.Version > Version }

func (e *VersionError) Error() string {
	side := "older: upgrade the peer"
	if e.Newer() {
		side = "newer: upgrade this side"
	}
	return fmt.Sprintf("wire: peer speaks version %d, this side reads %d to %d; the peer is %s",
		e.Version, OldestVersion, Version, side)
}

// Answerable reports whether an error from Reader.Reset calls for a version notice (AppendNotice).
func Answerable(err error) bool {
	var v *VersionError
	return errors.As(err, &v) && !v.Notice
}

// AppendNotice appends a packet that announces this side's version. A notice is never larger than
// the packet that triggered it.
func AppendNotice(dst []byte, cluster ClusterID) []byte {
	n := len(dst)
	dst = append(dst, make([]byte, HeaderBytes)...)
	putHeader(dst[n:], flagNotice, Header{Cluster: cluster}, BodyCRC(nil))
	return dst
}

// MessageError reports a message that breaks the format or a limit. It wraps
// protocol.ErrBadMessage.
type MessageError struct {
	Kind   protocol.Kind
	Field  string
	Detail string
}

func (e *MessageError) Error() string {
	return fmt.Sprintf("wire: %v: %s: %s", e.Kind, e.Field, e.Detail)
}

// Unwrap returns protocol.ErrBadMessage.
func (e *MessageError) Unwrap() error { return protocol.ErrBadMessage }

func badField(k protocol.Kind, field, format string, args ...any) error {
	return &MessageError{k, field, fmt.Sprintf(format, args...)}
}

// DatagramLimit returns the largest packet, in bytes, that fits the given MTU without
// fragmentation. It subtracts the IP header, the UDP header and AuthBytes. Larger packets go over
// TCP, because losing one IP fragment would lose the whole datagram.
func DatagramLimit(mtu int, ipv6 bool) int {
	ip := 20
	if ipv6 {
		ip = 40
	}
	return max(0, min(mtu-ip-8, MaxDatagramBytes)-AuthBytes)
}

// BlockLimit returns the largest record block that a single Append can carry in a packet of limit
// bytes.
func BlockLimit(limit int) int { return max(0, limit-AppendOverhead) }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// BodyCRC returns the checksum of the bytes after a packet header, for PutHeader.
func BodyCRC(body []byte) uint32 { return crc32.Update(0, castagnoli, body) }

// PutHeader writes the packet header for a body with the given BodyCRC. The checksum covers the
// body first and the header last, so a body sent to several nodes is hashed only once.
func PutHeader(dst *[HeaderBytes]byte, h Header, bodyCRC uint32) { putHeader(dst[:], 0, h, bodyCRC) }

func putHeader(dst []byte, flags byte, h Header, bodyCRC uint32) {
	_ = dst[HeaderBytes-1]
	binary.LittleEndian.PutUint32(dst[0:], magic)
	dst[4], dst[5] = Version, flags
	binary.LittleEndian.PutUint16(dst[6:], h.ReplyTo)
	binary.LittleEndian.PutUint64(dst[8:], uint64(h.Cluster))
	binary.LittleEndian.PutUint64(dst[16:], uint64(h.Incarnation))
	binary.LittleEndian.PutUint16(dst[24:], HeaderBytes)
	binary.LittleEndian.PutUint16(dst[26:], 0)
	binary.LittleEndian.PutUint32(dst[28:], crc32.Update(bodyCRC, castagnoli, dst[:28]))
}
