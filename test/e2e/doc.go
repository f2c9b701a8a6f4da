// Package e2e contains end-to-end tests with real node processes. A proxy in front of the object
// store counts every request. This verifies the documented request counts independently of the
// program's own counters.
package e2e
