package mount

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// ErrLostChanges means that a mount with [Config.Flushing] has ended with changes that the log may
// lack. No fsync has covered them.
var ErrLostChanges = errors.New("changes after the last fsync may be lost")

// flush returns when the changes of all programs are committed, or can never be. It calls waiting
// about every second.
func (v *volume) flush(waiting func()) error {
	if v.writer == nil {
		return nil
	}
	v.mu.Lock()
	last := v.changed
	v.mu.Unlock()
	if last <= uint64(v.writer.Committed()) {
		return nil
	}

	committed := make(chan bool)
	go func() { committed <- v.sync(noCaller, last) == 0 }()
	for tick := time.Tick(time.Second); ; {
		select {
		case <-tick:
			waiting()
		case ok := <-committed:
			if ok {
				return nil
			}
			return fmt.Errorf("%w: %w", ErrLostChanges, context.Cause(v.ctx))
		}
	}
}
