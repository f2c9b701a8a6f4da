package mirror

import (
	"context"
	"time"
)

// tailPrefetch reads a log's tail for the next round while the present one waits for other logs.
// The waits of the two rounds then overlap. Otherwise a record could sit through both in turn.
type tailPrefetch struct {
	timer *time.Timer
	seen  chan *tailReading // gets nil if the read has failed
}

// prefetchTail reads the tail at a given time, unless collect is called before.
func prefetchTail(ctx context.Context, p *pair, when time.Time) *tailPrefetch {
	seen := make(chan *tailReading, 1)
	timer := time.AfterFunc(time.Until(when), func() {
		s, err := p.askForTail(ctx)
		if err != nil { // the next round meets the error itself, if it lasts
			seen <- nil
			return
		}
		seen <- &s
	})
	return &tailPrefetch{timer: timer, seen: seen}
}

// collect returns the tail, or nil if it was not read.
func (f *tailPrefetch) collect() *tailReading {
	if f == nil || f.timer.Stop() {
		return nil
	}
	return <-f.seen
}
