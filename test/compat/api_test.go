package compat

import (
	"go/types"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/exp/apidiff"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

const modulePath = "github.com/btrlog/btrlog"

func TestGoAPI(t *testing.T) {
	t.Parallel()
	was := publicPackages(t, last)
	atLeast(t, 10, len(was), "public packages")
	judge(t, "api", apiDifferences(was, publicPackages(t, head)))
}

// apiDifferences returns apidiff's incompatible changes. It takes all packages as one module, so a
// package may move to another module as long as its import path stays.
func apiDifferences(was, is []*types.Package) (differences []string) {
	report := apidiff.ModuleChanges(&apidiff.Module{Path: modulePath, Packages: was},
		&apidiff.Module{Path: modulePath, Packages: is})
	for _, c := range report.Changes {
		if !c.Compatible {
			differences = append(differences, strings.TrimPrefix(c.Message, "./"))
		}
	}
	return differences
}

// The defaults of the Go API are no part of its types, so a program reports them.
func TestGoDefaults(t *testing.T) {
	t.Parallel()
	defaults := func(t *testing.T, tr *tree) facts {
		c := newCluster(t)
		c.up(tr, "")
		d := c.start(tr.program(t, ".", "defaults"), "")
		d.firstLine()
		c.down(syscall.SIGKILL)
		d.send("the nodes are down\n")
		wait.For(c.t, "the end of the program", d.Exited)
		found := facts{}
		for line := range strings.Lines(d.Stdout()) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			found[name] = value
		}
		if d.ExitCode() != 0 {
			t.Fatalf("the program fails with %s", tr.name)
		}
		atLeast(t, 8, len(found), "defaults")
		return found
	}
	judge(t, "defaults", defaults(t, last).lostIn(defaults(t, head)))
}
