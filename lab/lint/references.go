package lint

import (
	"fmt"
	"path"
	"regexp"
	"strings"
)

var (
	// fileName also matches URLs and wildcard patterns, so that they can be skipped as a whole.
	fileName = regexp.MustCompile(`(?:\w+://)?[\w./*-]*\w\.(?:go|md)\b(?:\.\w+)?`)
	// planningNote matches the names of early notes that were never part of the repository.
	planningNote = regexp.MustCompile(`\b(DESIGN|TRACES|MEASURE|HOUSE|ATTACKS|ENGINES|OPERATE|REAL_PARTS)\b`)
)

// foreignNames look like file names but belong to other projects.
var foreignNames = map[string]bool{"nats.go": true}

// References reports comments and documents that name a missing Markdown or Go file. A file name
// must either be a path relative to the referring file, or match the end of some path in the tree.
func References(t *Tree) []string {
	known := make(map[string]bool)
	for _, p := range t.paths {
		for more := true; more; _, p, more = strings.Cut(p, "/") {
			known[p] = true
		}
	}
	var problems []string
	for _, f := range t.Files {
		for number, line := range t.prose(f) {
			missing := planningNote.FindAllString(line, -1)
			for _, name := range fileName.FindAllString(line, -1) {
				switch ext := path.Ext(name); {
				case ext != ".go" && ext != ".md", foreignNames[path.Base(name)]:
				case strings.ContainsAny(name, ":*"), name[0] == '_': // a URL, a pattern or a suffix
				case !known[name] && !known[path.Join(f.Dir(), name)]:
					missing = append(missing, name)
				}
			}
			for _, name := range missing {
				problems = append(problems, fmt.Sprintf("%s:%d: %s is not in the repository; "+
					"correct or remove the reference", f.Path, number, name))
			}
		}
	}
	return problems
}
