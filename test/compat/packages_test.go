package compat

import (
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// notForImport matches the internal packages, the lab, and the adapters' groups of commands.
var notForImport = regexp.MustCompile(`(^|/)internal(/|$)|^lab/|^integrations/\w+/\w+cmd$`)

// publicPackages returns the types of the packages that other programs can import, from all
// modules.
var publicPackages = once(func(t *testing.T, tr *tree) (public []*types.Package) {
	var dirs []string
	for _, file := range tr.files(t, ".go") {
		if dir := path.Dir(file); !notForImport.MatchString(dir) && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	l := newLoader(tr.src)
	for _, dir := range dirs {
		if p, _ := build.ImportDir(filepath.Join(tr.src, dir), 0); p.IsCommand() || len(p.GoFiles) == 0 {
			continue
		}
		p, err := l.Import(path.Join(modulePath, dir))
		check(t, err)
		for _, name := range p.Scope().Names() {
			if o := p.Scope().Lookup(name); o.Exported() && unresolved(o.Type()) {
				t.Fatalf("%s: cannot tell the type of %s; write it out in the declaration", tr.name, o)
			}
		}
		public = append(public, p)
	}
	return public
})

// unresolved reports whether a type, or one of its exported fields or methods, did not type-check.
func unresolved(typ types.Type) bool {
	text := ""
	if s, ok := typ.Underlying().(*types.Struct); ok {
		for f := range s.Fields() {
			if f.Exported() {
				text += f.String()
			}
		}
	} else {
		text = typ.Underlying().String()
	}
	for m := range types.NewMethodSet(types.NewPointer(typ)).Methods() {
		if m.Obj().Exported() {
			text += m.String()
		}
	}
	return strings.Contains(text, "invalid type")
}

// loader type-checks a tree's declarations from source.
//
// It replaces each third-party package by a stand-in that has only names. apidiff compares the
// types of other modules by name anyway, and compiling each release's cloud SDKs would take many
// minutes.
type loader struct {
	src      string
	files    *token.FileSet
	standard types.Importer
	loaded   map[string]*types.Package
}

func newLoader(src string) *loader {
	files := token.NewFileSet()
	return &loader{src, files, importer.ForCompiler(files, "gc", openCompiled), map[string]*types.Package{}}
}

// compiledFiles caches the paths of openCompiled, by import path.
var compiledFiles sync.Map

// openCompiled asks Go for a package of its standard library. A test that was built with -trimpath
// does not know where that library is.
func openCompiled(importPath string) (io.ReadCloser, error) {
	file, known := compiledFiles.Load(importPath)
	if !known {
		listed, err := exec.Command("go", "list", "-export", "-f", "{{.Export}}", importPath).Output()
		if err != nil {
			return nil, err
		}
		file = strings.TrimSpace(string(listed))
		compiledFiles.Store(importPath, file)
	}
	return os.Open(file.(string))
}

func thirdParty(importPath string) bool {
	host, _, _ := strings.Cut(importPath, "/")
	return strings.Contains(host, ".") && !strings.HasPrefix(importPath, modulePath)
}

var majorVersion = regexp.MustCompile(`/v\d+$`)

func (l *loader) Import(importPath string) (*types.Package, error) {
	if p := l.loaded[importPath]; p != nil {
		return p, nil
	}
	dir, own := strings.CutPrefix(importPath, modulePath)
	if !own {
		return l.standard.Import(importPath)
	}
	listed, err := build.ImportDir(filepath.Join(l.src, dir), 0)
	if err != nil {
		return nil, err
	}
	var files []*ast.File
	for _, name := range listed.GoFiles {
		f, err := parser.ParseFile(l.files, filepath.Join(listed.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		l.addStandIns(f)
		files = append(files, f)
	}
	// A stand-in's functions and constants cause errors. The caller checks that none reaches the
	// API.
	config := types.Config{Importer: l, IgnoreFuncBodies: true, Error: func(error) {}}
	l.loaded[importPath], _ = config.Check(importPath, l.files, files, nil)
	return l.loaded[importPath], nil
}

// addStandIns declares a type for each name that a file takes from a third-party package.
func (l *loader) addStandIns(f *ast.File) {
	byName := map[string]*types.Package{}
	for _, spec := range f.Imports {
		importPath := strings.Trim(spec.Path.Value, `"`)
		if !thirdParty(importPath) {
			continue
		}
		p := l.loaded[importPath]
		if p == nil {
			name := path.Base(majorVersion.ReplaceAllString(importPath, ""))
			p = types.NewPackage(importPath, strings.ReplaceAll(name, "-", ""))
			p.MarkComplete()
			l.loaded[importPath] = p
		}
		if spec.Name != nil {
			byName[spec.Name.Name] = p
		} else {
			byName[p.Name()] = p
		}
	}
	for n := range ast.Preorder(f) {
		if s, ok := n.(*ast.SelectorExpr); ok {
			if p := byName[types.ExprString(s.X)]; p != nil {
				name := types.NewTypeName(token.NoPos, p, s.Sel.Name, nil)
				types.NewNamed(name, types.NewInterfaceType(nil, nil).Complete(), nil)
				p.Scope().Insert(name) // keeps an earlier one
			}
		}
	}
}
