package lint

import "testing"

func TestHiddenStatementsCanFail(t *testing.T) {
	for statement, hidden := range map[string]bool{
		"if unlock(); failed {}":               true,
		"if <-turn; failed {}":                 true,
		"if done <- true; failed {}":           true,
		"if n++; n > 3 {}":                     true,
		"if a = f(); b {}":                     true,
		"if _ = f(); b {}":                     true,
		"if s.a = f(); s.b {}":                 true,
		"if err := f(); s.err != nil {}":       true,
		"if a {} else if unlock(); b {}":       true,
		"switch unlock(); {}":                  true,
		"switch a := f(); { case b: use(a) }":  true,
		"switch unlock(); v := x.(type) {}":    true,
		"for start(); more; {}":                true,
		"if a {}":                              false,
		"if _, err := f(); err != nil {}":      false,
		"if s.a = f(); s.a.ok() {}":            false,
		"switch a := f(); a {}":                false,
		"switch a := f(); { case b, a > 0: }":  false,
		"switch x := f(); x.(type) {}":         false,
		"for began := now(); ; { use(began) }": false,
		"for more {}":                          false,
	} {
		source := "package a\nfunc _() {\n" + statement + "\n}\n"
		tr := tree(t, map[string]string{"go.mod": "module a\n", "new.go": source, "old.go": source})
		want := 0
		if hidden {
			want = 1 // the file that is not named has none
		}
		if problems := HiddenStatements(tr, []string{"new.go"}); len(problems) != want {
			t.Errorf("%s: got the problems %q, want %d", statement, problems, want)
		}
	}
}
