// Package cli holds what all groups of commands share: the root command, flags and settings, the
// connection to a cluster, output, progress, and the exit code of each error.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/hbollon/go-edlib"
	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/base/input"
)

const rootLong = `btrlog is a write-ahead log for cloud databases. This binary runs log nodes and
development clusters, and provides the tools to read and write logs. The pg commands
protect a PostgreSQL server, and mount serves a log as a directory for any database.
The pg, mount and doctor commands have exit codes in addition to those below.

Exit codes of all commands:
  0  success, or a long-running command was stopped by Ctrl-C or SIGTERM
  1  the command failed or was interrupted; one line on standard error explains why
  2  the command line or the configuration is invalid; nothing was done`

const rootExample = `  btrlog dev &    # three nodes in ./btrlog-dev; wait for the ready message
  btrlog log create orders
  printf 'one\ntwo\n' | btrlog log append orders
  btrlog log cat --lines orders`

// BareRoot returns the root command without its subcommands.
func BareRoot() *cobra.Command {
	root := &cobra.Command{
		Use:           "btrlog",
		Short:         "A quorum-replicated write-ahead log",
		Long:          rootLong,
		Example:       rootExample,
		SilenceErrors: true, // report prints them, on one line
		SilenceUsage:  true,
	}
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if cmd.HasSubCommands() && cmd.Flags().NArg() > 0 { // the flag belongs to a command that does not exist
			return unknownCommand(cmd, cmd.Flags().Arg(0))
		}
		return Usagef("%s", plainFlagError(err.Error()))
	})
	root.CompletionOptions.DisableDefaultCmd = true // CompletionCommand replaces it
	root.SetHelpCommand(helpCommand())
	root.Version = ReadVersions().Version
	root.SetVersionTemplate("btrlog {{.Version}}\n")
	// Define the flag here, so that cobra does not claim -v for it.
	root.Flags().Bool("version", false, "print the version; see 'btrlog version' for details")
	Group(root)
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if err := ApplySettings(cmd); err != nil {
			return err
		}
		if err := checkNoSecrets(cmd, args); err != nil {
			return err
		}
		return settleArguments(cmd, args)
	}
	return root
}

// Grouped adds subcommands under their own heading in the help.
func Grouped(cmd *cobra.Command, title string, subs ...*cobra.Command) {
	cmd.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, sub := range subs {
		sub.GroupID = title
	}
	cmd.AddCommand(subs...)
}

// Group makes a parent command fail if its subcommand is missing or unknown.
func Group(cmd *cobra.Command) {
	cmd.Args = cobra.ArbitraryArgs
	cmd.DisableFlagsInUseLine = true
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			cmd.SetOut(cmd.ErrOrStderr())
			_ = cmd.Help() // if standard error is closed, the failure cannot be reported
			return errHelpShown
		}
		return unknownCommand(cmd, args[0])
	}
}

func unknownCommand(cmd *cobra.Command, typed string) error {
	msg := fmt.Sprintf("unknown command %q", typed)
	if s := suggestions(cmd, typed); len(s) > 0 {
		msg += "; did you mean " + strings.Join(s, " or ") + "?"
	}
	return &usageError{errors.New(msg)}
}

// helpCommand makes 'btrlog help log append' equivalent to 'btrlog log append --help'.
func helpCommand() *cobra.Command {
	return &cobra.Command{
		Use:               "help [COMMAND ...]",
		Short:             "Show the help of a command",
		Example:           "  btrlog help log append",
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			about, rest, err := cmd.Root().Find(args)
			switch {
			case err != nil:
				return &usageError{err}
			case len(rest) > 0 && about.HasSubCommands():
				return unknownCommand(about, rest[0])
			case len(rest) > 0:
				return Usagef("%s has no command %q", about.CommandPath(), rest[0])
			}
			about.InitDefaultHelpFlag()
			return about.Help()
		},
	}
}

