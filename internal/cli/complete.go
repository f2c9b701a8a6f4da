package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagValues lists the values of the flags that have only a few.
var flagValues = map[string][]string{
	"auth":          {"required", "transitional"},
	"by":            {"bytes", "count", "eof", "id"},
	"accept-unsafe": {"one-machine", "tmpfs", "nobarrier", "nfs", "minio"},
	"compress":      {"none", "zstd"},
	"durability":    {"disk", "memory"},
	"engine":        {"auto", "plain", "threads", "uring"},
	"format":        {"parquet", "jsonl"},
	"page-cache":    {"off", "reads", "writes"},
	"sort":          {"risk", "lag", "rate"},
	"stop-signal":   {"TERM", "INT", "QUIT", "HUP"},
	"survive":       {"node", "zone", "zone+node", "zone+node-cheap"},
}

// completeValues lets a shell complete the values of flags, for a command and all below it.
func completeValues(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		var complete cobra.CompletionFunc
		kind, _ := pflag.UnquoteUsage(f)
		switch values := flagValues[f.Name]; {
		case values != nil:
			complete = cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)
		case f.Name == ContextName || kind == ContextName:
			complete = completeContexts
		default:
			return
		}
		_ = cmd.RegisterFlagCompletionFunc(f.Name, complete) // it fails only if the flag has one
	})

	for _, sub := range cmd.Commands() {
		completeValues(sub)
	}
}

// completeContexts completes the last name of a list.
func completeContexts(cmd *cobra.Command, _ []string, typed string) (lists []string, _ cobra.ShellCompDirective) {
	c, err := configOf(cmd)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	earlier := typed[:strings.LastIndex(typed, ",")+1]
	for _, name := range c.contextNames() {
		if !slices.Contains(strings.Split(earlier, ","), name) {
			lists = append(lists, earlier+name)
		}
	}
	return lists, cobra.ShellCompDirectiveNoFileComp
}
