package lint

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

const tagPattern = `([A-Z]{1,2}[1-9][0-9]?)\b`

var (
	anyTag  = regexp.MustCompile(`\b` + tagPattern)
	boldTag = regexp.MustCompile(`(?:^|\s)\*\*` + tagPattern + `[ .:*]`)
	caseTag = regexp.MustCompile(`^\| ` + tagPattern + ` \|`)
	// listedTag matches an indented line or list item of a Go comment that reads like a definition.
	listedTag = regexp.MustCompile(`^//(?:\t| +- )` + tagPattern + ` +[A-Z][a-z]*\b`)
)

// notTags are words that only look like tags.
var notTags = []string{"P50", "P90", "P95", "P99", "MD5", "EC2"}

// Tags checks that each invariant tag is defined exactly once, in docs/, and that every cited tag
// is defined.
//
// A tag is defined where it appears at the start of bold text, or in the first cell of a row in
// docs/INVARIANTS.md. A word that looks like a tag counts as a citation in two cases: it has the
// same letter prefix as a defined tag, or it stands alone in parentheses.
func Tags(t *Tree) []string {
	defined, problems := tagDefinitions(t)
	letters := func(tag string) string { return strings.TrimRight(tag, "0123456789") }
	families := make(map[string]bool)
	for tag := range defined {
		families[letters(tag)] = true
	}
	for _, f := range t.Files {
		for number, line := range t.prose(f) {
			for _, tag := range anyTag.FindAllString(line, -1) {
				cited := families[letters(tag)] || strings.Contains(line, " ("+tag+")")
				if cited && defined[tag] == "" && !slices.Contains(notTags, tag) {
					problems = append(problems,
						fmt.Sprintf("%s:%d: tag %s is not defined; see docs/INVARIANTS.md", f.Path, number, tag))
				}
			}
		}
	}
	return problems
}

// tagDefinitions returns the position of each tag's definition.
func tagDefinitions(t *Tree) (defined map[string]string, problems []string) {
	defined = make(map[string]string)
	for _, f := range t.Files {
		pattern := boldTag
		if f.AST != nil {
			pattern = listedTag
		}
		for number, line := range t.prose(f) {
			matches := pattern.FindAllStringSubmatch(line, -1)
			if f.Path == "docs/INVARIANTS.md" {
				matches = append(matches, caseTag.FindAllStringSubmatch(line, -1)...)
			}
			for _, m := range matches {
				tag, at := m[1], fmt.Sprintf("%s:%d", f.Path, number)
				switch {
				case slices.Contains(notTags, tag):
				case tag == "S3" && f.Path != "docs/PROTOCOL.md": // the object store
				case !below(f.Path, "docs"):
					problems = append(problems,
						fmt.Sprintf("%s: tag %s is defined outside docs/; cite it in parentheses instead", at, tag))
				case defined[tag] != "":
					problems = append(problems,
						fmt.Sprintf("%s: tag %s is already defined at %s", at, tag, defined[tag]))
				default:
					defined[tag] = at
				}
			}
		}
	}
	return defined, problems
}
