package main_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
)

// creators say in their own names that they create what follows.
var creators = []string{
	"context set", "group create", "kafka user add", "key new", "log create", "tenant set", "token issue",
}

var requiredArgument = regexp.MustCompile(` [A-Z]+`)

// guessedLines returns a line for each command below cmd, with a word in place of a subcommand.
func guessedLines(cmd *cobra.Command, word, nodes string) (lines [][]string) {
	for _, sub := range cmd.Commands() {
		lines = append(lines, guessedLines(sub, word, nodes)...)
		name := strings.TrimPrefix(sub.CommandPath(), "btrlog ")
		if slices.Contains(creators, name) {
			continue
		}

		line := append(strings.Fields(name), word)
		for range len(requiredArgument.FindAllString(sub.Use, -1)) - 1 {
			line = append(line, "dir")
		}
		if f := sub.Flag("nodes"); f != nil && f.Value.Type() == "stringSlice" {
			line = append(line, "--nodes", nodes)
		}
		lines = append(lines, line)
	}
	return lines
}

func TestConventionAGuessedSubcommandCreatesNothing(t *testing.T) {
	t.Parallel()
	nodes := mustCluster(t, t.TempDir()).nodes()
	dir := t.TempDir()
	noError(t, os.Mkdir(filepath.Join(dir, "dir"), 0o755))
	btrlog := func(line string) result {
		t.Helper()
		return runIn(t, dir, strings.Fields(strings.Replace(line, "@", "--nodes "+nodes, 1))...)
	}
	state := func() string {
		files, err := filepath.Glob(filepath.Join(dir, "*"))
		noError(t, err)
		return strings.Join(files, " ") + good(t, "", "log", "ls", "--nodes", nodes) +
			good(t, "", "cluster", "name", "--nodes", nodes)
	}

	before := state()
	for _, line := range guessedLines(commands.Tree(), "show", nodes) {
		if cmd, _, _ := commands.Tree().Find(line); cmd.Name() == "show" {
			continue // the guess was right
		}
		if res := runIn(t, dir, line...); res.code <= 0 {
			t.Errorf("btrlog %s has not failed: %+v", strings.Join(line, " "), res)
		}
	}
	hasAll(t, btrlog("mount @ status dir").err, "btrlog mount --status DIR")
	hasAll(t, btrlog("mount @ fork orders").err, "btrlog mount fork LOG NEW")
	hasAll(t, btrlog("mount @ --background stop a/b").err, "SIGTERM")
	bad(t, btrlog("pg restore @ list"), 2, "has no subcommand")
	if after := state(); after != before {
		t.Fatalf("the guesses have changed\n%s\ninto\n%s", before, after)
	}

	// Such a name can be asked for, and is then as good as any other.
	good(t, "", "log", "create", "--nodes", nodes, "list")
	bad(t, btrlog("log hold @ list show"), 2, "has no subcommand")
	for _, line := range []string{
		"cluster name @ -- show", "cluster name @ show",
		"log hold @ -- list show", "log hold @ list show",
		"proof key -- show",
	} {
		if res := btrlog(line); res.code != 0 {
			t.Errorf("btrlog %s: %+v", line, res)
		}
	}
}
