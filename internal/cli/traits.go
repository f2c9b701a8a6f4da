package cli

import "github.com/spf13/cobra"

// Trait is something that a command declares about itself, so that this package need not know the
// command's name.
type Trait string

const (
	// Final marks a command that ends a writer or does what cannot be undone. A command with
	// --dry-run counts as final without it. No guess leads to such a command.
	Final Trait = "btrlog_final"
	// SuggestsList makes a command point to the list of logs if its log does not exist.
	SuggestsList Trait = "btrlog_suggests_list"
	// SuggestsCreate is like SuggestsList, and also says how to create the log. It suits commands
	// that read or write a log.
	SuggestsCreate Trait = "btrlog_suggests_create"
	// SecondStore marks a command that may write to another object store than the cluster's. A
	// command with --to-store counts as such without it.
	SecondStore Trait = "btrlog_second_store"
	// WarnsOfKeys makes a command warn if it cannot read the store's keys beside the settings.
	WarnsOfKeys Trait = "btrlog_warns_of_keys"
)

// Traits returns the Annotations of a command with the given traits.
func Traits(traits ...Trait) map[string]string {
	annotations := map[string]string{}
	for _, t := range traits {
		annotations[string(t)] = "yes"
	}
	return annotations
}

func (t Trait) of(cmd *cobra.Command) bool { return cmd.Annotations[string(t)] != "" }
