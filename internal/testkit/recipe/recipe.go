// Package recipe takes commands from the documentation, so that tests run what users will type.
//
// A recipe is a code block or a code span. TestEveryRecipeIsRun fails if one that restores,
// promotes or deletes is named in no call of [Take] or [Find]. Such a call must spell out its page
// and its phrase as string literals.
package recipe

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// snippet is a code block without its prompts, or a code span.
type snippet struct {
	text  string
	block bool
}

var (
	codePattern   = regexp.MustCompile("(?ms)^( *)```(\\w*)\n(.*?)^ *```|`([^`]+)`")
	promptPattern = regexp.MustCompile(`(?m)^[$#] `)
)

func snippets(page string) (all []snippet) {
	for _, m := range codePattern.FindAllStringSubmatchIndex(page, -1) {
		group := func(i int) string { return page[m[2*i]:m[2*i+1]] }
		if m[8] >= 0 {
			all = append(all, snippet{strings.Join(strings.Fields(group(4)), " "), false})
			continue
		}
		text := strings.TrimSpace(strings.ReplaceAll("\n"+group(3), "\n"+group(1), "\n"))
		if group(2) == "" { // a transcript
			text = promptPattern.ReplaceAllString(text, "")
		}
		all = append(all, snippet{text, true})
	}
	return all
}

// root returns the top of the checkout that contains the working directory.
func root() (string, error) {
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "docs", "runbooks")); err == nil {
			return dir, nil
		}
	}
	return "", fmt.Errorf("the recipes are in the documentation, so run this in a checkout: %w", os.ErrNotExist)
}

// Find returns the only recipe on a page that contains a phrase. The page's path starts at the top
// of the checkout. The edits are pairs of an example's value and its replacement, and each value
// must occur.
func Find(page, phrase string, edits ...string) (string, error) {
	top, err := root()
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(top, page))
	if err != nil {
		return "", err
	}
	var found []string
	for _, s := range snippets(string(text)) {
		if strings.Contains(s.text, phrase) && !slices.Contains(found, s.text) {
			found = append(found, s.text)
		}
	}
	if len(found) != 1 {
		return "", fmt.Errorf("%s has %d recipes with %q, want one", page, len(found), phrase)
	}
	for i := 0; i < len(edits); i += 2 {
		if !strings.Contains(found[0], edits[i]) {
			return "", fmt.Errorf("%s: %q is not in the recipe:\n%s", page, edits[i], found[0])
		}
	}
	return strings.NewReplacer(edits...).Replace(found[0]), nil
}

// T is the part of testing.TB that this package uses.
type T interface {
	Helper()
	Fatalf(format string, args ...any)
}

// Take is like Find, but ends the test on an error.
func Take(t T, page, phrase string, edits ...string) string {
	t.Helper()
	text, err := Find(page, phrase, edits...)
	if err != nil {
		t.Fatalf("%v", err)
	}
	return text
}

// Step returns the first paragraph of a recipe whose heading, a comment, contains a word.
func Step(recipe, word string) (string, error) {
	for paragraph := range strings.SplitSeq(recipe, "\n\n") {
		if heading, _, _ := strings.Cut(paragraph, "\n"); heading[0] == '#' && strings.Contains(heading, word) {
			return paragraph, nil
		}
	}
	return "", fmt.Errorf("the step %q is not in the recipe:\n%s", word, recipe)
}

// Copied ends the test unless a Go file has the statements of a recipe, in the same order.
func Copied(t T, recipe, file string) {
	t.Helper()
	source, err := os.ReadFile(file)
	if err != nil {
		t.Fatalf("%v", err)
	}
	rest := string(source)
	for line := range strings.Lines(recipe) {
		statement, _, _ := strings.Cut(line, "//")
		var ok bool
		if _, rest, ok = strings.Cut(rest, strings.TrimSpace(statement)); !ok {
			t.Fatalf("%s does not run this line of the recipe: %s", file, line)
		}
	}
}
