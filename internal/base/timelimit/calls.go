package timelimit

import (
	"errors"
	"sync"
	"time"
)

// ErrHung is the error of a call that [Calls] has stopped waiting for, or has refused.
var ErrHung = errors.New("it hangs")

// Calls bounds the wait for calls that no context can end, such as those to one file system. A call
// that exceeds its limit goes on in the background. Until it returns, all further calls are
// refused, so that goroutines do not pile up and a late write cannot undo a newer one.
//
// The zero value is ready for use, by any number of goroutines.
type Calls struct {
	mu      sync.Mutex
	overdue int       // calls that have exceeded their limit, and still run
	since   time.Time // when the first of them began
}

// callSteps is the number of parts in which Do waits. If the process is suspended, only one part
// passes, so a pause of the whole machine does not look like a hang.
const callSteps = 20

// Do returns the result of f, or ErrHung. After ErrHung, f may still be running, so the caller must
// not read anything that f writes.
func (c *Calls) Do(limit time.Duration, f func() error) error {
	if c.HungFor() > 0 {
		return ErrHung
	}
	began := time.Now()
	result := make(chan error, 1)
	go func() { result <- f() }()
	step := time.NewTicker(limit / callSteps)
	defer step.Stop()
	for range callSteps {
		select {
		case err := <-result:
			return err
		case <-step.C:
		}
	}
	c.leaveBehind(began, result)
	return ErrHung
}

// leaveBehind counts a call as overdue until its result arrives.
func (c *Calls) leaveBehind(began time.Time, result <-chan error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.overdue == 0 {
		c.since = began
	}
	c.overdue++
	go func() {
		<-result
		c.mu.Lock()
		defer c.mu.Unlock()
		c.overdue--
	}()
}

// HungFor returns how long calls have been hanging, or zero if none is overdue.
func (c *Calls) HungFor() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.overdue == 0 {
		return 0
	}
	return max(time.Since(c.since), 1)
}
