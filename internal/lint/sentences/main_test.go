package main

import (
	"slices"
	"testing"
	"testing/fstest"

	"github.com/btrlog/btrlog/internal/lint"
)

const source = `// Package a is small. Its second sentence,
// e.g. this one, spans lines.
//
//	This is a code block.
package a

// hidden is not in godoc.
type hidden int

// Method is not in godoc.
func (hidden) Method() {}

// F is in godoc.
func F() {}
`

func TestExtractAndDraw(t *testing.T) {
	tree, err := lint.Load(fstest.MapFS{
		"go.mod": {Data: []byte("module m\n")},
		"a.go":   {Data: []byte(source)},
		helpFile: {Data: []byte("| flag | meaning |\n| `--json` | print JSON |\n")},
		"README.md": {
			Data: []byte("# Is this a heading?\n```\nThis is code too.\n```\n- a fragment\n- This item is whole.\n"),
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []sentence{
		{"a.go", 1, "Package a is small."},
		{"a.go", 1, "Its second sentence, e.g. this one, spans lines."},
		{"a.go", 13, "F is in godoc."},
		{helpFile, 2, "`--json`: print JSON"},
		{"README.md", 6, "This item is whole."},
	}
	if got := slices.Concat(extract(tree)); !slices.Equal(got, want) {
		t.Fatalf("got %v\nwant %v", got, want)
	}
	sample := func(seed uint64) []sentence { return draw(seed, 4, slices.Clone(want)) }
	if a := sample(1); len(a) != 4 || !slices.Equal(a, sample(1)) || slices.Equal(a, sample(2)) {
		t.Errorf("the seed must determine a sample of 4; got %v", a)
	}
}
