package lint

import "testing"

func TestCausesCanFail(t *testing.T) {
	tr := tree(t, map[string]string{
		"go.mod": "module m\n",
		"a.go": `package a
func Hides(ctx context.Context) { ctx = retry.HideCause(ctx); use(ctx) }
func Passes(ctx context.Context) { use(ctx) }
func Hot(ctx context.Context) { use(ctx) }
func use(ctx context.Context) {}
`,
	})
	compare(t, "Causes", Causes(tr, ".", []string{"Hot"}), []string{"a.go:3: Passes must begin with"})
}
