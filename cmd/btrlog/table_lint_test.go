//go:build !nostreams && !nomount && !nokafka

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/table"
)

const (
	readsRecords = "it only shows the log that it is given, and claims no more"
	onePlace     = "it changes where one log lives or who writes it, and no entry"
	namedRecords = "it acts on the very records that its user names, and a mark refuses it"
	ofOneProgram = "it is a command of one program, whose own tests cover it"
	notOfLogs    = "its argument is no log"
)

// besideTheTable gives the reason for each command or group that takes a name, and has no column.
var besideTheTable = map[string]string{
	"archive": readsRecords, "events": readsRecords, "log cat": readsRecords, "log follow": readsRecords,
	"audit": readsRecords, "proof": readsRecords, "top": readsRecords,

	"log create": onePlace, "log fence": onePlace, "log mark": onePlace, "log replace": onePlace,

	"log append": namedRecords, "log discard": namedRecords, "log trim": namedRecords,

	"log recover":   "it is the step of 'cluster restore' for one log",
	"mirror rejoin": "it finds the logs as a promotion does; TestWholeIsRejoined covers parts",

	"bench": ofOneProgram, "csi": ofOneProgram, "group": ofOneProgram, "kafka": ofOneProgram, "mount": ofOneProgram,
	"pg": ofOneProgram, "sqlite": ofOneProgram,

	"cert": notOfLogs, "cluster": notOfLogs, "context": notOfLogs, "tenant": notOfLogs, "token": notOfLogs,
}

var takesName = regexp.MustCompile(`\b(NAME|LOG|SOURCE|PATTERN|GROUP)`)

func TestEveryCommandThatTakesALogIsInTheTable(t *testing.T) {
	inside := table.Commands()
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		path := strings.TrimPrefix(cmd.CommandPath(), "btrlog ")
		takesLog := takesName.MatchString(cmd.Use) || cmd.Flags().Lookup("log") != nil
		if besideTheTable[path] != "" {
			return
		}
		if takesLog && !slices.Contains(inside, path) {
			t.Errorf("'%s' takes a log; add it to package table, or give a reason in besideTheTable", path)
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(commands.Tree())
}

var (
	kindInCode   = regexp.MustCompile(`(?m)(?:^const Kind = |^\tKind += |btrlog\.Mark\{Kind: )"([a-z0-9.-]+)"`)
	kindInManual = regexp.MustCompile("`([a-z0-9.-]+)`")
)

// kindsOfPrograms returns those that the integrations and the manual name.
func kindsOfPrograms(t *testing.T) (kinds []string) {
	rig.Must(t, filepath.WalkDir("../../integrations", func(path string, _ os.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		for _, found := range kindInCode.FindAllSubmatch(must(os.ReadFile(path))(t), -1) {
			kinds = append(kinds, string(found[1]))
		}
		return nil
	}))

	_, text, _ := strings.Cut(string(must(os.ReadFile("../../docs/OWNERS.md"))(t)), "| program | kind |")
	text, _, _ = strings.Cut(text, "\n\n")
	rows := strings.Split(text, "\n")
	if len(rows) < 3 {
		t.Fatal("docs/OWNERS.md has no table of kinds")
	}
	for _, row := range rows[2:] {
		cells := strings.Split(row, " | ")
		for _, found := range kindInManual.FindAllStringSubmatch(cells[1], -1) {
			kinds = append(kinds, found[1])
		}
	}
	return kinds
}

// rowsElsewhere names the test of each kind whose engine only another module has.
var rowsElsewhere = map[string]string{
	"pebble":   "integrations/pebble/table_test.go",
	"postgres": "integrations/postgres/table_test.go",
	"rocksdb":  "bindings/test/table_test.go",
	"slatedb":  "bindings/test/table_test.go",
	"sqlite":   "bindings/test/table_test.go",
}

// kindsWithoutRow gives the reason for each.
var kindsWithoutRow = map[string]string{"mirror": "its log only elects a leader, and no tool copies it"}

func TestEveryKindIsInTheTable(t *testing.T) {
	for _, kind := range kindsOfPrograms(t) {
		hasRow := slices.ContainsFunc(tablePrograms, func(p table.Program) bool { return p.Kind == kind })
		if file := rowsElsewhere[kind]; file != "" {
			hasRow = strings.Contains(string(must(os.ReadFile("../../"+file))(t)), `Kind: "`+kind+`"`)
		}
		if !hasRow && kindsWithoutRow[kind] == "" {
			t.Errorf("add a program of kind %s to tablePrograms or rowsElsewhere, or a reason to kindsWithoutRow", kind)
		}
	}
}
