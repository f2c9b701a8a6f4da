package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagAliases maps a flag's name to the name that other commands have for the same thing. With the
// alias, that second name works everywhere.
var flagAliases = map[string]string{
	"n":        "replicas",
	"output":   "out",
	"plan":     "dry-run",
	"takeover": "takeover-after",
}

// AddAliases gives a command, and all below it, the other names for their flags.
// Call it after ReadAllAsTyped, so that an alias reads what its flag does.
func AddAliases(cmd *cobra.Command) {
	for name, alias := range flagAliases {
		if target := cmd.Flags().Lookup(name); target != nil {
			value := &aliasValue{Value: target.Value, target: target}
			cmd.Args = value.refusingConflict(alias, cmd.Args)
			cmd.Flags().AddFlag(&pflag.Flag{
				Name:        alias,
				Usage:       "alias of --" + name,
				Value:       value,
				NoOptDefVal: target.NoOptDefVal,
			})
		}
	}
	for _, sub := range cmd.Commands() {
		AddAliases(sub)
	}
}

// IsAlias reports whether a flag only sets another one.
func IsAlias(f *pflag.Flag) bool {
	_, ok := f.Value.(*aliasValue)
	return ok
}

type aliasValue struct {
	pflag.Value
	target *pflag.Flag
	// before is the value given under the flag's own name, ahead of the alias. after is the
	// last one given under the alias. Either may be nil.
	before, after *string
}

// Set marks the target as given, so that neither a setting nor a default replaces the value.
func (v *aliasValue) Set(text string) error {
	if before := v.String(); v.target.Changed && (v.after == nil || *v.after != before) {
		v.before = &before
	}
	v.target.Changed = true
	err := v.Value.Set(text)
	after := v.String()
	v.after = &after
	return err
}

// refusingConflict adds to a command's check of its arguments, which may be nil, that both names of
// the flag agree.
func (v *aliasValue) refusingConflict(alias string, check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if v.after != nil && (*v.after != v.String() || v.before != nil && *v.before != *v.after) {
			return Usagef("--%s and --%s mean the same, but have different values; give only one", v.target.Name, alias)
		}
		if check == nil {
			return nil
		}
		return check(cmd, args)
	}
}
