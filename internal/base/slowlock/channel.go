package slowlock

import "sync"

// channelMutex waits on a channel. Its zero value is unlocked.
type channelMutex struct {
	once sync.Once
	held chan struct{}
}

// Lock waits until it has the lock.
func (m *channelMutex) Lock() { m.token() <- struct{}{} }

// TryLock takes the lock if it is free, and reports whether it was.
func (m *channelMutex) TryLock() bool {
	select {
	case m.token() <- struct{}{}:
		return true
	default:
		return false
	}
}

// Unlock releases the lock. It panics if nobody holds it.
func (m *channelMutex) Unlock() {
	select {
	case <-m.token():
	default:
		panic("slowlock: unlock of a free lock")
	}
}

func (m *channelMutex) token() chan struct{} {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	return m.held
}
