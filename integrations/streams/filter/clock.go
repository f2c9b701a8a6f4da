package filter

import (
	"math"
	"time"
)

// Go's runtime holds its collector back if that seems to take half of the time, and in WebAssembly
// it may then never let go. A true clock would say so of any filter that mostly allocates. So
// nearly all of this clock's time passes between records, where no collector runs.
const (
	perReading = 100 * time.Nanosecond // a loop that waits for the clock must end
	perRecord  = time.Millisecond
)

// clock is the monotonic clock of one instance.
type clock struct{ now time.Duration }

func (c *clock) read() int64 {
	c.advance(perReading)
	return int64(c.now)
}

// sleep returns at once, because the host could not interrupt a true sleep.
func (c *clock) sleep(nanoseconds int64) { c.advance(time.Duration(nanoseconds)) }

// advance never wraps around, however long a module asks to sleep.
func (c *clock) advance(d time.Duration) { c.now += min(max(d, 0), math.MaxInt64-c.now) }
