package lint

import (
	"go/ast"
	"go/types"
	"slices"
)

// HiddenStatements reports actions that hide in the head of an if, a switch or a for, such as the
// call in "if mu.Unlock(); failed". An assignment may stand there if the condition uses its result.
//
// The rule looks only at the given files. The code of release 0.2.0 is exempt from it, and only git
// knows which files those are. So .ci/lint-new runs it, through the command in hidden.
func HiddenStatements(t *Tree, paths []string) []string {
	var problems []string
	for _, f := range t.Files {
		if f.AST == nil || !slices.Contains(paths, f.Path) {
			continue
		}
		ast.Inspect(f.AST, func(n ast.Node) bool {
			if hidden := hiddenIn(n); hidden != nil {
				problems = append(problems, t.at(hidden,
					"this statement hides in front of a condition that does not use it; give it a line of its own"))
			}
			return true
		})
	}
	return problems
}

// hiddenIn returns the statement that hides in the head of n, or nil.
func hiddenIn(n ast.Node) ast.Stmt {
	switch n := n.(type) {
	case *ast.IfStmt:
		return unlessUsed(n.Init, n.Cond)
	case *ast.TypeSwitchStmt:
		return unlessUsed(n.Init, n.Assign)
	case *ast.SwitchStmt:
		var conditions []ast.Node
		if n.Tag != nil {
			conditions = append(conditions, n.Tag)
		}
		for _, clause := range n.Body.List {
			for _, e := range clause.(*ast.CaseClause).List {
				conditions = append(conditions, e)
			}
		}
		return unlessUsed(n.Init, conditions...)
	case *ast.ForStmt:
		// A loop may declare variables that only its body uses.
		if _, assigns := n.Init.(*ast.AssignStmt); !assigns {
			return n.Init
		}
	}
	return nil
}

// unlessUsed returns nil if s assigns something that one of the conditions uses, and otherwise s.
func unlessUsed(s ast.Stmt, conditions ...ast.Node) ast.Stmt {
	assignment, ok := s.(*ast.AssignStmt)
	if !ok {
		return s
	}
	for _, target := range assignment.Lhs {
		text := types.ExprString(target)
		if text != "_" && slices.ContainsFunc(conditions, func(c ast.Node) bool { return uses(c, text) }) {
			return nil
		}
	}
	return s
}

// uses reports whether n contains an expression with the given text.
func uses(n ast.Node, text string) (found bool) {
	ast.Inspect(n, func(n ast.Node) bool {
		if e, ok := n.(ast.Expr); ok && types.ExprString(e) == text {
			found = true
		}
		if s, ok := n.(*ast.SelectorExpr); ok { // the field in "a.err" is not the variable err
			found = found || uses(s.X, text)
			return false
		}
		return !found
	})
	return found
}
