package lint

import (
	"path"
	"slices"
	"strings"
)

// releasedCrossings lists, for each module, the internal packages of the root that a release of it
// imports. They must stay where they are, and the list must not grow.
var releasedCrossings = map[string][]string{
	"compress/zstd": {"internal/archive"},
	"integrations/kafka": {
		"internal/auth", "internal/auth/quota", "internal/meta", "internal/network/hostnet", "internal/planted",
	},
	"integrations/postgres": {"internal/base/input", "internal/base/sparselog"},
}

// libraryDirs hold the nested modules that other programs import.
var libraryDirs = []string{"compress", "integrations", "objstore"}

// Borders reports library code that imports an internal package of another module. A program may
// upgrade the client and keep its integrations. If that package has changed, they no longer build.
//
// Library code is what such a program compiles: the public packages of a module, and what they
// import from it. Commands, tests and the packages that only they use may cross the border.
func Borders(t *Tree) []string {
	var problems []string
	for _, f := range t.libraryFiles() {
		module := t.moduleOf(f.Dir())
		allowed := releasedCrossings[module]
		for _, s := range f.AST.Imports {
			dir, ours := strings.CutPrefix(strings.Trim(s.Path.Value, `"`), t.Module+"/")
			if ours && isInternal(dir) && t.moduleOf(dir) != module && !slices.Contains(allowed, dir) {
				problems = append(problems, t.at(s, "the module %s must not import %s, which the next release may "+
					"change; use a public package", module, dir))
			}
		}
	}
	return problems
}

// libraryFiles returns the library code of the nested modules, as Borders defines it.
func (t *Tree) libraryFiles() (files []*File) {
	packages := make(map[string][]*File)
	var reached []string
	for _, f := range t.Files {
		if f.AST == nil || !f.Nested || f.Test() || f.AST.Name.Name == "main" {
			continue
		}
		dir := f.Dir()
		packages[dir] = append(packages[dir], f)
		top, _, _ := strings.Cut(dir, "/")
		if slices.Contains(libraryDirs, top) && !isInternal(dir) && !slices.Contains(reached, dir) {
			reached = append(reached, dir)
		}
	}
	for i := 0; i < len(reached); i++ { // the list grows meanwhile
		for _, f := range packages[reached[i]] {
			files = append(files, f)
			for _, s := range f.AST.Imports {
				dir := strings.TrimPrefix(strings.Trim(s.Path.Value, `"`), t.Module+"/")
				if packages[dir] != nil && !slices.Contains(reached, dir) {
					reached = append(reached, dir)
				}
			}
		}
	}
	return files
}

// moduleOf returns the directory of the module to which a directory belongs, or "." for the root.
func (t *Tree) moduleOf(dir string) string {
	for dir != "." && !slices.Contains(t.paths, dir+"/go.mod") {
		dir = path.Dir(dir)
	}
	return dir
}

func isInternal(dir string) bool { return slices.Contains(strings.Split(dir, "/"), "internal") }
