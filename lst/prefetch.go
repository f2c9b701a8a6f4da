//go:build amd64 || arm64

package lst

import "unsafe"

// prefetch starts loading the cache line at p without waiting for it. With ten thousand streams,
// each access to a stream's state is a cache miss of about 100 ns. A prefetch before a system call
// hides that delay.
//
//go:noescape
func prefetch(p unsafe.Pointer)

// prefetchBoth is like prefetch for two addresses. The second need not be valid.
//
//go:noescape
func prefetchBoth(p unsafe.Pointer, q uintptr)

// pause waits for a few tens of nanoseconds, for use in spin loops.
func pause()
