package main

import (
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// importPrefix is the path of the main module. Every other module's path adds its directory.
const importPrefix = "github.com/btrlog/btrlog"

// tree is the Go code of a checkout. It is read without the go command and regardless of build
// tags, so it needs no dependency, and covers all platforms and code that does not compile.
//
// Modules and packages are named by their directories, with "." for the root.
type tree struct {
	modules  []string
	packages map[string]*goPackage
}

// goPackage is a directory with Go files. Its imports are those from within the checkout.
type goPackage struct {
	imports, testImports []string
	tests                []testFunc
}

// testFunc is a test or a fuzz target.
type testFunc struct{ name, file string }

var testDeclaration = regexp.MustCompile(`\nfunc ((?:Test|Fuzz)\w*)\(`)

func readTree(checkout fs.FS) (*tree, error) {
	t := &tree{packages: map[string]*goPackage{}}
	err := fs.WalkDir(checkout, ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && file != "." && hasNoPackages(entry.Name()):
			return fs.SkipDir
		case entry.Name() == "go.mod":
			t.modules = append(t.modules, path.Dir(file))
		case entry.Type().IsRegular() && path.Ext(file) == ".go":
			source, err := fs.ReadFile(checkout, file)
			t.add(file, source)
			return err
		}
		return nil
	})
	return t, err
}

// hasNoPackages follows the go command.
func hasNoPackages(dir string) bool {
	return dir == "testdata" || strings.HasPrefix(dir, ".") || strings.HasPrefix(dir, "_")
}

func (t *tree) add(file string, source []byte) {
	p := t.packages[path.Dir(file)]
	if p == nil {
		p = &goPackage{}
		t.packages[path.Dir(file)] = p
	}

	imports := &p.imports
	if strings.HasSuffix(file, "_test.go") {
		imports = &p.testImports
		for _, match := range testDeclaration.FindAllSubmatch(source, -1) {
			p.tests = append(p.tests, testFunc{name: string(match[1]), file: file})
		}
	}

	// The parser returns what it could read, and the stages report the syntax error.
	parsed, _ := parser.ParseFile(token.NewFileSet(), file, source, parser.ImportsOnly)
	for _, spec := range parsed.Imports {
		dir, own := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), importPrefix)
		if own {
			*imports = append(*imports, path.Clean("."+dir))
		}
	}
}

func isWithin(name, dir string) bool {
	return dir == "." || name == dir || strings.HasPrefix(name, dir+"/")
}

// moduleOf returns the innermost module that contains a file or a directory.
func (t *tree) moduleOf(name string) string {
	for name != "." && !slices.Contains(t.modules, name) {
		name = path.Dir(name)
	}
	return name
}

// packagesIn returns the packages that "go test ./..." finds in a directory, in order.
func (t *tree) packagesIn(dir string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t.packages)), func(p string) bool {
		return !isWithin(p, dir) || t.moduleOf(p) != t.moduleOf(dir)
	})
}

// importedBy returns the packages that are compiled into the tests of the given ones.
func (t *tree) importedBy(tested []string) map[string]bool {
	found := map[string]bool{}
	var visit func(imports []string)
	visit = func(imports []string) {
		for _, dir := range imports {
			if p := t.packages[dir]; p != nil && !found[dir] {
				found[dir] = true
				visit(p.imports)
			}
		}
	}
	for _, dir := range tested {
		visit(t.packages[dir].imports)
		visit(t.packages[dir].testImports)
	}
	return found
}

// packageOf returns the package that a file belongs to, as its source, its test data or a file that
// it embeds. It returns "" for the pages and scripts that merely lie below the root's package.
func (t *tree) packageOf(file string) string {
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		if t.packages[dir] != nil {
			return dir
		}
	}
	if path.Dir(file) == "." && path.Ext(file) == ".go" {
		return "."
	}
	return ""
}
