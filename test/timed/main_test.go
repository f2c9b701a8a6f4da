// Package timed_test has the tests of clients and nodes that wait for timers.
package timed_test

import (
	"os"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/planted"
)

func TestMain(m *testing.M) { os.Exit(planted.SimulatedMain(m)) }
