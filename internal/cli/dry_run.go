package cli

import (
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
)

// DryRunFlag adds the flag that each command has which destroys something.
func DryRunFlag(cmd *cobra.Command, dryRun *bool) {
	cmd.Flags().BoolVar(dryRun, "dry-run", false, "make the checks and say what would go, but change nothing")
}

// overrides are the values of --despite.
var overrides = map[string]btrlog.Override{"holds": btrlog.DespiteHolds, "role": btrlog.DespiteRole}

// Despite is the value of a flag that lifts checks by their names.
type Despite struct {
	Lifted  btrlog.Override
	allowed []string
	given   []string
}

// Flag adds --despite, which accepts the given checks.
func (d *Despite) Flag(cmd *cobra.Command, help string, allowed ...string) {
	d.allowed = allowed
	cmd.Flags().Var(d, "despite", help)
	_ = cmd.RegisterFlagCompletionFunc("despite", // it fails only for an unknown flag
		cobra.FixedCompletions(allowed, cobra.ShellCompDirectiveNoFileComp))
	RefuseZero(cmd.Flags(), "despite")
}

// Set implements pflag.Value.
func (d *Despite) Set(text string) error {
	for name := range strings.SplitSeq(text, ",") {
		name = strings.ToLower(strings.TrimSpace(name))
		if !slices.Contains(d.allowed, name) {
			return errors.New("give " + strings.Join(d.allowed, " or "))
		}
		d.Lifted |= overrides[name]
		d.given = append(d.given, name)
	}
	return nil
}

// String implements pflag.Value.
func (d *Despite) String() string { return strings.Join(d.given, ",") }

// Type implements pflag.Value.
func (*Despite) Type() string { return "string" }