// rangeError matches pflag's error for a number that does not fit its flag.
var rangeError = regexp.MustCompile(`strconv\.Parse\w+: parsing "[-0-9]*": value out of range$`)

// plainFlagError rewrites that error without the name of a Go function.
func plainFlagError(msg string) string {
	return rangeError.ReplaceAllString(msg, "the number is too large")
}

// suggestions returns the subcommands that start with the typed text. If there are none, it returns
// those with the most similar names. It never returns one that destroys.
func suggestions(cmd *cobra.Command, typed string) []string {
	if own := ownWordsFor(cmd, typed); len(own) > 0 {
		return own
	}
	var begun, names []string
	for _, sub := range cmd.Commands() {
		if !sub.IsAvailableCommand() || Destroys(sub) {
			continue
		}
		names = append(names, sub.Name())
		if typed != "" && strings.HasPrefix(sub.Name(), typed) {
			begun = append(begun, sub.Name())
		}
	}
	if len(begun) > 0 {
		return begun
	}
	return nearest(typed, names)
}

// nearest returns the names with the smallest edit distance to the typed text, up to a distance of
// two.
func nearest(typed string, names []string) []string {
	var near []string
	best := 2
	for _, name := range names {
		d := editDistance(typed, name)
		if d < best {
			best, near = d, nil
		}
		if d == best {
			near = append(near, name)
		}
	}
	return near
}

// editDistance counts the insertions, deletions, substitutions and adjacent swaps that turn a into
// b.
func editDistance(a, b string) int { return edlib.OSADamerauLevenshteinDistance(a, b) }

// NoArgs rejects all positional arguments.
func NoArgs(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return Usagef("unexpected argument %q", args[0])
	}
	return nil
}

// AtMostOne accepts one positional argument or none. Errors call it what.
func AtMostOne(what string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) > 1 {
			return Usagef("unexpected argument %q after %s %q", args[1], what, args[0])
		}
		return nil
	}
}

// OneArg demands exactly one positional argument. Errors call it what.
func OneArg(what string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) == 0:
			return Usagef("%s is missing", what)
		case len(args) > 1:
			return Usagef("unexpected argument %q after %s %q", args[1], what, args[0])
		}
		return nil
	}
}

// CompletionCommand returns the command 'btrlog completion'.
func CompletionCommand() *cobra.Command {
	shells := []string{"bash", "zsh", "fish", "powershell"}
	return &cobra.Command{
		Use:   "completion bash|zsh|fish|powershell",
		Short: "Print a completion script for a shell",
		Long:  `Print a completion script for a shell. The examples show how to load or install it.`,
		Example: `  source <(btrlog completion bash)
  btrlog completion zsh > "${fpath[1]}/_btrlog"
  btrlog completion fish | source`,
		ValidArgs: shells,
		Args:      OneArg("the shell's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			root, out := cmd.Root(), cmd.OutOrStdout()
			switch input.Word(args[0]) {
			case "bash":
				return root.GenBashCompletionV2(out, true)
			case "zsh":
				return root.GenZshCompletion(out)
			case "fish":
				return root.GenFishCompletion(out, true)
			case "powershell":
				return root.GenPowerShellCompletionWithDesc(out)
			}
			return Usagef("unknown shell %q; use one of %s", args[0], strings.Join(shells, ", "))
		},
	}
}

// Execute runs one command line, reports its error, and returns the exit code and that error.
func Execute(
	ctx context.Context, root *cobra.Command, args []string, stdin io.Reader, stdout, stderr io.Writer,
) (code int, _ error) {
	root.SetArgs(args)
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		completeValues(root) // cobra keeps these functions for ever, so no other command pays for them
	}
	cmd, err := root.ExecuteContextC(ctx)
	defer flushSpools(root.OutOrStdout(), root.ErrOrStderr())
	return Report(root.ErrOrStderr(), cmd, err), err
}
