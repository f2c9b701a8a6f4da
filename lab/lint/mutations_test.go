package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

// TestProductionCodeBreaksNoRule checks that production code sets no switch of a Rules struct, and
// reads switches only through protocol.Mutated.
func TestProductionCodeBreaksNoRule(t *testing.T) {
	files, literals := 0, 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() &&
			(d.Name() == ".git" || d.Name() == ".cache" || path == filepath.Join("../..", "lab", "sim")) {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		files++
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			return err
		}
		name := func(e ast.Expr) string {
			switch e := e.(type) {
			case *ast.Ident:
				return e.Name
			case *ast.SelectorExpr:
				return e.Sel.Name
			}
			return ""
		}
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CompositeLit:
				if name(n.Type) == "Rules" {
					literals++
					if len(n.Elts) > 0 {
						t.Errorf("%s sets a field of protocol.Rules", path)
					}
				}
			case *ast.CallExpr:
				return name(n.Fun) != "Mutated"
			case *ast.SelectorExpr:
				if strings.EqualFold(name(n.X), "rules") {
					t.Errorf("%s uses %s.%s outside protocol.Mutated", path, name(n.X), n.Sel.Name)
				}
			}
			return true
		})
		return nil
	})
	if err != nil || files < 50 || literals == 0 {
		t.Fatalf("%d files, %d literals: %v", files, literals, err)
	}
}
