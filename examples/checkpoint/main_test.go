package main

import (
	"os"
	"strings"
	"testing"
)

// TestConceptsShowThisProgram checks that the loop in the manual is code that compiles.
func TestConceptsShowThisProgram(t *testing.T) {
	page, err := os.ReadFile("../../docs/CONCEPTS.md")
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.ReadFile("main.go")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(page), "```go\n")
	if !ok {
		t.Fatal("docs/CONCEPTS.md has no Go block")
	}
	block, _, _ := strings.Cut(rest, "```")
	if !strings.Contains(string(program), block) {
		t.Fatalf("the first Go block of docs/CONCEPTS.md must be a part of main.go, but is:\n%s", block)
	}
}
