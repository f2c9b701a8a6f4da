//go:build !linux || !(amd64 || arm64) || btrlog_portable

package ring

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/lifesign"
)

// errStreamLost means that a packet was dropped because its stream has ended or is backed up.
var errStreamLost = errors.New("ring: the stream is closed or full")

// stream is one connection, with one reading and one writing goroutine.
type stream struct {
	conn     net.Conn // nil until Connect
	addr     Addr
	maxBytes int          // largest packet accepted
	since    atomic.Int64 // Unix nanoseconds of an incomplete packet's latest byte; 0 if none
	paused   atomic.Bool  // see Pause
	used     atomic.Int64 // Unix nanoseconds of the latest packet, or else of Attach

	mu      sync.Mutex
	out     []byte        // bytes queued for the writer
	waiting int           // bytes in out or being written
	more    chan struct{} // signals that out may have data
	ended   chan struct{}
}

// streams holds the streams of a socket.
type streams struct {
	mu     sync.Mutex
	closed bool
	byAddr map[Addr]*stream
	next   uint64

	backlog  int          // Config.BacklogBytes
	maxBytes int          // Config.StreamBytes
	held     int          // total bytes by which packets exceed streamStart
	beyond   *reservation // the packet that may exceed maxBytes (ST2)
	changed  *sync.Cond   // signals a change in held, beyond or byAddr
}

// reservation counts the memory that one packet uses beyond streamStart.
type reservation struct{ bytes int }

func (t *streams) init(maxBytes, backlog int) {
	t.backlog = backlog
	t.maxBytes, t.byAddr, t.changed = maxBytes, make(map[Addr]*stream), sync.NewCond(&t.mu)
}

// close ends all streams and closes the done channel. It returns false if the streams were already
// closed.
func (t *streams) close(done chan struct{}) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	t.closed = true
	close(done)
	for _, st := range t.byAddr {
		t.end(st)
	}
	return true
}

// end closes a stream if it is still open. The caller must hold mu.
func (t *streams) end(st *stream) {
	if t.byAddr[st.addr] == nil {
		return
	}
	delete(t.byAddr, st.addr)
	close(st.ended)
	if st.conn != nil {
		_ = st.conn.Close() // the peer detects any missing data
	}
	t.changed.Broadcast()
}

func (t *streams) get(a Addr) *stream {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byAddr[a]
}

// Expect returns a stream that has no connection yet, and accepts packets of up to maxBytes. What
// is sent on it waits for Connect. Any goroutine may call Expect.
func (s *Socket) Expect(maxBytes int) Addr {
	t := &s.streams
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return streamAddr(0) // no stream has this address
	}
	t.next++
	st := &stream{
		addr:     streamAddr(t.next),
		maxBytes: maxBytes,
		more:     make(chan struct{}, 1),
		ended:    make(chan struct{}),
	}
	st.used.Store(time.Now().UnixNano())
	t.byAddr[st.addr] = st
	return st.addr
}

// Connect gives a stream of Expect its TCP connection. The socket takes ownership of the
// connection, even on error. Any goroutine may call Connect.
func (s *Socket) Connect(a Addr, c net.Conn) error {
	t := &s.streams
	t.mu.Lock()
	defer t.mu.Unlock()
	st := t.byAddr[a]
	err := c.SetDeadline(time.Time{})
	switch {
	case t.closed:
		err = ErrClosed
	case st == nil:
		err = errDetached
	}
	if err != nil {
		_ = c.Close() // nothing was sent on it
		return err
	}
	st.conn = c
	s.readers.Go(func() {
		s.readStream(st)
		s.Detach(st.addr)
	})
	s.readers.Go(func() {
		st.write()
		s.Detach(st.addr)
	})
	return nil
}

// Alive reports whether a stream is still open.
func (s *Socket) Alive(a Addr) bool { return s.streams.get(a) != nil }

