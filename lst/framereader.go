package lst

import (
	"errors"
	"io"

	"github.com/btrlog/btrlog/lst/vfs"
)

// frameReader reads a segment in windows.
type frameReader struct {
	f    vfs.File
	size int64
	win  []byte
	at   int64
	// ahead is the read-ahead size. It starts small and grows, because many scans end immediately.
	ahead int
}

// bytes returns n bytes at off, fewer at the end of the file.
func (w *frameReader) bytes(off int64, n int) ([]byte, error) {
	if off >= w.at && off+int64(n) <= w.at+int64(len(w.win)) {
		return w.win[off-w.at:][:n], nil
	}
	n = int(min(int64(n), w.size-off))
	if n <= 0 {
		return nil, nil
	}
	w.ahead = min(max(4*w.ahead, 64<<10), 1<<20)
	want := int(min(int64(max(n, w.ahead)), w.size-off))
	if cap(w.win) < want {
		w.win = make([]byte, want)
	}
	w.win = w.win[:want]
	got, err := w.f.ReadAt(w.win, off)
	if err != nil && !errors.Is(err, io.EOF) {
		w.win = w.win[:0]
		return nil, err
	}
	w.win, w.at = w.win[:got], off
	return w.win[:min(n, got)], nil
}

// frame returns the frame at off; ok is false if there is none.
func (w *frameReader) frame(off, limit int64, seg uint32, salt uint32) (h frameHead, body []byte, ok bool, err error) {
	if off+frameHeadBytes > limit {
		return h, nil, false, nil
	}
	b, err := w.bytes(off, frameHeadBytes)
	if err != nil || len(b) < frameHeadBytes {
		return h, nil, false, err
	}
	at := mkpos(seg, off)
	if h, ok = readFrameHead(b, at, salt); !ok {
		return h, nil, false, nil
	}
	total := frameHeadBytes + int64(h.length)
	if off+total > limit {
		return h, nil, false, nil // check the bound before allocating (LC21)
	}
	if b, err = w.bytes(off, int(total)); err != nil || int64(len(b)) < total {
		return h, nil, false, err
	}
	body = b[frameHeadBytes:]
	return h, body, h.bodyOK(body, at, salt), nil
}
