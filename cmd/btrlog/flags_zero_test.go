package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
	"github.com/btrlog/btrlog/internal/cli"
)

// eachFlag calls visit with each flag that takes a value, and its name after its command's.
func eachFlag(cmd *cobra.Command, visit func(name string, f *pflag.Flag)) {
	cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() != "bool" {
			visit(strings.TrimPrefix(cmd.CommandPath(), "btrlog ")+" --"+f.Name, f)
		}
	})
	for _, sub := range cmd.Commands() {
		eachFlag(sub, visit)
	}
}

// The file lists the flags that release 0.2.0 had, which keep their ways. It never grows.
func TestEveryNewFlagDeclaresItsZero(t *testing.T) {
	text, err := os.ReadFile("testdata/flags-0.2.0.txt")
	if err != nil {
		t.Fatal(err)
	}
	old := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		command, flags, _ := strings.Cut(line, ":")
		old[command] = append(old[command], strings.Fields(flags)...)
	}
	var connection cli.Connection
	shared := new(cobra.Command)
	connection.Flags(shared)
	eachFlag(commands.Tree(), func(name string, f *pflag.Flag) {
		command, _, _ := strings.Cut(name, " --")
		same := shared.PersistentFlags().Lookup(f.Name)
		isShared := same != nil && same.Usage == f.Usage
		if cli.ZeroRuleOf(f) == "" && !isShared && !cli.IsAlias(f) && !slices.Contains(old[command], f.Name) {
			t.Errorf("%s does not say what 0 or an empty value means; declare it with cli.RefuseZero, or make "+
				"the command take it literally and declare it with cli.AllowZero", name)
		}
	})
}

func TestDeclaredZerosHold(t *testing.T) {
	zeros := map[string][]string{
		"string": {"", " ", `""`}, "duration": {"0", "0s", "0 days"}, "size": {"0", "0MiB"},
		"int": {"0", "0x0"}, "uint": {"0", "00"}, "float": {"0"}, "time": {"0001-01-01", "0001-01-01T00:00:00Z"},
		"time|lsn": {"", "0", "0001-01-01"},
	}
	eachFlag(commands.Tree(), func(name string, f *pflag.Flag) {
		kind := strings.TrimRight(f.Value.Type(), "0123456789")
		if strings.HasPrefix(kind, "string") {
			kind = "string"
		}
		switch cli.ZeroRuleOf(f) {
		case cli.ZeroRefused:
			for _, zero := range slices.Concat(zeros[kind], cli.OrElse(kind == "string", nil, []string{"-1", "-1s"})) {
				if f.Value.Set(zero) == nil {
					t.Errorf("%s accepts %q, although it is declared to refuse it", name, zero)
				}
			}
		case cli.ZeroAllowed:
			if err := f.Value.Set(zeros[kind][0]); err != nil {
				t.Errorf("%s refuses %q, although it is declared to allow it: %v", name, zeros[kind][0], err)
			}
		}
	})
}

// A flag gets the parser for paths or addresses by its name or its help. This finds one that sounds
// like either, and has missed it.
func TestPathsAndAddressesHaveTheirParsers(t *testing.T) {
	// Each of these has a test of its own, and so has --to-store, which several commands share.
	ownParser := []string{
		"export --to", "node --extra-dir", "mirror check --program-credentials", "mirror check --program-key-file",
	}
	eachFlag(commands.Tree(), func(name string, f *pflag.Flag) {
		if cli.ZeroRuleOf(f) == "" || !strings.HasPrefix(f.Value.Type(), "string") || slices.Contains(ownParser, name) {
			return
		}
		if f.Name == "to-store" || name == "context set --store" {
			return
		}
		if name == "mount --holds" { // "directory" is one of its two values
			return
		}
		_, help := pflag.UnquoteUsage(f)
		words := strings.FieldsFunc(strings.ToLower(f.Name+" "+help), func(r rune) bool {
			return strings.ContainsRune(" -,;()", r)
		})
		mentions := func(some ...string) bool {
			return slices.ContainsFunc(words, func(word string) bool { return slices.Contains(some, word) })
		}
		if mentions("file", "directory", "dir", "path", "url") && !cli.IsPath(f) {
			t.Errorf("%s seems to take a path or a URL; call it `file` or `directory` in its help, "+
				"or read it with cli.ReadDestination", name)
		}
		if !mentions("host:port", "address") {
			return
		}
		for _, foreign := range []string{"PLAINTEXT://db1:9092", "http://db1:80", "a:1,b:2", "*:5432", "db 1:1"} {
			if f.Value.Set(foreign) == nil {
				t.Errorf("%s accepts the address %q; add the flag to addressFlags in package cli", name, foreign)
			}
		}
	})
}
