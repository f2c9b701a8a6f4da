package lint

import (
	"go/ast"
	"go/types"
	"slices"
)

// rawWriters may act on a store's own word for a failed condition: they define the rule, test it,
// or measure the store.
var rawWriters = []string{"objstore", "lab", "internal/testkit"}

// ConditionalWrites checks that no program calls a store's Put with a condition. A method that is
// itself named Put only passes the request on.
func ConditionalWrites(t *Tree) []string {
	var problems []string
	for f := range t.allGo {
		if f.Test() || slices.ContainsFunc(rawWriters, func(dir string) bool { return below(f.Dir(), dir) }) {
			continue
		}
		ast.Inspect(f.AST, func(n ast.Node) bool {
			if fn, ok := n.(*ast.FuncDecl); ok {
				return fn.Name.Name != "Put"
			}
			if call, ok := n.(*ast.CallExpr); ok && isConditionalPut(call) {
				problems = append(problems, t.at(n, "a policy can refuse a Put as if its condition had failed; "+
					"use objstore.Write or objstore.Create"))
			}
			return true
		})
	}
	return problems
}

func isConditionalPut(call *ast.CallExpr) bool {
	const arguments = 5 // of objstore.Store.Put; the last is the condition
	method, ok := call.Fun.(*ast.SelectorExpr)
	return ok && method.Sel.Name == "Put" && len(call.Args) == arguments &&
		types.ExprString(call.Args[arguments-1]) != "objstore.Always()"
}
