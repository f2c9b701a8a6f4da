package doctor

import (
	"crypto/rand"
	"encoding/binary"
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// An echo is a datagram that tests the path to a shard's port (docs/format/WIRE.md):
//
//	0      4      5      8        24         32     40
//	| BTRE | kind | zero | ticket | sequence | time | padding ... |
//
// A node must not reply to strangers, or it could be used to flood a third party. So it answers
// only echoes with a ticket, which it issues over HTTP to one host. A reply is never larger than
// its request, and never gets a reply.
const (
	echoMagic                            = "BTRE"
	kindAt, ticketAt, sequenceAt, timeAt = 4, 8, 24, 32
	echoBytes                            = 40

	askShort, askFull, answer = 1, 2, 3 // a full reply is as large as the request

	// ticketLife exceeds MaxLimit, so a ticket outlasts a measurement.
	ticketLife = time.Minute
	maxTickets = 256
)

// EchoPath is the HTTP path at which a node issues a Ticket.
const EchoPath = "/btrlog/v1/echo"

// Ticket entitles one host to have its echoes answered for a minute.
type Ticket struct {
	Key   []byte    `json:"key"`
	Ports []int     `json:"ports"`         // UDP port of each shard
	Time  time.Time `json:"time"`          // the node's wall clock
	MTU   int       `json:"mtu,omitempty"` // that the node assumes for its replies
}

type ticketKey [sequenceAt - ticketAt]byte

type holder struct {
	host  netip.Addr
	until time.Time
}

// Responder is a node's side of echoes. The zero value is ready, and is safe for concurrent use.
type Responder struct {
	mu      sync.Mutex
	tickets atomic.Pointer[map[ticketKey]holder] // replaced, never changed, so shards need no lock
}

// Issue returns a ticket for the host, without the ports. It returns false if too many hosts hold
// tickets.
func (r *Responder) Issue(host netip.Addr, now time.Time) (Ticket, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	host = host.Unmap().WithZone("")
	var key ticketKey
	rand.Read(key[:])
	tickets := map[ticketKey]holder{}
	if old := r.tickets.Load(); old != nil {
		maps.Copy(tickets, *old)
	}
	for k, h := range tickets {
		if now.After(h.until) {
			delete(tickets, k)
		} else if h.host == host {
			key = k // one host cannot fill the table
		}
	}
	if tickets[key] = (holder{host, now.Add(ticketLife)}); len(tickets) > maxTickets {
		return Ticket{}, false
	}
	r.tickets.Store(&tickets)
	return Ticket{Key: key[:], Time: now}, true
}

// IsEcho reports whether a datagram looks like an echo.
func IsEcho(data []byte) bool { return len(data) >= echoBytes && string(data[:kindAt]) == echoMagic }

// Answer turns a request into its reply, in place and without allocating. It returns nil, and
// leaves data unchanged, unless data is a request with a valid ticket of that host.
func (r *Responder) Answer(data []byte, from netip.Addr, now time.Time) []byte {
	tickets := r.tickets.Load()
	if tickets == nil || !IsEcho(data) || data[kindAt] != askShort && data[kindAt] != askFull {
		return nil
	}
	h, ok := (*tickets)[ticketKey(data[ticketAt:])]
	if !ok || h.host != from.Unmap().WithZone("") || now.After(h.until) {
		return nil
	}
	if data[kindAt] == askShort {
		data = data[:echoBytes]
	}
	data[kindAt] = answer
	binary.LittleEndian.PutUint64(data[timeAt:], uint64(now.UnixNano()))
	return data
}
