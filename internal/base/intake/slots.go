package intake

import (
	"fmt"
	"net"
	"sync"
)

// Slots bounds concurrent operations, both in total and per client address, so that one client
// cannot lock out the others. Use NewSlots to create a Slots value.
type Slots struct {
	what              string
	total, perAddress int

	mu   sync.Mutex
	used int
	from map[string]int
}

// NewSlots returns a pool with the given total number of slots. Each address may use at most
// perAddress of them. The string argument is a plural noun for error messages, for example
// "requests".
func NewSlots(what string, total, perAddress int) *Slots {
	return &Slots{what: what, total: total, perAddress: max(1, perAddress), from: make(map[string]int)}
}

// Enter acquires a slot for an address, ignoring any port. Release the slot with Leave. Any error
// wraps ErrBusy.
func (s *Slots) Enter(address string) error {
	host := hostOf(address)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.used >= s.total:
		return fmt.Errorf("%w: %d %s at once, and no more are allowed", ErrBusy, s.used, s.what)
	case s.from[host] >= s.perAddress:
		return fmt.Errorf("%w: %d %s at once from %s, and one address is allowed no more",
			ErrBusy, s.perAddress, s.what,
			host)
	}
	s.used++
	s.from[host]++
	return nil
}

// Leave releases a slot that Enter acquired for the same address.
func (s *Slots) Leave(address string) {
	host := hostOf(address)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used--
	if s.from[host]--; s.from[host] <= 0 {
		delete(s.from, host)
	}
}

// Used returns how many slots are taken.
func (s *Slots) Used() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used
}

func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}
