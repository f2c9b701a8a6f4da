package guest

import (
	"errors"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

func (w *worker) queue() (vfs.Queue, error) {
	if w.style == StyleThreads {
		return vfs.NewThreadQueue(func() {}), nil
	}
	event, _, errno := syscall.Syscall(syscall.SYS_EVENTFD2, 0, syscall.O_CLOEXEC, 0)
	if errno != 0 {
		return nil, errno
	}
	return vfs.NewURing(vfs.OS, int(event))
}

// overlap writes through an lst.Pipeline, as a log node does.
func (w *worker) overlap() error {
	q, err := w.queue()
	if err != nil {
		return errors.Join(err, w.report(Event{Kind: "failed", Text: err.Error()}))
	}
	var next [WorkerStreams + 1]uint64
	for n := 1; n <= WorkerStreams; n++ {
		next[n] = w.next(n)
	}
	p := w.store.Pipeline(q)
	var flying []Event
	land := func(most int) error {
		for {
			durable, err := p.Next(p.Len() > most)
			if !durable {
				return err
			}
			if err := w.report(flying[0]); err != nil {
				return err
			}
			flying = flying[1:]
		}
	}
	var b lst.Batch
	for count := 0; ; count++ {
		if err := land(vfs.QueueDepth - 1); err != nil {
			return err
		}
		stream := 1 + count%WorkerStreams
		end := w.fill(&b, stream, next[stream])
		at := w.store.Stats()
		e := Event{Kind: "ack", Stream: stream, From: next[stream], To: end, Forced: true, Segment: at.Active,
			Offset: at.ActiveOffset}
		if p.Start(&b) {
			flying = append(flying, e)
			next[stream] = end
			continue
		}
		if err := land(0); err != nil {
			return err
		}
		loc, err := w.store.Commit(&b, lst.Forced)
		if errors.Is(err, lst.ErrNoSpace) {
			time.Sleep(time.Millisecond) // the next segment is being made
			continue
		}
		e.Segment = loc.Segment
		e.Offset = loc.Offset
		next[stream] = end
		if err == nil {
			err = w.report(e)
		}
		if err != nil {
			return err
		}
	}
}
