package lint

import (
	"bytes"
	"fmt"
	"go/ast"
	"path"
	"regexp"
	"slices"
	"strings"
)

// impureImports are the packages that a pure state machine must not import.
var impureImports = map[string]string{
	"os":          "",
	"net":         "",
	"sync":        "",
	"syscall":     "",
	"runtime":     "",
	"log":         "",
	"context":     "",
	"unsafe":      "",
	"crypto/rand": "",
	"io/ioutil":   "",
}

// pureRand lists the names in math/rand and math/rand/v2 that use only a source seeded by the
// caller.
var pureRand = []string{
	"New", "NewSource", "NewPCG", "NewChaCha8", "NewZipf", "Rand", "Source", "Source64", "PCG", "ChaCha8", "Zipf",
}

// Purity checks that the packages under dir use no clock, goroutine, socket, file, lock or global
// random source.
func Purity(t *Tree, dir string) []string {
	var problems []string
	for f := range t.golang {
		if !below(f.Dir(), dir) || f.Test() {
			continue
		}
		report := func(n ast.Node, format string, args ...any) {
			problems = append(problems, t.at(n, format, args...))
		}
		for _, s := range f.AST.Imports {
			p := strings.Trim(s.Path.Value, `"`)
			top, _, _ := strings.Cut(p, "/")
			_, whole := impureImports[p]
			if _, sub := impureImports[top]; whole || sub && top != "io" {
				report(s, "%s is pure and must not import %s; take what it needs as input, "+
					"return what it wants as output", dir, p)
			}
		}
		selectors(f.AST, importName(f.AST, "time"), func(s *ast.SelectorExpr) {
			switch s.Sel.Name {
			case "Now", "Since", "Until", "Sleep", "After", "AfterFunc", "Tick", "NewTimer", "NewTicker":
				report(s, "%s reads no clock: time.%s; use the now of the step's input", dir, s.Sel.Name)
			}
		})
		for _, p := range []string{"math/rand", "math/rand/v2"} {
			selectors(f.AST, importName(f.AST, p), func(s *ast.SelectorExpr) {
				if !slices.Contains(pureRand, s.Sel.Name) {
					report(s, "%s draws from the process's random source: rand.%s; take a seeded *rand.Rand or the "+
						"random value as input", dir, s.Sel.Name)
				}
			})
		}
		ast.Inspect(f.AST, func(n ast.Node) bool {
			switch n.(type) {
			case *ast.GoStmt:
				report(n, "%s starts no goroutine; return an output and let the driver do it", dir)
			case *ast.ChanType, *ast.SelectStmt:
				report(n, "%s uses no channel; inputs and outputs are values", dir)
			}
			return true
		})
	}
	return problems
}

// bannedNames are so vague that a package with such a name attracts unrelated code.
var bannedNames = []string{"common", "util", "utils", "types", "helper", "helpers", "misc", "shared"}

// PackageNames reports vague package names such as "util".
func PackageNames(t *Tree) []string {
	var problems []string
	for _, f := range t.Files {
		if f.AST == nil {
			continue
		}
		for _, name := range []string{strings.TrimSuffix(f.AST.Name.Name, "_test"), path.Base(f.Dir())} {
			if slices.Contains(bannedNames, name) {
				problems = append(problems, t.at(f.AST.Name, "package name %q says nothing; "+
					"a helper lives with its first user, name the package after what it provides", name))
				break
			}
		}
	}
	return problems
}

// MaxLines is the maximum length of a non-test Go file.
const MaxLines = 900

// FileLength reports non-test Go files with more than MaxLines lines.
func FileLength(t *Tree) []string {
	var problems []string
	for _, f := range t.Files {
		if n := bytes.Count(f.Text, []byte("\n")); f.AST != nil && !f.Test() && n > MaxLines {
			problems = append(problems, fmt.Sprintf("%s:%d: the file has %d lines, the limit is %d; "+
				"split it by subject", f.Path, n, n, MaxLines))
		}
	}
	return problems
}

// TestManners reports calls to Sleep and Skip in tests and in test support code.
func TestManners(t *Tree) []string {
	var problems []string
	for _, f := range t.Files {
		if f.AST == nil || !f.Test() && importName(f.AST, "testing") == "" {
			continue
		}
		refuseSleep := func(s *ast.SelectorExpr) {
			if s.Sel.Name == "Sleep" {
				problems = append(problems, t.at(s, "a test must not sleep: wait for the condition, "+
					"with a deadline and a message, or use testing/synctest"))
			}
		}
		selectors(f.AST, importName(f.AST, "time"), refuseSleep)
		if f.Dir() != "internal/base/retry" {
			selectors(f.AST, importName(f.AST, t.Module+"/internal/base/retry"), refuseSleep)
		}
		ast.Inspect(f.AST, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			if s, ok := call.Fun.(*ast.SelectorExpr); ok {
				switch s.Sel.Name {
				case "Skip", "Skipf", "SkipNow":
					problems = append(problems, t.at(s, "a skipped test proves nothing: make it run everywhere, "+
						"or put it behind a build tag or a command that says so"))
				}
			}
			return true
		})
	}
	return problems
}

// The patterns are split so that this file does not match them.
var (
	marker      = regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME|XX` + `X|HA` + `CK)\b`)
	machinePath = regexp.MustCompile(`(?:^|[^\w./-])(/(?:wo` + `rk|fa` + `rm|ho` + `me/[a-z]\w*|Us` +
		`ers/[A-Za-z]\w*|ro` + `ot))(?:/|\W|$)`)
)

// Markers finds notes about unfinished work and reports them.
func Markers(t *Tree) []string {
	return grep(t, func(line []byte) string {
		if m := marker.Find(line); m != nil {
			return fmt.Sprintf("%q marks unfinished work; finish it, or write what does not work into the docs and "+
				"an issue", m)
		}
		return ""
	})
}

// MachinePaths reports absolute paths that are specific to a developer's machine, including the
// given checkout directory.
func MachinePaths(t *Tree, checkout string) []string {
	return grep(t, func(line []byte) string {
		var m []byte
		if groups := machinePath.FindSubmatch(line); groups != nil {
			m = groups[1]
		}
		// A short checkout path, such as /src, would cause false matches.
		if m == nil && strings.Count(checkout, "/") >= 2 && bytes.Contains(line, []byte(checkout)) {
			m = []byte(checkout)
		}
		if m != nil {
			return fmt.Sprintf("%q is a path of one machine; use a path relative to the module, "+
				"t.TempDir() or an option", m)
		}
		return ""
	})
}

func grep(t *Tree, check func(line []byte) string) []string {
	var problems []string
	for _, f := range t.Files {
		if f.Path == "go.sum" {
			continue
		}
		n := 0
		for line := range bytes.Lines(f.Text) {
			n++
			if what := check(line); what != "" {
				problems = append(problems, fmt.Sprintf("%s:%d: %s", f.Path, n, what))
			}
		}
	}
	return problems
}
