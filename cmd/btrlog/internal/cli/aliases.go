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
			cmd.Flags().AddFlag(&pflag.Flag{
				Name:        alias,
				Usage:       "alias of --" + name,
				Value:       aliasValue{Value: target.Value, target: target},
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
	_, ok := f.Value.(aliasValue)
	return ok
}

type aliasValue struct {
	pflag.Value
	target *pflag.Flag
}

// Set marks the target as given, so that neither a setting nor a default replaces the value.
func (v aliasValue) Set(text string) error {
	v.target.Changed = true
	return v.Value.Set(text)
}
