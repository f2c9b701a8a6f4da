//go:build btrlog_synctest

package slowlock

// Mutex is a lock that may be held while its holder waits.
type Mutex = channelMutex

// LetsTimePass reports whether a simulated clock goes on during a wait for a Mutex.
const LetsTimePass = true
