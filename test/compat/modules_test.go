package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A program may upgrade the client, and keep the integrations that it has. Some of those import
// internal packages of the client, which no comparison of the public API covers.
func TestIntegrationsBuildWithThisClient(t *testing.T) {
	t.Parallel()
	built := 0
	for _, file := range last.files(t, "go.mod") {
		if strings.HasPrefix(file, "integrations/") || strings.HasPrefix(file, "compress/") {
			built += buildWithHead(t, filepath.Join(last.src, filepath.Dir(file)))
		}
	}
	atLeast(t, 6, built, "packages")
}

// buildWithHead builds the importable packages of a module against this checkout's client, and
// returns their number.
func buildWithHead(t *testing.T, module string) int {
	scratch := t.TempDir()
	for _, name := range []string{"go.mod", "go.sum"} {
		check(t, os.WriteFile(filepath.Join(scratch, name), []byte(readFile(t, module, name)), 0o600))
	}
	goCommand := func(args ...string) string {
		cmd := exec.Command("go", args...)
		cmd.Dir = module
		cmd.Env = append(os.Environ(), "GOWORK=off", "CGO_ENABLED=0",
			"GOFLAGS="+os.Getenv("GOFLAGS")+" -mod=mod -buildvcs=false -modfile="+filepath.Join(scratch, "go.mod"))
		var problems strings.Builder
		cmd.Stderr = &problems
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("go %s in %s: %v\n%s", strings.Join(args, " "), module, err, problems.String())
		}
		return string(out)
	}
	// The version is part of the keys of Go's cache, so the present pin saves a compilation.
	pin := regexp.MustCompile(modulePath + ` (v\S+)`).FindStringSubmatch(readFile(t, head.src, "cmd/btrlog/go.mod"))[1]
	goCommand("mod", "edit", "-require", modulePath+"@"+pin, "-replace", modulePath+"="+head.src)
	const ifLibrary = `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`
	libraries := goCommand("list", "-e", "-find", "-f", ifLibrary, "./...")
	var importable []string
	for path := range strings.FieldsSeq(libraries) {
		if !strings.Contains(path, "/internal/") {
			importable = append(importable, path)
		}
	}
	goCommand(append([]string{"build"}, importable...)...)
	return len(importable)
}
