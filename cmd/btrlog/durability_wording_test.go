package main

import (
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/logcmd"
)

func TestOneWordingOfMemoryDurability(t *testing.T) {
	for _, name := range []string{"options.go", "README.md", "docs/CONCEPTS.md", "docs/CLI.md"} {
		b, err := os.ReadFile("../../" + name)
		if err != nil {
			t.Fatal(err)
		}
		text := strings.Join(strings.Fields(strings.ReplaceAll(string(b), "//", "")), " ")
		if want := "memory durability, " + logcmd.MemoryRisk; !strings.Contains(text, want) {
			t.Errorf("%s does not say %q", name, want)
		}
	}
}
