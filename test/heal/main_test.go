package heal_test

import (
	"os"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/planted"
)

func TestMain(m *testing.M) { os.Exit(planted.SimulatedMain(m)) }
