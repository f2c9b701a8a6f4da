package node

import (
	"net"
	"sync"

	"github.com/btrlog/btrlog/internal/base/intake"
)

// maxConnections bounds the TCP connections of a node. Each client needs one.
const maxConnections = 4096

// connectionBound returns the smaller of maxConnections and half the file descriptor limit. A shard
// stops if its store cannot open the next file, so idle connections must never use up the
// descriptors (P15).
func connectionBound() int {
	files, known := openFiles()
	if !known || files/2 > maxConnections {
		return maxConnections
	}
	return max(1, int(files/2))
}

// boundListener closes excess connections immediately, so that the peer notices and the kernel's
// queue stays empty. A single address may use at most half of the connections.
type boundListener struct {
	net.Listener
	slots *intake.Slots
}

func boundConnections(l net.Listener, n int) net.Listener {
	return &boundListener{l, intake.NewSlots("connections", n, n/2)}
}

func (b *boundListener) Accept() (net.Conn, error) {
	for {
		c, err := b.Listener.Accept()
		if err != nil {
			return nil, err
		}
		from := c.RemoteAddr().String()
		if b.slots.Enter(from) == nil {
			return &boundConn{Conn: c, release: func() { b.slots.Leave(from) }}, nil
		}
		c.Close()
	}
}

type boundConn struct {
	net.Conn
	once    sync.Once
	release func()
	unread  []byte // what tlsListener has read already
}

func (c *boundConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// Close closes the connection. The first call releases its slot.
func (c *boundConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(c.release)
	return err
}
