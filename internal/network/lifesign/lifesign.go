// Package lifesign makes long-lived connections show that they are alive. A firewall or a NAT that
// has forgotten a connection drops its packets without a word, and a kernel takes a quarter of an
// hour to give up. New connections work meanwhile, so the cure is to dial again.
//
// One rule holds for all: a connection that owes something, and moves no byte for [Patience], is
// closed. A slow one moves bytes, so it stays.
package lifesign

import (
	"net"
	"net/http"
	"time"
)

const (
	// Patience is how long a connection may stand still. It outlasts several of TCP's retries.
	Patience = 20 * time.Second

	// pingAfter is the silence at which an HTTP/2 connection is asked for a sign of life.
	pingAfter = Patience / 2
	// pieceBytes is the least that a write must move within its patience.
	pieceBytes = 32 << 10
)

// Require applies the rule to an HTTP transport before its first use, and keeps any shorter limits.
//
// HTTP/2 needs pings, because a request that times out leaves its connection in use. With HTTP/1.1
// it closes the connection, but the next request would take another dead one from the pool. So the
// pool keeps none for long.
func Require(t *http.Transport) {
	if t.HTTP2 == nil {
		t.HTTP2 = new(http.HTTP2Config)
	}
	shorten(&t.HTTP2.SendPingTimeout, pingAfter)
	shorten(&t.HTTP2.PingTimeout, Patience)

	if t.Protocols == nil || t.Protocols.HTTP1() {
		shorten(&t.IdleConnTimeout, Patience)
	}
}

// shorten lowers a limit for which zero means none.
func shorten(limit *time.Duration, most time.Duration) {
	if *limit == 0 || *limit > most {
		*limit = most
	}
}

// Conn is a connection whose reads and writes fail with os.ErrDeadlineExceeded once they have stood
// still for its Patience. Read from it only while a reply is due.
type Conn struct {
	net.Conn
	Patience time.Duration
}

// Read waits for the next bytes for as long as the Patience.
func (c *Conn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.Patience)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// Write may take any time, as long as each 32 KiB leave within the Patience.
func (c *Conn) Write(p []byte) (written int, _ error) {
	for written < len(p) {
		if err := c.SetWriteDeadline(time.Now().Add(c.Patience)); err != nil {
			return written, err
		}
		n, err := c.Conn.Write(p[written:min(written+pieceBytes, len(p))])
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
