package cli

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/base/input"
)

const contextLong = `Give names to clusters. A context holds what a command needs to reach one cluster: its
nodes or its store, its root, your credentials, and its CA directory. Contexts are lines of
the configuration file, such as context.east.nodes = east-1:4460; see 'btrlog config'.

Select one with --context, with BTRLOG_CONTEXT, or by default with 'btrlog context use'. It
replaces the file's own values for those settings. If --nodes or --store has a higher
precedence than the selection, the context is not used at all.

With several, as in --context east,west, a command works where its log can be written. The
commands 'pg run', 'kafka' and 'group merge' follow their logs when those move. A command
that is about a whole cluster needs one context. See docs/HOMES.md.`

// ContextCommand returns the command 'btrlog context'.
func ContextCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "context",
		Short: "Give names to clusters, and choose among them",
		Long:  contextLong,
		Example: `  btrlog context set east --nodes east-1:4460 --credentials ~/east/admin
  btrlog log list --context east`,
	}
	Group(cmd)
	cmd.AddCommand(contextList(), contextSet(), contextUse(), contextDelete())
	return cmd
}

// editsConfig defines --config for a command that may create the file. It is read by configToEdit.
func editsConfig(cmd *cobra.Command) {
	Configurable(cmd.Flags(), "")
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		return cmp.Or(settle(cmd, nil), checkNoSecrets(cmd, args))
	}
}

func contextList() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the contexts, and show which are selected",
		Example: "  btrlog context list",
		Args:    NoArgs,
	}
	Configurable(cmd.Flags(), "")
	JSONFlag(cmd, &asJSON, "one line of JSON for each context")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := configOf(cmd)
		if err != nil {
			return err
		}
		return c.printContexts(cmd, asJSON)
	}
	return cmd
}

func (c *config) printContexts(cmd *cobra.Command, asJSON bool) (err error) {
	type listed struct {
		Context
		Selected bool `json:"selected"`
	}
	selection, _ := c.Lookup(ContextName)
	rows := [][]string{{"NAME", "SELECTED", "CLUSTER", "ROOT", "CREDENTIALS"}}
	for _, name := range c.contextNames() {
		x := listed{Context: c.written(name), Selected: slices.Contains(input.List(selection), name)}
		x.Store = redacted("store", x.Store)
		rows = append(rows, []string{name, OrElse(x.Selected, "yes", "-"),
			OrDash(cmp.Or(x.Store, strings.Join(x.Nodes, ","))), OrDash(x.Root), OrDash(x.Credentials)})
		if asJSON {
			err = cmp.Or(err, PrintJSON(cmd.OutOrStdout(), x))
		}
	}
	if asJSON {
		return err
	}
	return PrintRows(cmd.OutOrStdout(), rows)
}

func contextSet() *cobra.Command {
	var given Context
	cmd := &cobra.Command{
		Use:               "set NAME",
		ValidArgsFunction: completeContexts,
		Short:             "Create or change a context",
		Long: `Create or change a context, and create the configuration file if there is none. Settings
without a flag stay as they are, and an empty value removes one. --nodes and --store replace
each other. The command does not connect to the cluster.`,
		Example: `  btrlog context set east --nodes east-1:4460,east-2:4460 --credentials ~/east/admin
  btrlog context set west --store s3://west-bucket --root btrlog`,
		Args: OneArg("the context's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			given.Name = args[0]
			return setContext(cmd, given)
		},
	}
	editsConfig(cmd)
	f := cmd.Flags()
	f.StringSliceVar(&given.Nodes, "nodes", nil, "comma-separated addresses of the cluster's nodes")
	f.StringVar(&given.Store, "store", "", "`URL` of the cluster's object store")
	f.StringVar(&given.Root, "root", "", "`prefix` of the cluster's keys in its store")
	f.StringVar(&given.Credentials, "credentials", "", "`directory` with ca.crt and either a certificate or a token")
	f.StringVar(&given.TokenFile, "token-file", "", "`file` with a token to use instead of what is in --credentials")
	f.StringVar(&given.CA, "ca", "", "the CA `directory`, for the commands cert and token")
	RefuseZero(f, "nodes", "store")
	AllowZero(f, "root", "credentials", "token-file", "ca")
	return cmd
}

