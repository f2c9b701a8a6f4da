// Package lint enforces the project's conventions that the compiler cannot check. Each rule is a
// function from a source tree to a list of problems. A problem names the file, the line and the
// remedy.
//
// The tests run every rule on this repository. They also run each rule on a small faulty tree, to
// prove that the rule can fail.
package lint

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"iter"
	"path"
	"strings"
	"unicode/utf8"
)

// Tree is the part of a checkout that the rules inspect.
type Tree struct {
	Module string // the module path of the root's go.mod
	Files  []*File
	fset   *token.FileSet
	fsys   fs.FS
	// scripts are the paths of the scenario scripts.
	scripts []string
	// paths lists the loaded files and the direct entries of testdata directories.
	paths []string
}

// File is one text file of a tree.
type File struct {
	Path string // relative to the root, with slashes
	Text []byte
	// Nested reports whether the file belongs to a nested module.
	Nested bool
	// AST is nil unless the file is Go source.
	AST *ast.File
}

// Test reports whether the file is a Go test.
func (f *File) Test() bool { return strings.HasSuffix(f.Path, "_test.go") }

// Dir returns the file's directory, or "." for the root.
func (f *File) Dir() string { return path.Dir(f.Path) }

// lines yields each line of the file with its number.
func (f *File) lines(yield func(int, string) bool) {
	for i, line := range strings.Split(string(f.Text), "\n") {
		if !yield(i+1, line) {
			return
		}
	}
}

// prose yields the numbered lines of f that are written for people. These are the comments of a Go
// file, and all lines of a document, a specification or the Makefile.
func (t *Tree) prose(f *File) iter.Seq2[int, string] {
	if ext := path.Ext(f.Path); ext == ".md" || ext == ".tla" || f.Path == "Makefile" {
		return f.lines
	}
	return func(yield func(int, string) bool) {
		if f.AST == nil {
			return
		}
		for _, group := range f.AST.Comments {
			for _, c := range group.List {
				if !yield(t.fset.Position(c.Pos()).Line, c.Text) {
					return
				}
			}
		}
	}
}

// maxTextBytes is the size above which a file is assumed to be data and is skipped.
const maxTextBytes = 1 << 20

// Load reads all text files in fsys. It skips testdata, build output and hidden directories other
// than .ci and .github. It fails if a Go file does not parse.
func Load(fsys fs.FS) (*Tree, error) {
	t := &Tree{fset: token.NewFileSet(), fsys: fsys}
	nested := make(map[string]bool)
	err := fs.WalkDir(fsys, ".", func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := d.Name()
		if d.IsDir() {
			if name == "testdata" {
				entries, _ := fs.Glob(fsys, p+"/*")
				t.paths = append(t.paths, entries...)
			}
			hidden := strings.HasPrefix(name, ".") && name != "." && name != ".ci" && name != ".github"
			if hidden || name == "testdata" || p == "bin" || name == "node_modules" {
				return fs.SkipDir
			}
			nested[p] = nested[path.Dir(p)]
			if _, err := fs.Stat(fsys, path.Join(p, "go.mod")); err == nil && p != "." {
				nested[p] = true
			}
			return nil
		}
		if name == ".git" {
			return nil // in a linked worktree, this file contains the repository's path
		}
		info, err := d.Info()
		if err != nil || !info.Mode().IsRegular() || info.Size() > maxTextBytes {
			return err
		}
		text, err := fs.ReadFile(fsys, p)
		if err != nil {
			return err
		}
		if bytes.IndexByte(text, 0) >= 0 || !utf8.Valid(text) {
			return nil
		}
		f := &File{Path: p, Text: text, Nested: nested[path.Dir(p)]}
		if strings.HasSuffix(p, ".go") {
			if f.AST, err = parser.ParseFile(t.fset, p, text,
				parser.ParseComments|parser.SkipObjectResolution); err != nil {
				return err
			}
		}
		if p == "go.mod" {
			line, _, _ := strings.Cut(string(text), "\n")
			t.Module = strings.TrimSpace(strings.TrimPrefix(line, "module"))
		}
		t.Files = append(t.Files, f)
		t.paths = append(t.paths, p)
		return nil
	})
	if err == nil {
		t.scripts, err = fs.Glob(fsys, scripts+"*.txt")
	}
	if err == nil && t.Module == "" {
		err = fmt.Errorf("the root needs a go.mod that begins with its module line")
	}
	return t, err
}

// Line returns the line on which a syntax node begins.
func (t *Tree) Line(n ast.Node) int { return t.fset.Position(n.Pos()).Line }

// at formats a problem at the position of a syntax node.
func (t *Tree) at(n ast.Node, format string, args ...any) string {
	p := t.fset.Position(n.Pos())
	return fmt.Sprintf("%s:%d: ", p.Filename, p.Line) + fmt.Sprintf(format, args...)
}

// program is the directory of the btrlog command, and cli that of what all its commands share. They
// are nested modules, but all rules apply to them.
const (
	program = "cmd/btrlog"
	cli     = "internal/cli"
)

// allGo yields the Go files of all modules.
func (t *Tree) allGo(yield func(*File) bool) {
	for _, f := range t.Files {
		if f.AST != nil && !yield(f) {
			return
		}
	}
}

// golang yields the Go files of the root module and of all commands.
func (t *Tree) golang(yield func(*File) bool) {
	for f := range t.allGo {
		if (!f.Nested || isCommand(f)) && !yield(f) {
			return
		}
	}
}

func isCommand(f *File) bool {
	return below(f.Path, program) || below(f.Path, cli) || isAdapterCommand(f)
}

// importName returns the name under which f imports a package, or "" if f does not import it.
func importName(f *ast.File, importPath string) string {
	for _, s := range f.Imports {
		if strings.Trim(s.Path.Value, `"`) != importPath {
			continue
		}
		if s.Name != nil {
			return s.Name.Name
		}
		base := path.Base(importPath)
		if base == "v2" {
			base = path.Base(path.Dir(importPath))
		}
		return base
	}
	return ""
}

// selectors visits every use of the form name.selector in a file.
func selectors(f *ast.File, name string, visit func(*ast.SelectorExpr)) {
	if name == "" || name == "_" {
		return
	}
	ast.Inspect(f, func(n ast.Node) bool {
		if s, ok := n.(*ast.SelectorExpr); ok {
			if x, ok := s.X.(*ast.Ident); ok && x.Name == name {
				visit(s)
			}
		}
		return true
	})
}
