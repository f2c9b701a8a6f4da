package guest

import (
	"runtime"
	"slices"
	"testing"
	"time"
	"weak"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func do(t *testing.T, op Op) Result {
	op.Timeout = wait.Patience
	r, err := Call(&op)
	for err == errAgain {
		r, err = Resume(r.Handle)
	}
	cluster.Must(t, err)
	return r
}

// The timers of net/http can outlive their connection. They must not keep its client alive.
func TestClosedClientsAreFreed(t *testing.T) {
	nodes := cluster.NewPlain(t, nil, cluster.Three...)
	nodes.Create(nodes.Client(), "log", btrlog.LogOptions{})
	var closed []weak.Pointer[client]
	for range 100 {
		h := do(t, Op{Code: opConnect, Options: [][2]string{{"nodes", nodes.Address("n1")}}}).Handle
		w := do(t, Op{Code: opOpenWriter, Handle: h, Text: "log"}).Handle
		lsn := do(t, Op{Code: opAppend, Handle: w, Records: [][]byte{{1}}}).Number
		cursor, err := Scan(do(t, Op{Code: opOpenReader, Handle: h, Text: "log"}).Handle, lsn, 0, follow)
		cluster.Must(t, err)
		do(t, Op{Code: opAwait, Handle: cursor})
		do(t, Op{Code: opClose, Handle: w})
		c, err := find[*client](h)
		cluster.Must(t, err)
		closed = append(closed, weak.Make(c))
		do(t, Op{Code: opClose, Handle: h})
	}
	wait.Within(t, 30*time.Second, "the clients are freed", func() bool {
		runtime.GC()
		return !slices.ContainsFunc(closed, func(c weak.Pointer[client]) bool { return c.Value() != nil })
	})
}

func TestAWaitWithinItsSliceAllocatesNothing(t *testing.T) {
	if n := testing.AllocsPerRun(1000, func() {
		s := newSlice(time.Hour)
		s.Done()
		s.end()
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
