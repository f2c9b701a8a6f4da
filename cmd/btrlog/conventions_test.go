package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
)

// eachCommand calls visit with each command below cmd, and its name without the program's.
func eachCommand(cmd *cobra.Command, visit func(name string, cmd *cobra.Command)) {
	for _, sub := range cmd.Commands() {
		visit(strings.TrimPrefix(sub.CommandPath(), "btrlog "), sub)
		eachCommand(sub, visit)
	}
}

func TestConventionListAndLsAreTheSame(t *testing.T) {
	eachCommand(commands.Tree(), func(name string, cmd *cobra.Command) {
		list, _, _ := cmd.Find([]string{"list"})
		ls, _, _ := cmd.Find([]string{"ls"})
		if list != ls {
			t.Errorf("%s has only one of list and ls", name)
		}
	})
}

// withoutReport lists the commands that need no --json.
var withoutReport = []string{
	// These print a file in another program's format.
	"completion", "config template",

	// These serve until they are stopped.
	"csi controller", "csi failover", "csi node", "csi volume", "group merge", "mirror run",

	// These change something, and say that they have.
	"cluster retire", "cluster undrain",
	"context delete", "context set", "context use",
	"export",
	"group create", "group join", "group leave",
	"kafka user add", "kafka user grant", "kafka user password",
	"log hold", "log mark", "log protect", "log release", "log replace",
	"pg restore", "pg wal-get",
	"proof key", "proof sign",
}

func TestConventionEveryReportHasJSON(t *testing.T) {
	eachCommand(commands.Tree(), func(name string, cmd *cobra.Command) {
		if cmd.HasSubCommands() || cmd.Hidden {
			return
		}
		reports := !slices.Contains(withoutReport, name) || cmd.Flag("list") != nil || cmd.Flag("status") != nil ||
			cmd.Flag("dry-run") != nil
		if hasJSON := cmd.Flag("json") != nil; hasJSON != reports {
			t.Errorf("%s must either have --json or be listed in withoutReport", name)
		}
	})
}

func TestConventionOneNameOfAFlagWorksEverywhere(t *testing.T) {
	for _, c := range []struct{ own, common, value string }{
		{own: "n", common: "replicas", value: "5"},
		{own: "output", common: "out", value: "file"},
		{own: "plan", common: "dry-run", value: "true"},
		{own: "takeover", common: "takeover-after", value: "7s"},
	} {
		eachCommand(commands.Tree(), func(name string, cmd *cobra.Command) {
			own := cmd.Flag(c.own)
			if own == nil {
				return
			}
			err := cmd.ParseFlags([]string{"--" + c.common + "=" + c.value})
			if err != nil || !own.Changed || own.Value.String() != c.value {
				t.Fatalf("%s --%s does not set --%s: %v", name, c.common, c.own, err)
			}
			if help := cmd.Flag(c.common).Usage; help != "alias of --"+c.own {
				t.Errorf("the help of %s --%s is %q", name, c.common, help)
			}
		})
	}
}

func TestConventionAnAliasOverridesASetting(t *testing.T) {
	t.Setenv("BTRLOG_KAFKA_TAKEOVER", "3s")
	cmd, err := configured("kafka", "--takeover-after", "7s")
	if got := cmd.Flag("takeover").Value.String(); err != nil || got != "7s" {
		t.Errorf("--takeover is %s, with the error %v; want 7s", got, err)
	}
}
