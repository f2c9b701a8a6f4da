package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

const sample = `package sample

func Keeps(lsn, held int, err error) bool {
	if err != nil {
		return true
	}
	if protocol.Mutated(rules.Fault) {
		return lsn > 7
	}
	return held > 0 && lsn+1 >= held
}
`

func TestEachKindOfChangeIsFound(t *testing.T) {
	changes, err := changesOf("sample.go", []byte(sample))
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, c := range changes {
		changed := strings.Split(string(c.apply([]byte(sample))), "\n")
		lines = append(lines, strings.TrimSpace(changed[c.line-1]))
	}

	want := []string{
		"if false && err != nil {",
		"return (true || (held > 0)) && lsn+1 >= held",
		"return held > 0 && (true || (lsn+1 >= held))",
		"return held>=0 && lsn+1 >= held",
		"return held > 0 && lsn+1>held",
		"return held > 0 && lsn >= held",
	}
	if !slices.Equal(lines, want) {
		t.Errorf("the changes are:\n%s", strings.Join(lines, "\n"))
	}
}

func TestASeedDrawsTheSameMutantsFromEveryArea(t *testing.T) {
	drawn := func(seed uint64, count int) []mutant {
		mutants, err := draw(os.DirFS("../.."), areas, seed, count)
		if err != nil {
			t.Fatal(err)
		}
		return mutants
	}
	few, many := drawn(1, len(areas)), drawn(1, 100)
	if !slices.Equal(few, many[:len(few)]) {
		t.Errorf("more mutants begin with %v, and not with %v", many[:len(few)], few)
	}
	if slices.Equal(few, drawn(2, len(few))) {
		t.Error("another seed draws the same mutants")
	}
	for i, a := range areas {
		if few[i].area != a {
			t.Errorf("%v is not of the area %s", few[i], a.name)
		}
	}
}

func TestMutantsAreCaughtOnlyByTestsThatNoticeThem(t *testing.T) {
	const source = "package sample\n\nfunc Keeps(lsn int) bool { return lsn >= 5 && lsn < 1000 }\n"
	t.Chdir(t.TempDir())
	t.Setenv("GOWORK", "off")
	for name, text := range map[string]string{
		"go.mod":    "module sample\n",
		"sample.go": source,
		"sample_test.go": `package sample
			import "testing"
			func TestKeeps(t *testing.T) { if !Keeps(5) { t.Fail() } }`,
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	a := &area{name: "sample", tests: []goTest{in(".", ".")}}
	if err := a.check(t.Context()); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		old, result string
		want        outcome
	}{
		{">=", ">", outcome{fate: wasCaught, evidence: "by TestKeeps"}},
		{"<", "<=", outcome{fate: survived, evidence: "although all its tests ran"}},
		{"1000", "unknown", outcome{fate: invalid, evidence: "because it does not compile"}},
	} {
		at := strings.Index(source, c.old)
		m := mutant{area: a, change: change{file: "sample.go", from: at, to: at + len(c.old), result: c.result}}
		if got, err := m.try(t.Context(), 10*time.Minute); got != c.want || err != nil {
			t.Errorf("%s in place of %s gives %v and %v, want %v", c.result, c.old, got, err, c.want)
		}
	}
}

func TestSlipsInTheFlagsAreRefused(t *testing.T) {
	t.Chdir("../..")
	for line, want := range map[string]string{
		"-count 0":               "at least 1",
		"-limit 0":               "positive",
		"-control false -seed 5": `"false" is no flag`,
		"-only 1,miror":          `"miror"; the areas are gate,`,
		"-only 21":               "the 20 mutants of -count",
	} {
		if err := run(strings.Fields("-list " + line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}
