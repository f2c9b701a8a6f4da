package main

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// testChanged runs the tests that are new or changed since base, with the given flags of "go test".
func testChanged(ctx context.Context, t *tree, base string, flags []string) error {
	chosen, err := changedTests(ctx, t, base)
	if err != nil {
		return err
	}
	if len(chosen) == 0 {
		return fmt.Errorf("no test is new or changed since %s; name an earlier commit", base)
	}

	var failures []error
	for _, dir := range slices.Sorted(maps.Keys(chosen)) {
		selection := "-run=^(" + strings.Join(chosen[dir], "|") + ")$"
		run := newGoTest(append([]string{dir, ".", selection}, flags...))
		run.expected = chosen[dir]
		if err := run.run(ctx); err != nil {
			failures = append(failures, fmt.Errorf("in %s: %w", dir, err))
		}
	}
	return errors.Join(failures...)
}

// changedTests returns the names of the new and changed tests, by package. A test has also changed
// if it uses a changed helper from the test files of its package.
func changedTests(ctx context.Context, t *tree, base string) (map[string][]string, error) {
	c, err := changeSince(ctx, base)
	if err != nil {
		return nil, err
	}
	edited := map[string][]string{}
	for _, file := range c.files {
		if dir := path.Dir(file); strings.HasSuffix(file, "_test.go") && t.packages[dir] != nil {
			edited[dir] = append(edited[dir], file)
		}
	}

	chosen := map[string][]string{}
	for dir, files := range edited {
		changed, err := changedNames(ctx, c.commit, dir, files)
		if err != nil {
			return nil, err
		}
		for _, test := range t.packages[dir].tests {
			if test.name != "TestMain" && (changed[test.name] || changed["TestMain"] || changed["init"]) {
				chosen[dir] = append(chosen[dir], test.name)
			}
		}
	}
	return chosen, nil
}

// changedNames returns what a package's test files declare differently from a commit, and all that
// uses it.
func changedNames(ctx context.Context, commit, dir string, edited []string) (map[string]bool, error) {
	old := map[string]bool{}
	for _, file := range edited {
		source, _ := git(ctx, "show", commit+":"+file) // without it, all of the file counts as new
		before, _ := declarationsIn(file, source)
		for _, d := range before {
			old[d.text] = true
		}
	}

	var pending []string
	usedBy := map[string][]string{}
	files, _ := filepath.Glob(path.Join(dir, "*_test.go")) // the pattern is valid
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		now, err := declarationsIn(file, string(source))
		if err != nil {
			return nil, err
		}
		for _, d := range now {
			if slices.Contains(edited, file) && !old[d.text] {
				pending = append(pending, d.name)
			}
			for _, name := range d.uses {
				usedBy[name] = append(usedBy[name], d.name)
			}
		}
	}

	changed := map[string]bool{}
	for len(pending) > 0 {
		name := pending[0]
		pending = pending[1:]
		if !changed[name] {
			changed[name] = true
			pending = append(pending, usedBy[name]...)
		}
	}
	return changed, nil
}

// declaration is a function, method, type, variable or constant. Only names link them, so two
// methods of the same name count as one.
type declaration struct {
	name, text string
	uses       []string
}

func declarationsIn(file, source string) (all []declaration, err error) {
	parsed, err := parser.ParseFile(token.NewFileSet(), file, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}

	ast.Inspect(parsed, func(n ast.Node) bool {
		var declared []*ast.Ident
		switch n := n.(type) {
		case *ast.FuncDecl:
			declared = []*ast.Ident{n.Name}
		case *ast.TypeSpec:
			declared = []*ast.Ident{n.Name}
		case *ast.ValueSpec:
			declared = n.Names
		default:
			return true
		}
		text := source[n.Pos()-parsed.FileStart : n.End()-parsed.FileStart]
		for _, name := range declared {
			all = append(all, declaration{name: name.Name, text: text, uses: namesIn(n)})
		}
		return false
	})
	return all, nil
}

func namesIn(root ast.Node) (all []string) {
	for n := range ast.Preorder(root) {
		if name, ok := n.(*ast.Ident); ok && name.Name != "_" {
			all = append(all, name.Name)
		}
	}
	return all
}
