package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
)

// Every flag of every command follows the rules of its type, and takes its own output.
func TestAllFlagsReadTypedValues(t *testing.T) {
	typed := map[string][2]string{
		"bool": {"Yes", "true"}, "duration": {"2 days", "48h0m0s|2d"}, "size": {"1.5 GB", "1.5GB"},
		"int": {"0100", "100"}, "uint": {"0100", "100"}, "float": {" 010\r", "10"}, "stringSlice": {"a, b,", "[a,b]"},
		"time":     {"2030-01-31 13:00 Europe/Berlin", "2030-01-31T12:00:00Z"},
		"time|lsn": {" 01042\r", "LSN 1042"},
	}
	seen := map[string]bool{}
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
			kind := strings.TrimRight(f.Value.Type(), "0123456789")
			c, ok := typed[kind]
			if !ok {
				if kind != "string" && kind != "stringArray" && kind != "func" {
					t.Errorf("%s --%s has the type %s, for which there is no rule", cmd.CommandPath(), f.Name, kind)
				}
				return
			}
			seen[kind] = true
			err := f.Value.Set(c[0])
			got := f.Value.String()
			if err == nil && kind != "stringSlice" {
				err = f.Value.Set(got)
			}
			if err != nil || got != f.Value.String() || !strings.Contains("|"+c[1]+"|", "|"+got+"|") {
				t.Errorf("%s --%s %q: %s, then %s, %v", cmd.CommandPath(), f.Name, c[0], got, f.Value, err)
			}
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(commands.Tree())
	if len(seen) != len(typed) {
		t.Errorf("only these types were found: %v", seen)
	}
}
