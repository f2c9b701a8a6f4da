package wire

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A packet that crosses zones, or that a forwarder passes on, has a prefix before its header. Only
// clusters at format level 2 use prefixes. docs/format/WIRE.md specifies them.

const (
	markCrossing  = 0xF1
	markForwarded = 0xF2
	flagVouchers  = 0x80

	// CrossingBytes is the size of the prefix of a packet that crosses zones and names no peer.
	CrossingBytes = 4
	peerBytes     = 10
	hostBytes     = 16

	// ClaimBytes is the size of a Claim, and VoucherBytes is the size of a sealed one.
	ClaimBytes   = 2 + sha256.Size
	VoucherBytes = ClaimBytes + AuthBytes

	// CrossingHeader marks an HTTP request whose message comes from another zone.
	CrossingHeader = "Btrlog-Crossing"
)

// PeerBytes returns the number of bytes that each named peer adds to a crossing's prefix.
func PeerBytes(vouchers bool) int {
	if vouchers {
		return peerBytes + VoucherBytes
	}
	return peerBytes
}

// Claim is a client's statement that it sends certain messages, and wants the replies at a certain
// UDP port. The client seals the claim for a peer, which makes it a voucher. A forwarder can
// neither read nor make a voucher.
type Claim [ClaimBytes]byte

// ClaimOf returns the claim for a packet's body.
func ClaimOf(replyPort uint16, body []byte) (c Claim) {
	binary.LittleEndian.PutUint16(c[:], replyPort)
	*(*[sha256.Size]byte)(c[2:]) = sha256.Sum256(body)
	return c
}

// Peer names a shard to which a forwarder passes a packet.
type Peer struct {
	Incarnation protocol.Incarnation
	Port        uint16
	Voucher     []byte // empty if the client has no credentials
}

// Crossing is the prefix of a packet from a client in another zone.
type Crossing struct {
	ReplyPort uint16 // the client's UDP port
	Count     int
	Peers     [protocol.MaxForwarded]Peer // the first Count are valid; all or none have a voucher
}

// Append appends the encoded prefix to dst.
func (c *Crossing) Append(dst []byte) []byte {
	flags := byte(c.Count)
	if c.Count > 0 && len(c.Peers[0].Voucher) > 0 {
		flags |= flagVouchers
	}
	dst = binary.LittleEndian.AppendUint16(append(dst, markCrossing, flags), c.ReplyPort)
	for _, p := range c.Peers[:c.Count] {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(p.Incarnation))
		dst = append(binary.LittleEndian.AppendUint16(dst, p.Port), p.Voucher...)
	}
	return dst
}

// IsCrossing reports whether data begins like a Crossing.
func IsCrossing(data []byte) bool { return len(data) > 0 && data[0] == markCrossing }

// Cut decodes the prefix of data into c and returns the packet after it. The vouchers alias data.
// The result is nil if the prefix is malformed.
func (c *Crossing) Cut(data []byte) (packet []byte) {
	if len(data) < CrossingBytes || data[0] != markCrossing {
		return nil
	}
	count, size := int(data[1]&^flagVouchers), PeerBytes(data[1]&flagVouchers != 0)
	if count > len(c.Peers) || len(data) < CrossingBytes+count*size+HeaderBytes {
		return nil
	}
	c.Count, c.ReplyPort, data = count, binary.LittleEndian.Uint16(data[2:]), data[CrossingBytes:]
	for i := range count {
		inc := protocol.Incarnation(binary.LittleEndian.Uint64(data))
		c.Peers[i], data = Peer{inc, binary.LittleEndian.Uint16(data[8:]), data[peerBytes:size]}, data[size:]
	}
	return data
}

// Forwarded is the prefix of a packet that a forwarder passes to a peer.
type Forwarded struct {
	ReplyPort uint16
	// Host is the client's IP address in its 16-byte form. It is not sent with a voucher, because
	// the voucher's session determines the host.
	Host    [hostBytes]byte
	Voucher []byte
}

// Append appends the encoded prefix to dst.
func (f *Forwarded) Append(dst []byte) []byte {
	flags, rest := byte(0), f.Host[:]
	if len(f.Voucher) > 0 {
		flags, rest = flagVouchers, f.Voucher
	}
	return append(binary.LittleEndian.AppendUint16(append(dst, markForwarded, flags), f.ReplyPort), rest...)
}

// IsForwarded reports whether data begins like a Forwarded.
func IsForwarded(data []byte) bool { return len(data) > 0 && data[0] == markForwarded }

// Cut is like Crossing.Cut.
func (f *Forwarded) Cut(data []byte) (packet []byte) {
	if len(data) < CrossingBytes || data[0] != markForwarded || data[1]&^flagVouchers != 0 {
		return nil
	}
	end := CrossingBytes + hostBytes
	if data[1] == flagVouchers {
		end = CrossingBytes + VoucherBytes
	}
	if len(data) < end+HeaderBytes {
		return nil
	}
	*f = Forwarded{ReplyPort: binary.LittleEndian.Uint16(data[2:])}
	if data[1] == flagVouchers {
		f.Voucher = data[CrossingBytes:end]
	} else {
		f.Host = [hostBytes]byte(data[CrossingBytes:])
	}
	return data[end:]
}

// Forwardable reports whether a packet is for the given incarnation, is not empty, and holds only
// messages that a node may pass to a peer. Call it directly after Reset. It does not advance r.
func (r *Reader) Forwardable(inc protocol.Incarnation) bool {
	scan := Reader{rest: r.rest}
	for scan.Next() {
		if !scan.Kind().Forwardable() {
			return false
		}
	}
	return scan.err == nil && len(r.rest) > 0 && r.header.Incarnation == inc
}
