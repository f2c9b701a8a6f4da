package protocol

import "testing"

// A truncated reply must not make Tail exclude a committed LSN. Node a stores the LSN or has a
// damaged copy, node b is silent, and node c never received it.
func TestTailWithTruncatedReply(t *testing.T) {
	for _, kind := range []string{"stored", "stored over a void copy", "damaged", "damaged and in doubt"} {
		for x := LSN(2); x <= 100; x += 2 {
			a := &ReadReply{Incarnation: 1, Activated: 2}
			if kind == "stored over a void copy" {
				a.Uncommitted = []Extent{{1, 100, 1}}
			}
			for y := LSN(2); y <= 100; y += 2 {
				if kind == "damaged" || kind == "damaged and in doubt" {
					a.Damaged = append(a.Damaged, Range{y, y})
				} else {
					a.Uncommitted, a.Highest = append(a.Uncommitted, Extent{y, y, 2}), y
				}
			}
			if kind == "damaged and in doubt" {
				a.Damaged = append(a.Damaged, Range{200, MaxLSN})
			}
			c := &ReadReply{Incarnation: 3, Activated: 2, CLSN: x - 1, Highest: x - 1}
			m, replies := mergeOf(History{{2, 1}}, 1), []*ReadReply{a, nil, c}
			m.Observe(c)
			highest := m.Highest(replies)
			if room := a.Fit(1200); room < (1200-fixedBytes)/2 {
				t.Fatalf("%s: only %d bytes are left for records", kind, room)
			}
			if tail, decided, _ := m.Tail(highest, replies); decided || m.Highest(replies) != highest {
				t.Errorf("%s, LSN %d: tail %d, decided %v, highest %d; want undecided, highest %d",
					kind, x, tail, decided, m.Highest(replies), highest)
				break
			}
		}
	}
}
