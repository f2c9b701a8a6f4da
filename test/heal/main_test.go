package heal_test

import (
	"os"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestMain(m *testing.M) { os.Exit(cluster.SimulatedMain(m)) }
