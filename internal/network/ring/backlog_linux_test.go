//go:build (amd64 || arm64) && !btrlog_portable

package ring

import (
	"bytes"
	"testing"
)

// A backlog that never empties keeps its bytes in order, and stops allocating.
func TestBacklogReusesItsMemory(t *testing.T) {
	const packet, depth = 1000, 50
	var b backlog
	p, added, taken := make([]byte, packet), 0, 0
	run := func() {
		for range 1000 {
			for i := range p {
				p[i] = byte(added)
			}
			b.add(p)
			if added++; added <= depth {
				continue
			}
			for left := packet; left > 0; {
				part := b.oldest()
				n := min(left, len(part))
				if bytes.Count(part[:n], []byte{byte(taken)}) != n {
					t.Fatalf("packet %d is damaged", taken)
				}
				b.drop(n)
				left -= n
			}
			taken++
		}
	}
	run()
	if allocs := testing.AllocsPerRun(3, run); allocs > 0 {
		t.Errorf("%v allocations for 1,000 packets", allocs)
	}
}
