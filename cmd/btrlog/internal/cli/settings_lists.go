package cli

import (
	"os"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
)

// Only commas separate the items of a list. A semicolon begins a comment, and a space stays within
// its item. Either may be a mistake that loses items, but releases have accepted both. So a command
// warns of them, and never refuses.

// commentAfter returns the comment that follows a value in the configuration file.
func commentAfter(value string) string {
	if quoted, err := strconv.QuotedPrefix(value); err == nil && value[0] == '"' {
		return input.Trim(value[len(quoted):])
	}
	_, comment := input.CutComment(value)
	return comment
}

// commentOn returns the comment beside the value that Lookup returns.
func (c *config) commentOn(key string) string {
	if value, comment := input.CutComment(os.Getenv(Variable(key))); value != "" {
		return comment
	}
	return c.entries[key].comment
}

// WordsInComment returns the words of the comment beside a flag's value, if a setting gave it.
func WordsInComment(cmd *cobra.Command, flag string) ([]string, error) {
	if rank := SourceOf(cmd, flag).Rank; rank != fromFile && rank != fromEnv {
		return nil, nil
	}
	c, err := configOf(cmd)
	if err != nil {
		return nil, err
	}
	separates := func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`,;:#/()"'`, r) }
	words := strings.FieldsFunc(c.commentOn(KeyOf(cmd.Flag(flag))), separates)
	for i := range words {
		words[i] = strings.TrimRight(words[i], ".!")
	}
	return words, nil
}

// warnOfLostItems does nothing unless the flag takes a list, and a setting has a value for it.
func (c *config) warnOfLostItems(cmd *cobra.Command, f *pflag.Flag) {
	if f.Value.Type() != "stringSlice" && f.Value.Type() != "stringArray" {
		return
	}
	value, from := c.Lookup(KeyOf(f))
	if f.Value.Type() == "stringSlice" {
		warnOfJoinedItems(cmd, from.Place, value)
	}
	warnOfCutList(cmd, from.Place, c.commentOn(KeyOf(f)))
}

// warnOfLostNodes is like warnOfLostItems, for a context.
func (c *config) warnOfLostNodes(cmd *cobra.Command, name string) {
	e := c.entries[contextKey(name, "nodes")]
	warnOfJoinedItems(cmd, c.place(e), e.value)
	warnOfCutList(cmd, c.place(e), e.comment)
}

func warnOfJoinedItems(cmd *cobra.Command, place, list string) {
	for _, item := range input.List(list) {
		if strings.ContainsAny(item, "; \t") {
			warn(cmd, "%s: %q is one item of the list; separate items with commas", place, item)
		}
	}
}

func warnOfCutList(cmd *cobra.Command, place, comment string) {
	if rest, found := strings.CutPrefix(comment, ";"); found && input.Trim(rest) != "" {
		warn(cmd, "%s: the semicolon begins a comment, so the list lacks %q; if that is meant, put the comment "+
			"on a line of its own", place, input.Trim(rest))
	}
}
