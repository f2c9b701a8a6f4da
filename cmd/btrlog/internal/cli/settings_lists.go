package cli

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
)

// Only commas separate the items of a list. A semicolon could separate two items or begin a
// comment, and a space could separate two or belong to one. A wrong guess loses items, so both are
// refused.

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

// refuseCutVariable applies refuseCutList to a setting's variable.
func refuseCutVariable(f *pflag.Flag) error {
	name := Variable(KeyOf(f))
	_, comment := input.CutComment(os.Getenv(name))
	return refuseCutList(f, name, comment)
}

// refuseCutList refuses a list whose comment may be more items.
func refuseCutList(f *pflag.Flag, place, comment string) error {
	switch f.Value.Type() {
	case "stringSlice":
		return refuseCutItems(place, comment, "commas")
	case "stringArray":
		return refuseCutItems(place, comment, "colons")
	}
	return nil
}

func refuseCutItems(place, comment, separators string) error {
	rest, isCut := strings.CutPrefix(comment, ";")
	if rest = input.Trim(rest); !isCut || rest == "" {
		return nil
	}
	return Usagef("%s: %q after the semicolon could be an item or a comment; separate items with %s, and begin a "+
		"comment with '#'", place, rest, separators)
}

// checkOneItem refuses an item of a list that may be several.
func checkOneItem(item string) error {
	if strings.ContainsFunc(item, func(r rune) bool { return r == ';' || unicode.IsSpace(r) }) {
		return fmt.Errorf("%q could be one item or several; separate items with commas", item)
	}
	return nil
}