func setContext(cmd *cobra.Command, given Context) error {
	if given.Store != "" && len(given.Nodes) > 0 {
		return Usagef("--store and --nodes are given; use only one of them")
	}
	c, err := configToEdit(cmd)
	if err != nil {
		return err
	}
	x := merged(cmd, c.written(given.Name), given)
	err = cmp.Or(checkContextName(x.Name), x.check())
	if err != nil {
		return Usagef("context %s: %w", x.Name, err)
	}
	return c.change(cmd, x.values(), "context "+x.Name+" is set")
}

// merged returns a context with the values of the flags that are given.
func merged(cmd *cobra.Command, x, given Context) Context {
	// A later command may run in another directory.
	for _, path := range []*string{&given.Credentials, &given.TokenFile, &given.CA} {
		if *path != "" {
			*path = Absolute(*path)
		}
	}
	for flag, text := range given.texts() {
		if cmd.Flags().Changed(flag) {
			*x.texts()[flag] = *text
		}
	}
	if given.Store != "" || len(given.Nodes) > 0 {
		x.Store = given.Store
		x.Nodes = given.Nodes
	}
	return x
}

// values returns all keys of a context, also the empty ones.
func (x *Context) values() map[string]string {
	values := map[string]string{contextKey(x.Name, "nodes"): strings.Join(x.Nodes, ",")}
	for setting, text := range x.texts() {
		values[contextKey(x.Name, setting)] = *text
	}
	return values
}

// change saves new values, and says so.
func (c *config) change(cmd *cobra.Command, values map[string]string, result string) error {
	err := c.save(values)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s in %s\n", result, Printable(c.path))
	return err
}

func contextUse() *cobra.Command {
	var none bool
	cmd := &cobra.Command{
		Use:               "use [NAME[,NAME...]]",
		ValidArgsFunction: completeContexts,
		Short:             "Select the contexts that commands use by default",
		Example: `  btrlog context use east
  btrlog context use east,west
  btrlog context use --none`,
		Args: AtMostOne("the contexts"),
		RunE: func(cmd *cobra.Command, args []string) error {
			names := input.List(strings.Join(args, ""))
			if none == (len(names) > 0) {
				return Usagef("give either the name of a context or --none")
			}
			return useContexts(cmd, names)
		},
	}
	editsConfig(cmd)
	cmd.Flags().BoolVar(&none, "none", false, "use no context by default")
	return cmd
}

func useContexts(cmd *cobra.Command, names []string) error {
	c, err := configToEdit(cmd)
	if err != nil {
		return err
	}
	if Repeated(names) != "" {
		return Usagef("context %s is listed twice", Repeated(names))
	}
	for _, name := range names {
		_, err := c.context(name, "NAME")
		if err != nil {
			return err
		}
	}
	for _, key := range []string{ContextName, "nodes", "store"} {
		// The next command would go to another cluster than the one that was just chosen.
		if value := os.Getenv(Variable(key)); value != "" && len(names) > 0 && !slices.Equal(input.List(value), names) {
			return Usagef("the default was not changed: %s is set, and would override it; unset that first",
				Variable(key))
		}
	}
	selection := strings.Join(names, ",")
	return c.change(cmd, map[string]string{ContextName: selection}, "the default is "+cmp.Or(selection, "no context"))
}

func contextDelete() *cobra.Command {
	cmd := &cobra.Command{
		Use:         "delete NAME",
		Annotations: Traits(Final),
		Short:       "Remove a context from the configuration file",
		Long:        "Remove a context from the configuration file. Its cluster and its credentials stay as they are.",
		Example:     "  btrlog context delete east",
		Args:        OneArg("the context's name"),
		RunE:        func(cmd *cobra.Command, args []string) error { return deleteContext(cmd, args[0]) },

		ValidArgsFunction: completeContexts,
	}
	editsConfig(cmd)
	return cmd
}

func deleteContext(cmd *cobra.Command, name string) error {
	c, err := configToEdit(cmd)
	if err != nil {
		return err
	}
	err = c.checkHasContext(name, "NAME")
	if err != nil {
		return err
	}
	// Dropping it from the default would send the next command to another cluster unasked.
	if slices.Contains(input.List(c.entries[ContextName].value), name) {
		return Usagef("context %s is in use by default; first choose another with 'btrlog context use'", name)
	}
	empty := Context{Name: name}
	return c.change(cmd, empty.values(), "context "+name+" is deleted")
}
