package lint

import (
	"go/ast"
	"regexp"
	"slices"
	"strings"
)

var (
	firstWord = regexp.MustCompile(`^(?:(?:A|An|The) )?(\w+)`)
	testEntry = regexp.MustCompile(`^(Test|Benchmark|Fuzz|Example)`)
	// definedWord matches the start of a comment that defines a name, such as "Mode is the".
	definedWord = regexp.MustCompile(`^(\w+) (?:(?:is|are) (?:the|a|an|how)|reports|returns|counts)\b`)
	pronouns    = []string{"It", "This", "That", "These", "They", "There", "Each", "Both", "it", "this", "there"}
)

// DocNames finds doc comments that do not begin with the declared name. The name may be preceded by
// "A", "An" or "The". Tests, benchmarks and examples are exempt.
//
// A comment inside a struct, an interface or a parenthesised group may be a heading for several
// members. It is therefore reported only if it begins like a definition ("Mode is the ...") and its
// first word is not the name of a member.
func DocNames(t *Tree) []string {
	c := &nameChecker{tree: t}
	for _, f := range t.Files {
		if f.AST == nil {
			continue
		}
		name := f.AST.Name.Name
		if text := f.AST.Doc.Text(); text != "" && name != "main" && !f.Test() &&
			!strings.HasPrefix(text, "Package "+name) {
			c.report(f.AST.Doc, "Package "+name)
		}
		for _, decl := range f.AST.Decls {
			switch decl := decl.(type) {
			case *ast.FuncDecl:
				if !f.Test() || !testEntry.MatchString(decl.Name.Name) {
					c.single(decl.Doc, decl.Name)
				}
			case *ast.GenDecl:
				c.declaration(decl)
			}
		}
	}
	return c.problems
}

type nameChecker struct {
	tree     *Tree
	problems []string
}

// member is a field, an interface method or one entry of a declaration.
type member struct {
	doc   *ast.CommentGroup
	names []*ast.Ident
}

func (c *nameChecker) report(doc *ast.CommentGroup, name string) {
	c.problems = append(c.problems, c.tree.at(doc, "begin the doc comment with %q", name))
}

func (c *nameChecker) single(doc *ast.CommentGroup, names ...*ast.Ident) {
	text := doc.Text()
	if text == "" || declares(names, "_") || declares(names, strings.Fields(text)[0]) {
		return
	}
	if m := firstWord.FindStringSubmatch(text); m == nil || !declares(names, m[1]) {
		c.report(doc, names[0].Name)
	}
}

func (c *nameChecker) declaration(decl *ast.GenDecl) {
	var specs []member
	for _, spec := range decl.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			specs = append(specs, member{spec.Doc, []*ast.Ident{spec.Name}})
		case *ast.ValueSpec:
			specs = append(specs, member{spec.Doc, spec.Names})
		}
	}
	if len(specs) == 1 && !decl.Lparen.IsValid() {
		c.single(decl.Doc, specs[0].names...)
	}
	c.group(specs)
	for n := range ast.Preorder(decl) {
		if list, ok := n.(*ast.FieldList); ok {
			var fields []member
			for _, field := range list.List {
				fields = append(fields, member{field.Doc, field.Names})
			}
			c.group(fields)
		}
	}
}

func (c *nameChecker) group(members []member) {
	var names []*ast.Ident
	for _, m := range members {
		names = append(names, m.names...)
	}
	for _, m := range members {
		word := definedWord.FindStringSubmatch(m.doc.Text())
		if word != nil && len(m.names) > 0 && !declares(names, word[1]) && !slices.Contains(pronouns, word[1]) {
			c.report(m.doc, m.names[0].Name)
		}
	}
}

func declares(names []*ast.Ident, word string) bool {
	return slices.ContainsFunc(names, func(id *ast.Ident) bool { return id.Name == word })
}
