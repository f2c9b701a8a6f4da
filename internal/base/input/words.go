package input

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"unicode"
)

// blank includes the invisible characters that come along with text from a web page.
func blank(r rune) bool {
	return unicode.IsSpace(r) || r == '\u200b' || r == '\ufeff' || unicode.Is(unicode.Bidi_Control, r)
}

// Trim removes spaces, line ends and invisible marks around s.
func Trim(s string) string { return strings.TrimFunc(s, blank) }

// Word returns a member of an enumeration in its plain, lower-case form.
func Word(s string) string { return strings.ToLower(Trim(s)) }

// Bool reads true, yes, on or 1, their opposites, and their initials.
func Bool(s string) (bool, error) {
	switch Word(s) {
	case "true", "t", "yes", "y", "on", "1":
		return true, nil
	case "false", "f", "no", "n", "off", "0":
		return false, nil
	}
	return false, errors.New("true or false is needed")
}

var quotes = [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}, {"„", "“"}}

// Unquote trims s, and removes one pair of quotes around it. What they enclose stays as it is.
func Unquote(s string) string {
	s = Trim(s)
	if inner, rest, ok := cutQuoted(s); ok && rest == "" {
		return inner
	}
	return s
}

func cutQuoted(s string) (inner, rest string, ok bool) {
	for _, q := range quotes {
		if after, quoted := strings.CutPrefix(s, q[0]); quoted {
			return strings.Cut(after, q[1])
		}
	}
	return "", "", false
}

// Value returns the value of a setting without the spaces and quotes around it, and without a
// comment. A comment begins with a word that starts with '#' or ';', or with "; " or " // ".
func Value(s string) string {
	value, _ := CutComment(s)
	return value
}

// CutComment is like Value, and also returns the comment with its mark.
func CutComment(s string) (value, comment string) {
	s = Trim(s)
	if inner, rest, ok := cutQuoted(s); ok {
		if rest = Trim(rest); rest == "" || rest[0] == '#' || rest[0] == ';' || strings.HasPrefix(rest, "//") {
			return inner, rest
		}
	}
	afterBlank := true
	for i, r := range s {
		endsWord := func(n int) bool { return i+n == len(s) || blank([]rune(s[i+n : min(len(s), i+n+4)])[0]) }
		// Within a word these characters belong to the value, as in a URL.
		markBeginsWord := afterBlank && (r == '#' || r == ';')
		semicolonEndsWord := r == ';' && endsWord(1)
		slashesStandAlone := afterBlank && i > 0 && strings.HasPrefix(s[i:], "//") && endsWord(2)
		if markBeginsWord || semicolonEndsWord || slashesStandAlone {
			return Trim(s[:i]), s[i:]
		}
		afterBlank = blank(r)
	}
	return s, ""
}

// List splits s at commas and line ends. Brackets may enclose the list, quotes each item, and a
// comma may end it. Spaces around an item, and around its first '=', do not count. An empty item
// in the middle stays, because it may be a variable that the user forgot to set.
func List(s string) []string {
	if s = Trim(s); strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") {
		s = Trim(s[1 : len(s)-1])
	}
	if s == "" {
		return nil
	}
	s = strings.NewReplacer(",\n", ",", "\n", ",").Replace(lineEnds.Replace(s))
	items := strings.Split(strings.TrimSuffix(s, ","), ",")
	for i, item := range items {
		items[i] = Unquote(item)
		if name, value, ok := strings.Cut(items[i], "="); ok {
			items[i] = Trim(name) + "=" + Trim(value)
		}
	}
	return items
}

// Path replaces a leading ~ or $HOME, as a shell would. It refuses what would silently name a
// directory that nobody meant. Pass s through [Value] or [Unquote] first.
func Path(s string) (string, error) {
	first, _, _ := strings.Cut(s, "/")
	switch {
	case strings.ContainsFunc(s, Steers):
		return "", errors.New("the path contains a control character")
	case first == "~", first == "$HOME", first == "${HOME}":
		home, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("%s stands for the home directory, but %w; write the full path", first, err)
		}
		return home + s[len(first):], nil
	case strings.HasPrefix(s, "~"), strings.HasPrefix(s, "$"), strings.Contains(s, "${"):
		return "", errors.New("only ~ and $HOME are expanded; write the full path")
	}
	for _, q := range quotes {
		if strings.HasPrefix(s, q[0]) {
			return "", errors.New("the quotes do not enclose the whole path")
		}
	}
	return s, nil
}
