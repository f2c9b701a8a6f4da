package main

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestShippedModules(t *testing.T) {
	tree := fstest.MapFS{}
	for _, dir := range []string{"", "objstore/new/", "integrations/raft/", "integrations/raft/bench/", "lab/drills/",
		".cache/mod/"} {
		tree[dir+"go.mod"] = &fstest.MapFile{}
	}
	got, err := shippedModules(tree)
	if want := []string{".", "integrations/raft", "objstore/new"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if _, err := shippedModules(fstest.MapFS{}); err == nil {
		t.Error("a tree without modules passes")
	}
}

func TestOnlyReachableDependenciesFail(t *testing.T) {
	for _, c := range []struct {
		frame, heading string
		fails          bool
	}{
		{`"module": "stdlib", "function": "Get"`, "in the Go release: 1", false},
		{`"module": "example.com/m"`, "in dependencies, not reachable: 1", false},
		{`"module": "example.com/m", "function": "Parse"`, "in dependencies, reachable: 1", true},
	} {
		all := findings{}
		if err := all.read("ours", strings.NewReader(`{"osv": {"id": "GO-1", "summary": "A panic"}}
			{"finding": {"osv": "GO-1", "fixed_version": "v2.0.0", "trace": [{`+c.frame+`}]}}`)); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		if err := all.report(&out); (err != nil) != c.fails || !strings.Contains(out.String(), c.heading+"\n  GO-1") ||
			!strings.Contains(out.String(), "fixed in v2.0.0: A panic") {
			t.Errorf("%s: %v\n%s", c.frame, err, &out)
		}
	}
}

func TestCallsAreFollowedIntoImportedDependencies(t *testing.T) {
	for frame, want := range map[string]bool{
		`"module": "stdlib", "package": "net/http"`:             false,
		`"module": "example.com/m"`:                             false,
		`"module": "example.com/m", "package": "example.com/m"`: true,
	} {
		all := findings{}
		message := `{"finding": {"osv": "GO-1", "trace": [{` + frame + `}]}}`
		if err := all.read("ours", strings.NewReader(message)); err != nil {
			t.Fatal(err)
		}
		if got := all.suspects("ours"); got != want {
			t.Errorf("after a finding in %s, calls are followed: %v; want %v", frame, got, want)
		}
		if all.suspects("another") {
			t.Errorf("a finding in %s makes another module a suspect", frame)
		}
	}
}
