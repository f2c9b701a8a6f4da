package wire

import (
	"encoding/binary"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// SessionPath is the HTTP path at which a node accepts a POST over TLS and returns a Session as
	// JSON. Both sides then derive the keys for sealed packets from that TLS connection.
	SessionPath = "/btrlog/v1/session"

	// ClientHeader carries a random number, in hexadecimal, that identifies a client across its
	// connections and sessions. A node accepts an epoch's requests from one client only.
	ClientHeader = "Btrlog-Client"
	// SessionHeader names the client's current session, in hexadecimal. In a request to
	// SessionPath, the header names the session to replace. If a message names a session that the
	// node does not know, the node echoes the header in its HTTP reply. The client needs this
	// signal, because datagrams in an unknown session simply get no reply.
	SessionHeader = "Btrlog-Session"
)

// Session is a node's reply at SessionPath.
type Session struct {
	ID          uint32               `json:"id"`
	Incarnation protocol.Incarnation `json:"incarnation,string"`
	Ports       []uint16             `json:"ports"`   // UDP port of each shard
	Life        time.Duration        `json:"life_ns"` // until the node forgets the session
	Nonce       []byte               `json:"nonce"`   // makes the keys unique, even if a connection is reused
}

// KeyContext returns the context bytes that are used to derive the session's keys.
func (s *Session) KeyContext(cluster ClusterID) []byte {
	b := binary.LittleEndian.AppendUint64(nil, uint64(cluster))
	b = binary.LittleEndian.AppendUint64(b, uint64(s.Incarnation))
	return append(b, s.Nonce...)
}
