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
	files    fs.FS
	modules  []string
	packages map[string]*goPackage

	ofAdapters []stage
	shortForms map[string]shortForm // of all modules
}

// goPackage is a directory with Go files.
type goPackage struct {
	uses, testUses uses
	tests          []testFunc
}

// uses is what some Go files need of the checkout.
type uses struct {
	// packages are imported, or built as a program.
	packages []string
	// files are named by a string, as the page of a recipe is. They may be directories.
	files []string
}

// testFunc is a test or a fuzz target.
type testFunc struct{ name, file string }

var (
	testDeclaration = regexp.MustCompile(`\nfunc ((?:Test|Fuzz)\w*)\(`)
	quotedPath      = regexp.MustCompile(`"([\w-]*[./][\w./-]+)"`)
	// buildCall matches the calls of the test rig that compile the command.
	buildCall = regexp.MustCompile(`build\.(Program|Binary|Must)\(`)
)

func readTree(checkout fs.FS) (*tree, error) {
	t := &tree{files: checkout, packages: map[string]*goPackage{}}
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
	if err != nil {
		return nil, err
	}
	return t, t.readAdapters()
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

	u := &p.uses
	if strings.HasSuffix(file, "_test.go") {
		u = &p.testUses
		for _, match := range testDeclaration.FindAllSubmatch(source, -1) {
			p.tests = append(p.tests, testFunc{name: string(match[1]), file: file})
		}
	}

	// The parser returns what it could read, and the stages report the syntax error.
	parsed, _ := parser.ParseFile(token.NewFileSet(), file, source, parser.ImportsOnly)
	for _, spec := range parsed.Imports {
		dir, own := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), importPrefix)
		if own {
			u.packages = append(u.packages, path.Clean("."+dir))
		}
	}
	if buildCall.Match(source) {
		u.packages = append(u.packages, theCommand)
	}
	u.files = append(u.files, t.namedIn(path.Dir(file), source)...)
}

// namedIn returns what the strings of a Go file in dir name: files by their paths from the root,
// and files or directories by a path that begins with "../".
func (t *tree) namedIn(dir string, source []byte) (found []string) {
	for _, name := range captures(quotedPath, source) {
		relative := strings.HasPrefix(name, "../")
		if relative {
			name = path.Join(dir, name)
		}
		// A path that only leads upwards is the start of others, which the stage must declare.
		info, err := fs.Stat(t.files, name)
		if err == nil && (!info.IsDir() || relative && !isWithin(dir, name)) {
			found = append(found, name)
		}
	}
	return found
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
