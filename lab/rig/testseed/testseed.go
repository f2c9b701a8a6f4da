// Package testseed gives a test the seed for its random choices. The seed is fixed, so that no
// change is refused for an old fault that luck has brought out. ".ci/checks run fresh-seeds" tries
// others.
package testseed

import (
	"cmp"
	"os"
	"strconv"
	"testing"
)

// Of returns the number in $BTRLOG_SEED, or 1, and logs it.
func Of(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("BTRLOG_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("BTRLOG_SEED must be a whole number: %v", err)
	}
	t.Logf("BTRLOG_SEED=%d", seed)
	return seed
}
