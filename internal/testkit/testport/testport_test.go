package testport

import "testing"

// If the lock had no effect, some of these random choices would almost certainly collide.
func TestReservationsDoNotOverlap(t *testing.T) {
	taken := map[int]bool{}
	for range 100 {
		first, release := Reserve(t)
		defer release()
		for port := first; port < first+Run; port++ {
			if taken[port] || port < lowest || port >= 1<<16 {
				t.Fatalf("port %d is out of range or was reserved twice", port)
			}
			taken[port] = true
		}
	}
}
