// Package timed_test has the tests of clients and nodes that wait for timers.
package timed_test

import (
	"os"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestMain(m *testing.M) { os.Exit(cluster.SimulatedMain(m)) }
