package mirror

import (
	"context"
	"time"
)

// lookout reads a log's tail for the next round while the present one waits for other logs. The
// waits of the two rounds then overlap. Otherwise a record could sit through both in turn.
type lookout struct {
	timer *time.Timer
	seen  chan *sighting // gets nil if the read has failed
}

// lookOut reads the tail at a given time, unless collect is called before.
func lookOut(ctx context.Context, p *pair, when time.Time) *lookout {
	seen := make(chan *sighting, 1)
	timer := time.AfterFunc(time.Until(when), func() {
		s, err := p.sight(ctx)
		if err != nil { // the next round meets the error itself, if it lasts
			seen <- nil
			return
		}
		seen <- &s
	})
	return &lookout{timer: timer, seen: seen}
}

// collect returns the tail, or nil if it was not read.
func (l *lookout) collect() *sighting {
	if l == nil || l.timer.Stop() {
		return nil
	}
	return <-l.seen
}
