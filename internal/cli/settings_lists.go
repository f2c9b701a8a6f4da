package cli

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"unicode"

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
