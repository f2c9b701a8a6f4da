package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// foreignWords maps the commands of other tools to ours, relative to where the word was typed.
var foreignWords = map[string][]string{
	"tail":     {"follow", "log follow"},
	"watch":    {"follow", "top"},
	"consume":  {"follow", "log follow"},
	"read":     {"cat", "log cat"},
	"cat":      {"log cat"},
	"write":    {"append", "log append"},
	"produce":  {"append", "log append"},
	"status":   {"info", "cluster status"},
	"info":     {"status", "show"},
	"show":     {"info", "status"},
	"describe": {"info", "status"},
}

// ownWordsFor returns the commands below cmd that do what a word means in other tools.
func ownWordsFor(cmd *cobra.Command, typed string) (paths []string) {
	for _, path := range foreignWords[typed] {
		if _, rest, err := cmd.Find(strings.Fields(path)); err == nil && len(rest) == 0 {
			paths = append(paths, path)
		}
	}
	return paths
}

// finalCommands have no --dry-run, but end a writer or do what cannot be undone.
var finalCommands = []string{
	"archive gc", "cert revoke", "cluster finalize", "cluster restore", "cluster retire", "context delete",
	"group leave", "log fence", "pg promote", "token revoke",
}

// Destroys reports whether nobody may be led to a command by a guess.
func Destroys(cmd *cobra.Command) bool {
	dryRun := cmd.Flags().Lookup("dry-run")
	path := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
	return dryRun != nil && !IsAlias(dryRun) || slices.Contains(finalCommands, path)
}
