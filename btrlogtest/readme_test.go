package btrlogtest_test

import (
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/btrlogtest"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
)

// The cluster must also end cleanly while all its faults last.
func TestTheReadmeShowsTheseLines(t *testing.T) {
	t.Parallel()
	cluster, client := btrlogtest.Start(t) // three nodes, until the test ends
	cluster.StopNode("n1")                 // until StartNode
	cluster.CutOff(client)                 // until Reconnect
	cluster.FailStore()                    // until RepairStore

	readme, err := os.ReadFile("../README.md")
	rig.Must(t, err)
	source, err := os.ReadFile("readme_test.go")
	rig.Must(t, err)
	_, rest, found := strings.Cut(string(readme), "```go\ncluster, ")
	block, _, _ := strings.Cut(rest, "\n```")
	if !found || !strings.Contains(string(source), strings.ReplaceAll(block, "\n", "\n\t")) {
		t.Errorf("the README's lines are not those of this test:\n%s", block)
	}
}
