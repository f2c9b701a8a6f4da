package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/lab/rig/spellings"
	"github.com/btrlog/btrlog/notation"
)

// setter gives a flag a text in some way, and returns what the flag then prints.
type setter func(text string) (string, error)

func checkTable[T comparable](
	t *testing.T, place string, table spellings.Table[T], set setter, printed func(string) (T, error),
) {
	table.Check(t, place, func(text string) (value T, _ error) {
		text, err := set(text)
		if err != nil {
			return value, err
		}
		if value, err = printed(text); err != nil {
			t.Errorf("%s prints %q: %v", place, text, err)
		}
		return value, nil
	})
}

// checkSpellings chooses the table by a flag's type and help, so that it finds a new flag too.
func checkSpellings(t *testing.T, place string, f *pflag.Flag, set setter) {
	kind := f.Value.Type()
	switch {
	case kind == "bool":
		checkTable(t, place, spellings.Booleans, set, strconv.ParseBool)
	case kind == "duration":
		checkTable(t, place, spellings.Durations, set, notation.Duration)
	case kind == "size" && (f.Name == "retain" || f.Name == "keep"):
		checkTable(t, place, spellings.SizesWithUnits(), set, notation.Size)
	case kind == "size":
		checkTable(t, place, spellings.Sizes, set, notation.Size)
	case strings.Contains(f.Usage, "Unix socket"):
		checkTable(t, place, spellings.Sockets, set, func(text string) (string, error) { return text, nil })
	case strings.Contains(f.Usage, "percent"), strings.Contains(f.Usage, "%"):
		checkTable(t, place, spellings.Shares, set, func(text string) (float64, error) {
			n, err := strconv.ParseFloat(text, 64)
			return cli.OrElse(kind == "float64", 100*n, n), err
		})
	}
}

func TestSpellingsInFlags(t *testing.T) {
	eachCommand(commands.Tree(), func(name string, cmd *cobra.Command) {
		cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
			checkSpellings(t, name+" --"+f.Name, f, func(text string) (string, error) {
				err := cmd.ParseFlags([]string{"--" + f.Name + "=" + text})
				return f.Value.String(), err
			})
		})
	})
	spellings.Addresses.Check(t, "an address", func(text string) (string, error) {
		return text, cli.CheckHostPort(text)
	})
}

// configured returns the command of a line with its flags and settings applied. It runs nothing.
func configured(line ...string) (*cobra.Command, error) {
	cmd, flags, err := commands.Tree().Find(line)
	if err == nil {
		err = cmd.ParseFlags(flags)
	}
	if err == nil {
		err = cli.ApplySettings(cmd)
	}
	return cmd, err
}

// Settings reach their flags in one way, so one setting of each kind is enough.
func TestSpellingsInSettings(t *testing.T) {
	file := filepath.Join(t.TempDir(), "btrlog.conf")
	node, _, _ := commands.Tree().Find([]string{"node"})
	for _, name := range []string{"buffered", "replace-after", "disk-budget", "gc-percent"} {
		f := node.Flag(name)
		key := cli.KeyOf(f)
		apply := func(variable, content string) (string, error) {
			t.Setenv(cli.Variable(key), variable)
			if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			cmd, err := configured("node", "--config", file)
			return cmd.Flag(name).Value.String(), err
		}
		checkSpellings(t, cli.Variable(key), f, func(text string) (string, error) { return apply(text, "") })
		checkSpellings(t, key, f, func(text string) (string, error) { return apply("", fmt.Sprintln(key, "=", text)) })
	}
}
