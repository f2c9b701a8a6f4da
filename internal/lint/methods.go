package lint

import (
	"go/ast"
	"go/types"
	"strings"
)

// MethodLimit bounds the methods of a type that tends to attract every new feature.
type MethodLimit struct {
	Dir, Type string
	Most      int
}

// MethodLimits lists the types that must not grow.
var MethodLimits = []MethodLimit{
	{Dir: "internal/node", Type: "Node", Most: 140},
	{Dir: "internal/node", Type: "thread", Most: 75},
	{Dir: "internal/client/write", Type: "Writer", Most: 95},
}

// Methods reports the types that have more methods than their limit, under all build tags together.
// Such a type may embed no other, because that would add methods that the count does not show.
func Methods(t *Tree, limits []MethodLimit) []string {
	var problems []string
	for _, limit := range limits {
		declared, methods := findStruct(t, limit.Dir, limit.Type)
		if declared == nil {
			problems = append(problems, limit.Dir+" has no struct "+limit.Type+"; correct MethodLimits")
			continue
		}

		if methods > limit.Most {
			problems = append(problems, t.at(declared, "%s has %d methods, the limit is %d; give the feature a type "+
				"of its own, which sees only what it needs", limit.Type, methods, limit.Most))
		}
		for _, field := range declared.Fields.List {
			if len(field.Names) == 0 {
				problems = append(problems, t.at(field, "%s embeds %s, which hides methods from its limit; name the "+
					"field", limit.Type, types.ExprString(field.Type)))
			}
		}
	}
	return problems
}

// findStruct returns a struct's declaration, or nil, and the number of its methods outside tests.
func findStruct(t *Tree, dir, name string) (declared *ast.StructType, methods int) {
	for f := range t.golang {
		if f.Dir() != dir || f.Test() {
			continue
		}
		ast.Inspect(f.AST, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.TypeSpec:
				if n.Name.Name == name {
					declared, _ = n.Type.(*ast.StructType)
				}
			case *ast.FuncDecl:
				if n.Recv != nil && strings.TrimPrefix(types.ExprString(n.Recv.List[0].Type), "*") == name {
					methods++
				}
				return false // a local type may have the same name
			}
			return true
		})
	}
	return declared, methods
}
