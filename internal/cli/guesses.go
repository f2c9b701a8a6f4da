package cli

import (
	"strings"

	"github.com/spf13/cobra"
)

// guessMark begins the names of the annotations of Guesses.
const guessMark = "btrlog_guess "

// Guesses tells a root command what to suggest for words that are no commands. Each path is
// relative to where the word was typed, and is suggested only if it exists there.
func Guesses(root *cobra.Command, pathsByWord map[string][]string) {
	if root.Annotations == nil {
		root.Annotations = map[string]string{}
	}
	for word, paths := range pathsByWord {
		root.Annotations[guessMark+word] = strings.Join(paths, ",")
	}
}

// ownWordsFor returns the commands below cmd that do what a word means in other tools.
func ownWordsFor(cmd *cobra.Command, typed string) (paths []string) {
	guesses, known := cmd.Root().Annotations[guessMark+typed]
	if !known {
		return nil
	}
	for path := range strings.SplitSeq(guesses, ",") {
		if _, rest, err := cmd.Find(strings.Fields(path)); err == nil && len(rest) == 0 {
			paths = append(paths, path)
		}
	}
	return paths
}

// Destroys reports whether nobody may be led to a command by a guess.
func Destroys(cmd *cobra.Command) bool {
	dryRun := cmd.Flags().Lookup("dry-run")
	return dryRun != nil && !IsAlias(dryRun) || Final.of(cmd)
}
