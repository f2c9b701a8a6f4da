package timelimit

import (
	"context"
	"io"
	"sync"
	"time"
)

// No fixed deadline suits a transfer, because its time depends on a link that others share. One
// that is cut off starts again, and then never ends. So whatever moves bytes calls [Moved], and
// that restarts every limit of this package around it, not only the innermost.

const (
	// stepBytes is how much must move to count. A peer that trickles a few restarts nothing.
	stepBytes = 64 << 10
	// longBody is how long a body must have been moving to count. A loop that waits for something
	// may read the same object again and again, and must still reach its deadline.
	longBody = time.Second
	// maxStretch is how many times its limit any work may take. It ends such a loop on a slow link.
	maxStretch = 1000
)

// listener is one of those that hear of a context's transfers.
type listener struct {
	moved func()
	outer *listener
}

type listenerKey struct{}

func listenerOf(ctx context.Context) *listener {
	l, _ := ctx.Value(listenerKey{}).(*listener)
	return l
}

// Transfer is like context.WithTimeout, but its deadline restarts with each call of [Moved].
func Transfer(parent context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	p := newPatient(parent, limit, nil)
	return p, p.stop
}

// Moved reports that a large transfer has advanced. Never call it for work that may repeat without
// end.
func Moved(ctx context.Context) {
	for l := listenerOf(ctx); l != nil; l = l.outer {
		l.moved()
	}
}

// OnMoved returns a context for which [Moved] also calls f. The calls do not overlap, and none is
// made or still runs once stop has returned.
func OnMoved(parent context.Context, f func()) (_ context.Context, stop func()) {
	var mu sync.Mutex
	stopped := false
	moved := func() {
		mu.Lock()
		defer mu.Unlock()
		if !stopped {
			f()
		}
	}
	return context.WithValue(parent, listenerKey{}, &listener{moved: moved, outer: listenerOf(parent)}), func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
	}
}

// Metered wraps the body of a transfer, and calls [Moved] for each 64 KiB that is read from it
// after its first second.
func Metered(ctx context.Context, r io.Reader) io.Reader {
	if listenerOf(ctx) == nil {
		return r
	}
	return &meter{Reader: r, ctx: ctx, began: time.Now()}
}

type meter struct {
	io.Reader
	ctx        context.Context
	began      time.Time
	unreported int
}

func (m *meter) Read(p []byte) (int, error) {
	n, err := m.Reader.Read(p)
	m.unreported += n
	if m.unreported < stepBytes {
		return n, err
	}
	m.unreported = 0
	if time.Since(m.began) >= longBody {
		Moved(m.ctx)
	}
	return n, err
}
