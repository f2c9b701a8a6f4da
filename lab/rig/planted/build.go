package planted

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/rig/overlay"
)

const directory = "lab/rig/planted"

// Fault is one deliberate bug.
type Fault struct {
	Name string
	// File is relative to the repository's root, and must contain Right exactly once.
	File string
	// Wrong replaces Right. In it, the word PLANTED is true while the fault is in effect.
	// Otherwise, Wrong must do what Right does.
	Right, Wrong string
	// Imports lists the packages that Wrong needs, if the file may lack them.
	Imports []string
}

// SimulatedMain is the TestMain of a package whose tests all call cluster.Simulate. It returns the
// exit code. Such tests plant nothing, but their build has the faults of InTheLog all the same, so
// that Go's cache needs only one version of the log's packages for the simulated clock.
func SimulatedMain(m *testing.M) int {
	// The race detector is there for the real threads and sockets, so it keeps the real clock.
	info, _ := debug.ReadBuildInfo()
	racing := info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	if slowlock.LetsTimePass || racing {
		return m.Run()
	}
	return RunTestsWith(InTheLog)
}

// RunTestsWith builds the tests of the working directory again, for the simulated clock and with
// some faults. It runs them, and returns their exit code.
func RunTestsWith(faults []Fault) (code int) {
	dir, err := os.MkdirTemp("", "btrlog-faults-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }() // the result matters more

	var flag string
	changes, err := overlayOf(faults)
	if err == nil {
		flag, err = changes.Write(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return build.RunTestsWith(build.Simulated, flag)
}

func overlayOf(faults []Fault) (overlay.Overlay, error) {
	root, err := build.Root()
	if err != nil {
		return nil, err
	}
	changes := overlay.Overlay{}
	for _, f := range faults {
		if err := f.addTo(changes, root); err != nil {
			return nil, fmt.Errorf("the fault %s in %s: %w", f.Name, directory, err)
		}
	}
	err = changes.Replace(filepath.Join(root, directory, "planted.go"), "compiledIn = false", "compiledIn = true")
	return changes, err
}

func (f Fault) addTo(changes overlay.Overlay, root string) error {
	file := filepath.Join(root, f.File)
	wrong := strings.ReplaceAll(f.Wrong, "PLANTED", fmt.Sprintf("planted.Has(%q)", f.Name))
	if err := changes.Replace(file, f.Right, wrong); err != nil {
		return err
	}
	for _, path := range f.Imports {
		if err := changes.Import(file, path); err != nil {
			return err
		}
	}
	return changes.Import(file, "github.com/btrlog/btrlog/"+directory)
}
