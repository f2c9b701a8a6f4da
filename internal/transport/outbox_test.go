package transport

import "testing"

// Buffers that a burst left in the pool are freed after a whole interval without use.
func TestPoolForgetsABurst(t *testing.T) {
	tr := newRig(t).Transport
	pool := &tr.outboxes
	for _, n := range []int{20, 3, 0, 1} {
		var used []*buffers
		for range n {
			used = append(used, pool.get(tr.socket))
		}
		for _, b := range used {
			pool.put(b)
		}
		pool.trim()
		kept := 0
		for i := range pool {
			if pool[i].Load() != nil {
				kept++
			}
		}
		if kept != n {
			t.Errorf("%d buffers are kept after an interval that needed %d", kept, n)
		}
	}
}
