package mount

import (
	"cmp"
	"sync"
)

// storeWork is something for which a mount needs the object store. The most urgent comes first.
type storeWork int

const (
	repeatingRequest storeWork = iota
	takingCheckpoint
	trimmingLog
	kindsOfStoreWork
)

// storeTrouble remembers the last outcome of each kind of work, for the status. It is safe for
// concurrent use.
type storeTrouble struct {
	mu       sync.Mutex
	failures [kindsOfStoreWork]error
}

// note takes the error of an attempt, or nil after a success.
func (s *storeTrouble) note(work storeWork, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures[work] = err
}

// describe returns the most urgent failure that no success has followed, or "".
func (s *storeTrouble) describe() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := cmp.Or(s.failures[:]...); err != nil {
		return err.Error()
	}
	return ""
}

// whyRequestsWait returns "" if nothing is known to hold requests up. Callers hold mu.
func (v *volume) whyRequestsWait() string {
	switch {
	case !v.hasLease():
		return "requests wait for a quorum of nodes, a quota or valid credentials"
	case v.starved != 0:
		return "writes wait for a checkpoint to reach the object store, because the cache is full"
	case v.requests > 0 && v.trouble.describe() != "":
		return "reads of uncached blocks wait for the object store"
	}
	return ""
}
