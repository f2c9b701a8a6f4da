package lint

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	// tagSets alone may spell lists of the tags that leave out parts of the command.
	tagSets = "internal/testkit/build/tags.env"
	// releaseBuilder is exempt, because the tags of a release are fixed.
	releaseBuilder = ".ci/build-release"
)

var (
	optionalTag = regexp.MustCompile(`\bno[a-z0-9]+\b`)
	commaList   = regexp.MustCompile(`\w*(,\w+)+|\w+,["']`)
)

// BuildTags checks that tagSets has exactly the tags of the command's optional parts, and that no
// other code lists them.
func BuildTags(t *Tree) []string {
	declared := tagsIn(t, func(f *File, line string) bool {
		return isCommand(f) && strings.HasPrefix(line, "//go:build ")
	})
	inSets := tagsIn(t, func(f *File, line string) bool { return f.Path == tagSets && !strings.HasPrefix(line, "#") })

	var problems []string
	for _, tag := range slices.Sorted(maps.Keys(declared)) {
		if inSets[tag] == "" {
			problems = append(problems, fmt.Sprintf("%s: add the tag %s to a set in %s", declared[tag], tag, tagSets))
		}
	}
	for _, tag := range slices.Sorted(maps.Keys(inSets)) {
		if declared[tag] == "" {
			problems = append(problems, fmt.Sprintf("%s: no file of %s has the tag %s", inSets[tag], program, tag))
		}
	}

	isDeclared := func(word string) bool { return declared[word] != "" }
	for _, f := range t.Files {
		if f.Path == tagSets || f.Path == releaseBuilder || path.Ext(f.Path) == ".md" {
			continue
		}
		for number, line := range f.lines {
			if !strings.Contains(line, "no") { // most lines need no regular expression
				continue
			}
			lists := strings.Join(commaList.FindAllString(line, -1), " ")
			if slices.ContainsFunc(optionalTag.FindAllString(lists, -1), isDeclared) {
				problems = append(problems,
					fmt.Sprintf("%s:%d: use a set of %s instead of a list of build tags", f.Path, number, tagSets))
			}
		}
	}
	return problems
}

// tagsIn returns a position for each tag in the chosen lines.
func tagsIn(t *Tree, chosen func(f *File, line string) bool) map[string]string {
	positions := map[string]string{}
	for _, f := range t.Files {
		for number, line := range f.lines {
			if !chosen(f, line) {
				continue
			}
			for _, tag := range optionalTag.FindAllString(line, -1) {
				positions[tag] = fmt.Sprintf("%s:%d", f.Path, number)
			}
		}
	}
	return positions
}
