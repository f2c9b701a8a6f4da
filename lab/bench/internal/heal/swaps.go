package heal

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// swapWatch notes when logs' metadata is written, by any process. A directory store completes each
// write with a rename, which inotify reports.
type swapWatch struct {
	events *os.File
	done   chan struct{}
	times  []time.Time
}

func watchSwaps(store string) (*swapWatch, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("inotify: %w", err)
	}
	w := &swapWatch{events: os.NewFile(uintptr(fd), "inotify"), done: make(chan struct{})}
	dir := filepath.Join(store, "logs.d") // the keys "logs/..."
	if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_MOVED_TO); err != nil {
		w.events.Close()
		return nil, fmt.Errorf("watch %s: %w", dir, err)
	}
	go func() {
		defer close(w.done)
		for buf := make([]byte, 64<<10); ; {
			n, err := w.events.Read(buf)
			if err != nil {
				return
			}
			for rest := buf[:n]; len(rest) > 0; { // a header ends with the length of the name after it
				rest = rest[unix.SizeofInotifyEvent+binary.NativeEndian.Uint32(rest[unix.SizeofInotifyEvent-4:]):]
				w.times = append(w.times, time.Now())
			}
		}
	}()
	return w, nil
}

// stop returns the times of the writes. It may be called again.
func (w *swapWatch) stop() []time.Time {
	w.events.Close()
	<-w.done
	return w.times
}
