package lint

import (
	"go/ast"
	"go/types"
	"slices"
)

// HotCalls are the calls of the root package that must not allocate. The client hides the cause
// where they begin to wait.
var HotCalls = []string{"Append", "AppendBatch", "AppendAt", "AppendBatchAt", "Sync", "Read"}

// Causes reports the exported functions of a directory that pass their caller's context on as it
// is. Its cause may be another log's error, which would then seem to be this call's.
func Causes(t *Tree, dir string, except []string) []string {
	var problems []string
	for f := range t.golang {
		if f.Dir() != dir || f.Test() {
			continue
		}
		for _, decl := range f.AST.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || !fn.Name.IsExported() || slices.Contains(except, fn.Name.Name) || !takesContext(fn) {
				continue
			}
			if len(fn.Body.List) == 0 || !hidesCause(fn.Body.List[0]) {
				problems = append(problems, t.at(fn, "%s must begin with ctx = retry.HideCause(ctx), or its error "+
					"may match that of another log", fn.Name.Name))
			}
		}
	}
	return problems
}

func takesContext(fn *ast.FuncDecl) bool {
	return slices.ContainsFunc(fn.Type.Params.List, func(p *ast.Field) bool {
		isUnused := len(p.Names) == 1 && p.Names[0].Name == "_"
		return types.ExprString(p.Type) == "context.Context" && !isUnused
	})
}

func hidesCause(s ast.Stmt) bool {
	assign, ok := s.(*ast.AssignStmt)
	return ok && types.ExprString(assign.Lhs[0]) == "ctx" && types.ExprString(assign.Rhs[0]) == "retry.HideCause(ctx)"
}
