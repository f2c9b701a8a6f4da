//go:build (amd64 || arm64) && !btrlog_portable

package ring

import "sync"

// backlog holds the bytes of a stream that the kernel has not accepted yet. It is a list of chunks,
// so it takes little more memory than it has bytes, and never moves them.
type backlog struct {
	first, last *chunk
	spare       *chunk // kept while the backlog is not empty
	bytes       int
}

type chunk struct {
	next *chunk
	buf  []byte
	sent int // bytes at the start of buf
}

const chunkBytes = 256 << 10

// chunks lets a stream that is often full reuse its memory, and lets an idle one return it.
var chunks = sync.Pool{New: func() any { return &chunk{buf: make([]byte, 0, chunkBytes)} }}

func (b *backlog) add(p []byte) {
	for b.bytes += len(p); len(p) > 0; {
		if b.last == nil || len(b.last.buf) == chunkBytes {
			c := b.spare
			b.spare = nil
			if c == nil {
				c = chunks.Get().(*chunk)
			}
			if b.last == nil {
				b.first = c
			} else {
				b.last.next = c
			}
			b.last = c
		}
		n := min(len(p), chunkBytes-len(b.last.buf))
		b.last.buf = append(b.last.buf, p[:n]...)
		p = p[n:]
	}
}

// oldest returns the unsent part of the first chunk. The backlog must not be empty.
func (b *backlog) oldest() []byte { return b.first.buf[b.first.sent:] }

// drop removes the first n bytes of what oldest has returned.
func (b *backlog) drop(n int) {
	c := b.first
	c.sent += n
	b.bytes -= n
	if c.sent < len(c.buf) {
		return
	}
	b.first = c.next
	*c = chunk{buf: c.buf[:0]}
	if b.spare != nil {
		chunks.Put(b.spare)
	}
	b.spare = c
	if b.first == nil {
		chunks.Put(c)
		*b = backlog{}
	}
}
