//go:build !linux

package postgres

// awaitInput leaves the wait to Go's poller.
func awaitInput(uintptr) {}
