// Package planted has the deliberate bugs that the world must notice; see docs/TESTING.md.
//
// The product contains none of them. Each is a replacement of some source text, which puts the bug
// behind a call of [Has]. One overlay makes all replacements, so one build serves all faults, and
// [Plant] chooses among them while the tests run. Unlike protocol.Rules, a fault applies to the
// whole process, because it must reach into command lines.
package planted

import (
	"sync/atomic"
	"testing"
)

// compiledIn is true in a build with the overlay.
const compiledIn = false

var present atomic.Value

// Plant puts a fault into effect until remove is called.
func Plant(tb testing.TB, name string) (remove func()) {
	tb.Helper()
	if !compiledIn {
		tb.Fatal("this build has no planted faults; run 'go test' without -tags, and TestMain adds both")
	}
	present.Store(name)
	return func() { present.Store("") }
}

// Has reports whether a fault is in effect. Only the overlay's code calls it.
func Has(name string) bool { return present.Load() == name }
