package cli

import (
	"slices"

	"github.com/spf13/cobra"
)

// Some commands create what an argument names, and yet sound like a group of commands: 'mount',
// 'proof key', 'cluster name'. Whoever guesses a subcommand there must not get a log, a file or a
// name instead. What exists under such a name stays usable, because a release may have created it.

// subcommandWords are the guesses that fit any command.
var subcommandWords = []string{
	"help", "list", "ls", "show", "info", "status", "get",
	"create", "new", "add", "set", "delete", "remove", "rm",
}

// LooksLikeSubcommand reports whether argument i is a usual name of a subcommand, or one of the
// further words. An argument after "--" never is.
func LooksLikeSubcommand(cmd *cobra.Command, i int, further ...string) bool {
	if dash := cmd.ArgsLenAtDash(); dash >= 0 && i >= dash {
		return false
	}
	word := cmd.Flags().Arg(i)
	return slices.Contains(subcommandWords, word) || slices.Contains(further, word)
}

// NoSuchSubcommand returns the error for such a word. The noun says what it would have named.
func NoSuchSubcommand(cmd *cobra.Command, word, noun string) error {
	return Usagef("'%s' has no subcommand %q, and nothing was changed; if that is the %s's name, "+
		"write it after the flags and --", cmd.CommandPath(), word, noun)
}
