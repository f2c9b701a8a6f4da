package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
)

// change replaces one expression of a file. It keeps every name in use, so that the file compiles.
type change struct {
	file        string
	line        int
	kind        string
	from, to    int // offsets
	old, result string
}

func (c change) apply(source []byte) []byte {
	return slices.Concat(source[:c.from], []byte(c.result), source[c.to:])
}

// mutant is a change that a seed has drawn.
type mutant struct {
	change
	number int
	area   *area
}

func (m mutant) String() string {
	oneLine := strings.Join(strings.Fields(m.old), " ")
	return fmt.Sprintf("%d. (%s) %s:%d: %s: %s", m.number, m.area.name, m.file, m.line, m.kind, oneLine)
}

// draw returns different mutants, from each area in turn. More of them begin with the same ones.
func draw(tree fs.FS, from []*area, seed uint64, count int) (mutants []mutant, _ error) {
	random := rand.New(rand.NewPCG(seed, 0))
	left := map[*area][]change{}
	for _, a := range from {
		changes, err := a.changes(tree)
		if err != nil {
			return nil, err
		}
		random.Shuffle(len(changes), func(i, j int) { changes[i], changes[j] = changes[j], changes[i] })
		left[a] = changes
	}

	for i := range count {
		a := from[i%len(from)]
		if len(left[a]) == 0 {
			return nil, fmt.Errorf("the area %s has no further mutants; ask for at most %d", a.name, i)
		}
		mutants = append(mutants, mutant{change: left[a][0], number: i + 1, area: a})
		left[a] = left[a][1:]
	}
	return mutants, nil
}

func (a *area) changes(tree fs.FS) (all []change, _ error) {
	for pattern := range strings.FieldsSeq(a.files) {
		files, err := fs.Glob(tree, pattern)
		if err != nil || len(files) == 0 {
			return nil, fmt.Errorf("the area %s names %s, but there is no such file", a.name, pattern)
		}
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			source, err := fs.ReadFile(tree, file)
			if err != nil {
				return nil, err
			}
			changes, err := changesOf(file, source)
			if err != nil {
				return nil, err
			}
			all = append(all, changes...)
		}
	}
	return all, nil
}

// finder collects the changes of one file.
type finder struct {
	positions *token.File
	source    []byte
	changes   []change
}

func changesOf(file string, source []byte) ([]change, error) {
	files := token.NewFileSet()
	syntax, err := parser.ParseFile(files, file, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	f := &finder{positions: files.File(syntax.Pos()), source: source}
	ast.Inspect(syntax, f.visit)
	return f.changes, nil
}

func (f *finder) visit(node ast.Node) bool {
	switch n := node.(type) {
	case *ast.IfStmt:
		if f.isPlanted(n.Cond) && !isLogical(n.Cond) {
			return false // The product never runs its body.
		}
		f.visitCondition(n.Cond)
	case *ast.BinaryExpr:
		f.visitOperation(n)
	}
	return true
}

func (f *finder) visitCondition(condition ast.Expr) {
	switch text := f.text(condition); {
	case text == "err != nil":
		f.add(condition, "error ignored", "false && "+text)
	case isLogical(condition): // Its operands are dropped one by one.
		f.add(condition, "condition negated", "!("+text+")")
	default:
		f.add(condition, "condition negated", "!("+text+")")
		f.add(condition, "always false", "false && ("+text+")")
	}
}

func (f *finder) visitOperation(n *ast.BinaryExpr) {
	moved := map[token.Token]string{token.LSS: "<=", token.LEQ: "<", token.GTR: ">=", token.GEQ: ">"}
	neutral := map[token.Token]string{token.LAND: "true || ", token.LOR: "false && "}
	switch {
	case moved[n.Op] != "":
		f.add(n, "bound moved to "+moved[n.Op], f.text(n.X)+moved[n.Op]+f.text(n.Y))
	case (n.Op == token.ADD || n.Op == token.SUB) && f.text(n.Y) == "1":
		f.add(n, "bound moved by one", f.text(n.X))
	case isLogical(n):
		for _, operand := range []ast.Expr{n.X, n.Y} {
			if !isLogical(operand) {
				f.add(operand, "always "+strings.Fields(neutral[n.Op])[0], "("+neutral[n.Op]+"("+f.text(operand)+"))")
			}
		}
	}
}

func isLogical(e ast.Expr) bool {
	operation, ok := ast.Unparen(e).(*ast.BinaryExpr)
	return ok && (operation.Op == token.LAND || operation.Op == token.LOR)
}

// isPlanted reports whether an expression asks for a fault that only tests can switch on.
func (f *finder) isPlanted(e ast.Expr) bool {
	return strings.Contains(f.text(e), "Mutated(")
}

func (f *finder) text(e ast.Expr) string {
	return string(f.source[f.positions.Offset(e.Pos()):f.positions.Offset(e.End())])
}

func (f *finder) add(e ast.Expr, kind, result string) {
	if f.isPlanted(e) {
		return
	}
	f.changes = append(f.changes, change{
		file:   f.positions.Name(),
		line:   f.positions.Line(e.Pos()),
		kind:   kind,
		from:   f.positions.Offset(e.Pos()),
		to:     f.positions.Offset(e.End()),
		old:    f.text(e),
		result: result,
	})
}
