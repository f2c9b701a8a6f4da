package lint

import "testing"

func TestMethodsCanFail(t *testing.T) {
	tr := tree(t, map[string]string{
		"go.mod": "module m\n",
		"a/a.go": `package a
type fits struct{ named grown }
type grown struct{}
type hides struct{ *grown }
func (f *fits) one() { type fits int }
func (g *grown) one() {}
`,
		"a/a_linux.go": "package a\nfunc (grown) two() {}\n",
		"a/a_test.go":  "package a\nfunc (f *fits) two() {}\n",
		"a/b/b.go":     "package b\ntype fits struct{}\nfunc (f *fits) two() {}\n",
	})
	var limits []MethodLimit
	for _, name := range []string{"fits", "grown", "hides", "gone"} {
		limits = append(limits, MethodLimit{Dir: "a", Type: name, Most: 1})
	}

	compare(t, "Methods", Methods(tr, limits), []string{
		"a/a.go:3: grown has 2 methods, the limit is 1",
		"a/a.go:4: hides embeds *grown",
		"a has no struct gone",
	})
}
