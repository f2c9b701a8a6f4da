package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestMetricsDocs knows only the lists that it is given. This test reads the source, and so also
// finds a metric that is in no list, or a whole program that the page lacks.
func TestEveryDeclaredMetricIsDocumented(t *testing.T) {
	page, err := os.ReadFile(metricsPath)
	if err != nil {
		t.Fatal(err)
	}

	declared := map[string]bool{}
	for dir, files := range packagesWithMetrics(t) {
		for _, name := range declaredMetrics(files) {
			declared[name] = true
			if !strings.Contains(string(page), "\n| `"+name+"` |") {
				t.Errorf("%s declares the metric %s, which %s lacks; add it to its package's list of metrics, and "+
					"that list to writeMetrics", dir, name, metricsPath)
			}
		}
	}

	// This direction shows that the search overlooks no way to declare a metric.
	for line := range strings.Lines(string(page)) {
		row, isRow := strings.CutPrefix(line, "| `")
		if name, _, _ := strings.Cut(row, "`"); isRow && !declared[name] {
			t.Errorf("declaredMetrics does not find %s in the source", name)
		}
	}
}

// packagesWithMetrics returns the files of the product that import package metrics, or that lie
// beside one that does, by their directories.
func packagesWithMetrics(t *testing.T) map[string][]*ast.File {
	sources := map[string][]string{}
	hasMetrics := map[string]bool{}
	err := filepath.WalkDir("../..", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := entry.Name()
		isHidden := strings.HasPrefix(name, ".") && name != ".."
		if entry.IsDir() && (isHidden || slices.Contains([]string{"bench", "test", "testdata", "target"}, name)) {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}

		text, err := os.ReadFile(path)
		dir := filepath.Dir(path)
		sources[dir] = append(sources[dir], string(text))
		if strings.Contains(string(text), `"github.com/btrlog/btrlog/metrics"`) {
			hasMetrics[dir] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	packages := map[string][]*ast.File{}
	for dir := range hasMetrics {
		for _, text := range sources[dir] {
			file, err := parser.ParseFile(token.NewFileSet(), "", text, parser.SkipObjectResolution)
			if err != nil {
				t.Fatalf("%s: %v", dir, err)
			}
			packages[dir] = append(packages[dir], file)
		}
	}
	return packages
}

// declaredMetrics returns the names in a package's literals of type Desc. If a function returns
// such a literal, that has only a prefix, and each call gives the rest as its first text.
func declaredMetrics(files []*ast.File) (names []string) {
	prefixes := map[string]string{} // by function
	for _, file := range files {
		for _, declaration := range file.Decls {
			function, isFunction := declaration.(*ast.FuncDecl)
			if isFunction && returnsDesc(function) {
				prefixes[function.Name.Name] = strings.Join(literalNames(function), "")
			} else {
				names = append(names, literalNames(declaration)...)
			}
		}
	}

	for _, file := range files {
		for node := range ast.Preorder(file) {
			call, isCall := node.(*ast.CallExpr)
			if !isCall {
				continue
			}
			if prefix, declares := prefixes[types.ExprString(call.Fun)]; declares {
				names = append(names, prefix+firstText(call))
			}
		}
	}
	return names
}

func returnsDesc(function *ast.FuncDecl) bool {
	results := function.Type.Results
	if results.NumFields() != 1 {
		return false
	}
	pointer, isPointer := results.List[0].Type.(*ast.StarExpr)
	return isPointer && isDesc(pointer.X)
}

func isDesc(typ ast.Expr) bool {
	selector, isSelector := typ.(*ast.SelectorExpr)
	return isSelector && selector.Sel.Name == "Desc"
}

func literalNames(root ast.Node) (names []string) {
	for node := range ast.Preorder(root) {
		literal, isLiteral := node.(*ast.CompositeLit)
		if !isLiteral || !isDesc(literal.Type) {
			continue
		}
		for _, element := range literal.Elts {
			if pair, isPair := element.(*ast.KeyValueExpr); isPair && types.ExprString(pair.Key) == "Name" {
				names = append(names, firstText(pair.Value))
			}
		}
	}
	return names
}

// firstText returns the first string literal within a node, or "".
func firstText(root ast.Node) string {
	for node := range ast.Preorder(root) {
		if literal, isLiteral := node.(*ast.BasicLit); isLiteral && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // the parser has checked it
			return text
		}
	}
	return ""
}
