package main_test

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
)

func TestALogWithAGenerationNeedsForce(t *testing.T) {
	name := newLog(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: shared.server.Addresses})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }() // its writer is fenced
	owner, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{Generation: 1<<53 + 1})
	if err != nil {
		t.Fatal(err)
	}

	bad(t, run(t, "stray\n", onShared(t, "append", name)...), 2, "generation 9007199254740993", "add --force")
	if err := owner.Confirm(ctx); err != nil {
		t.Fatalf("after the refusal: %v", err)
	}
	good(t, "meant\n", onShared(t, "append", "--force", name)...)
	good(t, "", onShared(t, "fence", name)...)

	text := good(t, "", onShared(t, "info", name)...)
	if !regexp.MustCompile(`\ngeneration +9007199254740993\n`).MatchString(text) {
		t.Errorf("the info lacks the generation:\n%s", text)
	}
	text = good(t, "", onShared(t, "info", "--json", name)...)
	if !strings.Contains(text, `"generation":"9007199254740993"`) {
		t.Errorf("the JSON lacks the generation as a string:\n%s", text)
	}
}
