package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// This file lets a selected context fill in a command's flags, by these rules:
//
//  1. If --nodes or --store has a higher precedence than the selection, the context is not used at
//     all. So its credentials never go to another cluster.
//  2. Otherwise it replaces all of its settings, also by nothing. Only a flag, or a variable of at
//     least the selection's precedence, overrides one of them.

// severalMark names the annotation of --context that lists the selected contexts, as long as there
// are several and none has filled in the flags.
const severalMark = "btrlog_several"

// ContextFlag defines --context. The caller makes it a setting.
func ContextFlag(f *pflag.FlagSet) {
	f.StringSlice(ContextName, nil, "`name` of the cluster's context, or several with commas; "+
		"see 'btrlog context' (environment: "+Variable(ContextName)+")")
	RefuseZero(f, ContextName)
}

// listOf returns the list behind a flag that takes one.
func listOf(f *pflag.Flag) pflag.SliceValue {
	value := f.Value
	typed, ok := value.(*plainValue)
	if ok {
		value = typed.Value
	}
	return value.(pflag.SliceValue)
}

// applyContexts is the last step of ApplySettings.
func (c *config) applyContexts(cmd *cobra.Command) error {
	flag := cmd.Flags().Lookup(ContextName)
	from := SourceOf(cmd, ContextName)
	if flag == nil || from.Rank == FromDefault {
		return nil
	}
	if max(SourceOf(cmd, "store").Rank, SourceOf(cmd, "nodes").Rank) > from.Rank {
		return nil // rule 1
	}
	return c.selectContexts(cmd, listOf(flag).GetSlice(), from)
}

func (c *config) selectContexts(cmd *cobra.Command, names []string, from source) error {
	for _, flag := range []string{"store", "nodes"} {
		if keepsItsValue(cmd, flag, from) {
			return Usagef("%s and %s both name a cluster; use only one of them", from.Place, SourceOf(cmd, flag).Place)
		}
	}
	twice := Repeated(names)
	if twice != "" {
		return Usagef("%s: context %s is listed twice", from.Place, twice)
	}
	contexts, err := c.selected(cmd, names, from)
	if err != nil {
		return err
	}
	if len(contexts) == 1 {
		return fill(cmd, contexts[0], from)
	}
	hasCA := slices.ContainsFunc(contexts, func(x Context) bool { return x.CA != "" })
	if hasCA && cmd.Flags().Lookup("ca") != nil && !keepsItsValue(cmd, "ca", from) {
		return needsOneCluster(cmd, names)
	}
	mark(cmd.Flags().Lookup(ContextName), severalMark, names...)
	return nil
}

// selected returns contexts with what overrides them (rule 2).
func (c *config) selected(cmd *cobra.Command, names []string, from source) (contexts []Context, _ error) {
	for _, name := range names {
		x, err := c.context(name, from.Place)
		if err != nil {
			return nil, err
		}
		for flag, text := range x.texts() {
			if keepsItsValue(cmd, flag, from) {
				*text = cmd.Flags().Lookup(flag).Value.String()
			}
		}
		contexts = append(contexts, x)
	}
	return contexts, nil
}

// keepsItsValue reports whether a flag keeps its value beside a selection (rule 2).
func keepsItsValue(cmd *cobra.Command, flag string, selection source) bool {
	own := SourceOf(cmd, flag).Rank
	return own > fromFile && own >= selection.Rank
}

// fill sets those of a context's flags that the command has.
func fill(cmd *cobra.Command, x Context, from source) (err error) {
	mark(cmd.Flags().Lookup(ContextName), severalMark)
	for _, name := range contextSettings {
		f := cmd.Flags().Lookup(name)
		if f == nil || keepsItsValue(cmd, name, from) {
			continue
		}
		given := len(x.Nodes) > 0
		if name == "nodes" {
			err = cmp.Or(err, listOf(f).Replace(x.Nodes))
		} else {
			text := *x.texts()[name]
			given = text != ""
			err = cmp.Or(err, f.Value.Set(cmp.Or(text, f.DefValue)))
		}
		// A suggested command repeats --context, and so must not repeat these flags.
		f.Changed = false
		delete(f.Annotations, literalMark)
		remember(f, OrElse(given, source{Rank: from.Rank, Place: "context " + x.Name}, source{}))
	}
	return err
}

// severalContexts returns the names of the selected contexts if there are several, or else nil.
func severalContexts(cmd *cobra.Command) []string {
	flag := cmd.Flags().Lookup(ContextName)
	if flag == nil || len(flag.Annotations[severalMark]) == 0 {
		return nil
	}
	return flag.Annotations[severalMark]
}

func needsOneCluster(cmd *cobra.Command, names []string) error {
	return Usagef("%s selects the contexts %s, but this command works on one cluster; choose it with --context",
		SourceOf(cmd, ContextName).Place, strings.Join(names, " and "))
}

func configOf(cmd *cobra.Command) (*config, error) {
	return ReadConfig(cmd.Flag(ConfigName).Value.String())
}

// UseContext lets the context that another flag names take the place of --context. Call it after
// ApplySettings.
func UseContext(cmd *cobra.Command, flag string) error {
	from := source{Rank: FromFlag, Place: "--" + flag}
	if SourceOf(cmd, ContextName).Rank == FromFlag {
		return Usagef("%s and --context both name a cluster; use only one of them", from.Place)
	}
	c, err := configOf(cmd)
	if err != nil {
		return err
	}
	return c.selectContexts(cmd, []string{cmd.Flag(flag).Value.String()}, from)
}

// LookUpContext returns the context with a name, or nil if there is none.
func LookUpContext(cmd *cobra.Command, name string) (*Context, error) {
	c, err := configOf(cmd)
	if err != nil || !slices.Contains(c.contextNames(), name) {
		return nil, err
	}
	x := c.written(name)
	return &x, nil
}
