package compat

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// The tests in this file remove things on purpose, to show that the checks notice.

func expect(t *testing.T, got []string, want ...string) {
	t.Helper()
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func parse(t *testing.T, files *token.FileSet, source string) *ast.File {
	f, err := parser.ParseFile(files, "p.go", "package p\n"+strings.ReplaceAll(source, "'", "`"), 0)
	check(t, err)
	return f
}

func TestComparerOfAPIs(t *testing.T) {
	api := func(source string) []*types.Package {
		l := newLoader("")
		f := parse(t, l.files, `import "example.com/sdk/v2"`+"\n"+source)
		l.addStandIns(f)
		p, err := (&types.Config{Importer: l}).Check(modulePath+"/p", l.files, []*ast.File{f}, nil)
		check(t, err)
		return []*types.Package{p}
	}
	was := api("type T struct{ A, B int; C *sdk.Client }")
	expect(t, apiDifferences(was, api("type T struct{ A, B, New int; C *sdk.Client }")))
	expect(t, apiDifferences(was, api("type T struct{ A int; C *sdk.Client }")), "p.T.B: removed")
	expect(t, apiDifferences(was, api("type T struct{ A, B int; C *sdk.Other }")),
		"p.T.C: changed from *example.com/sdk/v2.Client to *example.com/sdk/v2.Other")
	expect(t, apiDifferences(was, nil), "package "+modulePath+"/p: removed")
}

func TestComparerOfFlags(t *testing.T) {
	flags := func(help string) facts {
		found := facts{}
		addHelp("c", "Flags:\n"+help, found)
		return found
	}
	was := flags("  -v, --verbose   talk\n      --n int     nodes (default 3)\n")
	expect(t, was.lostIn(flags("      --new   x\n  -v, --verbose   log\n      --n number   copies (default 3)\n")))
	expect(t, was.lostIn(flags("      --n int   nodes (default 5)\n")),
		`c --n (default): was "3", is "5"`, "c --verbose: removed", "c -v: removed")
}

func TestComparerOfJSON(t *testing.T) {
	declare := func(source string) []*object { return objectsOf(parse(t, token.NewFileSet(), source)) }
	const name, missing = `Name string 'json:"name"';`, `Missing []int 'json:"missing,omitempty"';`
	was := declare("type log struct{" + name + missing + "}")
	expect(t, lostKeys(was, declare("type renamed struct{"+name+"inner}; type inner struct{"+missing+"}")))
	expect(t, lostKeys(was, declare("type log struct{"+name+"}; type other struct{"+name+missing+"}")),
		"p.log: key missing removed")

	before := answer{outcome: "exit code 0", body: `{"logs":[{"name":"a","missing":[1]}]}`}
	for body, want := range map[string][]string{
		`{"logs":[{"name":"b","new":1}]}`: nil, // "missing" is empty this time
		`{"logs":[]}`:                     nil,
		`{"logs":[{"missing":[1]}]}`:      {".logs[].name: removed"},
		`{"logs":[{"name":1}]}`:           {".logs[].name: was string, is float64"},
		`one log`:                         {"prints no JSON"},
	} {
		expect(t, before.lostIn(answer{outcome: before.outcome, body: body}, was), want...)
	}
	expect(t, before.lostIn(answer{outcome: "exit code 1"}, was), "was exit code 0, is exit code 1")
}

func TestComparerOfMetrics(t *testing.T) {
	const kept = "# TYPE m counter\nm{call=\"send\",log=\"1\"} 0\n"
	was := kept + "m{call=\"enter\"} 0\nbtrlog_node_refusals_total{reason=\"rare\"} 2\n# TYPE g gauge\n"
	expect(t, lostMetrics(was, strings.Replace(kept, `"1"`, `"2"`, 1)), "g: removed", `m{call="enter"}: removed`)

	const requests = "btrlog_object_store_requests_total"
	const ok = requests + "{request=\"get\",outcome=\"ok\"} 9\n"
	expect(t, lostMetrics(ok+requests+"{request=\"get\",outcome=\"unavailable\"} 1\n", ok))
	expect(t, lostMetrics(ok+requests+"{request=\"get\",outcome=\"not_found\"} 1\n", ok),
		requests+`{outcome="not_found"}: removed`)
}

func TestComparerOfExceptions(t *testing.T) {
	accepted, err := parseExceptions("# Why.\nold api T.A: removed\n", "old")
	check(t, err)
	expect(t, objections(accepted, "old", "api", []string{"T.A: removed"}))
	expect(t, objections(accepted, "old", "api", []string{"T.B: removed"}), "broken promise: old api T.B: removed",
		"this exception matches nothing; remove it: old api T.A: removed")
	for _, bad := range []string{"# Why.\n\nold api T.A", "# Why.\nother api T.A", "# Why.\nold stored T.A"} {
		if _, err := parseExceptions(bad, "old"); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
