package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// runbooksVariable holds the path of a program named btrlog.
const runbooksVariable = "BTRLOG_TEST_RUNBOOKS"

// ByRunbooks reports whether tests mend disasters with the commands that the manual prints.
// Otherwise they call the library as those commands do, which is quicker and needs no build.
func ByRunbooks() bool { return os.Getenv(runbooksVariable) != "" }

// runRecipe runs a command of the manual as an operator of this cluster.
func (c *Cluster) runRecipe(line string) error {
	var addresses []string
	for name := range c.Nodes {
		addresses = append(addresses, c.Address(name))
	}
	cmd := exec.CommandContext(Patient(c.T), "sh", "-c", line) //nolint:gosec // the line is from the manual
	cmd.Env = []string{
		"PATH=" + filepath.Dir(os.Getenv(runbooksVariable)) + ":" + os.Getenv("PATH"),
		"BTRLOG_NODES=" + strings.Join(addresses, ","),
		"BTRLOG_CREDENTIALS=" + c.Admin().Dir,
	}
	output, err := cmd.CombinedOutput()
	c.T.Logf("$ %s\n%s", line, output)
	if err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, output)
	}
	return nil
}

// acceptLossByRunbook recovers one log after another if a node is left, and else restores the
// cluster. It repeats a command that fails, as the runbooks advise.
func (c *Cluster) acceptLossByRunbook(gone []string) {
	c.T.Helper()
	names := strings.Join(gone, ",")
	if len(gone) == len(c.Nodes) {
		restore := recipe.Take(c.T, "docs/runbooks/restore-into-new-cluster.md", "--accept-loss", "n1,n2,n3", names)
		wait.For(c.T, "the restore", func() bool { return c.runRecipe(restore) == nil })
		return
	}
	c.eachUsedLog("the recovery", func(_ *btrlog.Client, log btrlog.LogInfo) error {
		if !slices.ContainsFunc(log.Nodes, func(n btrlog.NodeInfo) bool { return n.Replaced }) {
			return nil
		}
		line, err := recipe.Find("docs/runbooks/accept-loss.md", "n2,n3 orders", "n2,n3", names, "orders", log.Name)
		if err != nil {
			return err
		}
		return c.runRecipe(line)
	})
}

// ReplaceKeysByRunbook moves a log to a new name and key ring, by the recipe for a leaked key. It
// needs [ByRunbooks].
func (c *Cluster) ReplaceKeysByRunbook(log, keyFile, newLog, newKeyFile string) {
	c.T.Helper()
	Must(c.T, c.runRecipe(recipe.Take(c.T, "docs/SECURITY.md", "orders2",
		"old.keys", keyFile, "new.keys", newKeyFile, "orders2", newLog, "orders", log)))
}
