package test

import (
	"os/exec"
	"path"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
)

// Python's sdist holds only the listed files, and must build the library from them.
func TestListedSourcesHaveEveryImportedPackage(t *testing.T) {
	listed := map[string]bool{}
	const module = "github.com/btrlog/btrlog"
	for file := range strings.FieldsSeq(run(t, exec.Command(rig.Source("list-sources")))) {
		listed[path.Join(module, path.Dir(file))] = true
	}

	imports := shell(rig.Source("."), "go list -deps -tags clouds ./internal/exports", "CGO_ENABLED=1")
	for name := range strings.FieldsSeq(run(t, imports)) {
		if strings.HasPrefix(name, module) && !listed[name] {
			t.Errorf("the library imports %s; add it to bindings/list-sources", name)
		}
	}
}
