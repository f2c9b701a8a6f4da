// Package slowlock has the lock for work that waits, such as a request to the object store or a
// write to a disk.
//
// On the clock of testing/synctest, time stands still while any goroutine waits for a sync.Mutex.
// If the holder waits for time to pass, both wait for ever. Under the build tag btrlog_synctest, a
// wait for this lock lets time go on. In all other builds, it is a sync.Mutex.
package slowlock

import "sync"

// OnceValue is like sync.OnceValue, for a function that waits.
func OnceValue[T any](f func() T) func() T {
	var lock Mutex
	once := sync.OnceValue(f)
	return func() T {
		lock.Lock()
		defer lock.Unlock()
		return once()
	}
}