// Sending reports whether a stream has bytes that the operating system has not taken yet. The
// stream ends by itself if they stand still.
func (s *Socket) Sending(a Addr) bool {
	st := s.streams.get(a)
	if st == nil {
		return false
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.waiting > 0
}

// Detach ends a stream. Any goroutine may call it, any number of times.
func (s *Socket) Detach(a Addr) {
	s.streams.mu.Lock()
	defer s.streams.mu.Unlock()
	if st := s.streams.byAddr[a]; st != nil {
		s.streams.end(st)
	}
}

// Reap closes streams that have stalled in the middle of a packet or have delivered nothing for
// five minutes. The owner calls it periodically.
func (s *Socket) Reap(now time.Time) {
	t := &s.streams
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, st := range t.byAddr {
		since, limit := st.since.Load(), streamIdle
		if since == 0 {
			since, limit = st.used.Load(), streamUnused
		}
		if now.UnixNano()-since > int64(limit) {
			t.end(st)
		}
	}
}

// send queues a packet made of head and body for the stream's writer.
func (t *streams) send(to Addr, head, body []byte) error {
	st := t.get(to)
	if st == nil {
		return errStreamLost
	}
	size := 4 + len(head) + len(body)
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.waiting > 0 && st.waiting+size > t.backlog {
		return errStreamLost
	}
	st.waiting += size
	st.out = binary.LittleEndian.AppendUint32(st.out, uint32(size-4))
	st.out = append(append(st.out, head...), body...)
	select {
	case st.more <- struct{}{}:
	default:
	}
	return nil
}

// write sends queued data until the stream ends.
func (st *stream) write() {
	var spare []byte
	watched := lifesign.Conn{Conn: st.conn, Patience: lifesign.Patience}
	for {
		select {
		case <-st.more:
		case <-st.ended:
			return
		}
		st.mu.Lock()
		out := st.out
		st.out = spare
		st.mu.Unlock()
		if _, err := watched.Write(out); err != nil {
			return
		}
		st.mu.Lock()
		st.waiting -= len(out)
		st.mu.Unlock()
		if spare = out[:0]; cap(out) > keepWritten {
			spare = nil
		}
	}
}

// keepWritten is the largest send buffer that a stream reuses, in bytes.
const keepWritten = 256 << 10

// readStream hands the packets of a stream to the owner until the stream ends.
func (s *Socket) readStream(st *stream) {
	in := bufio.NewReaderSize(st.conn, streamStart)
	for {
		s.streams.awaitResume(st)
		if _, err := in.Peek(1); err != nil {
			return
		}
		st.since.Store(time.Now().UnixNano())
		length, err := in.Peek(4)
		if err != nil {
			return
		}
		size := int(binary.LittleEndian.Uint32(length))
		if size <= 0 || size > st.maxBytes {
			return
		}
		_, _ = in.Discard(4) // cannot fail after Peek
		data, large := s.readPacket(st, in, size)
		if data == nil || !s.deliver(arrival{Packet: Packet{From: st.addr, Data: data}, large: large}) {
			s.streams.release(large)
			return
		}
	}
}

// readPacket reads a packet of the given size. Its memory grows as the bytes arrive (ST2). The data
// is nil if the stream has ended.
func (s *Socket) readPacket(st *stream, in io.Reader, size int) (data []byte, large *reservation) {
	data = make([]byte, min(size, streamStart))
	for n := 0; n < size; {
		if n == len(data) {
			if large == nil {
				large = new(reservation)
			}
			more := min(size, 2*n) - n
			if !s.streams.reserve(st, large, more) {
				return nil, large
			}
			data = append(data, make([]byte, more)...)
		}
		got, err := in.Read(data[n:])
		if n += got; err != nil && n < size {
			return nil, large
		}
		s.recvCalls.Add(1)
		st.since.Store(time.Now().UnixNano())
	}
	st.used.Store(st.since.Load())
	st.since.Store(0)
	return data, large
}

// reserve reserves n more bytes for a packet, waiting if necessary. It returns false if the stream
// has ended.
func (t *streams) reserve(st *stream, large *reservation, n int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.held+n > t.maxBytes && t.beyond != large {
		if t.byAddr[st.addr] == nil {
			return false
		}
		if t.beyond == nil {
			t.beyond = large
			break
		}
		t.changed.Wait()
	}
	large.bytes += n
	t.held += n
	return true
}

// release frees a packet's reservation, which may be nil.
func (t *streams) release(large *reservation) {
	if large == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held -= large.bytes
	if t.beyond == large {
		t.beyond = nil
	}
	t.changed.Broadcast()
}

// Pause stops or resumes the reading of a stream, so that TCP slows its sender.
func (s *Socket) Pause(a Addr, paused bool) {
	t := &s.streams
	t.mu.Lock()
	defer t.mu.Unlock()
	if st := t.byAddr[a]; st != nil {
		st.paused.Store(paused)
		t.changed.Broadcast()
	}
}

func (t *streams) awaitResume(st *stream) {
	if !st.paused.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for st.paused.Load() && t.byAddr[st.addr] != nil {
		t.changed.Wait()
	}
}
