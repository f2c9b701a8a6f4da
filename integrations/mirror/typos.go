package mirror

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/meta"
)

// A mirror that copies fewer logs than its user meant has no lag and no broken copy. So it looks
// for signs of that in its list. None is an error, because it must go on copying the others.

// lookForTypos needs the table of a complete scan. It warns once of each finding.
func (l *leader) lookForTypos(ctx context.Context) {
	names := l.table.names()
	atSource := l.table.namesAtSource()
	unmatched := slices.DeleteFunc(slices.Clone(l.cfg.Logs), func(pattern string) bool {
		return slices.ContainsFunc(atSource, choice{pattern}.has) || l.matchesAtTarget(ctx, pattern, names)
	})
	before := l.unmatched.Swap(&unmatched)
	for _, pattern := range unmatched {
		if !slices.Contains(*before, pattern) {
			l.log.Warn("no log has this name; check its spelling", "name", pattern, "cluster", l.link.from.home)
		}
	}
}

// matchesAtTarget reports whether a pattern chooses a log whose home is not the source. It reads
// the records, because the given names include those of deleted logs.
func (l *leader) matchesAtTarget(ctx context.Context, pattern string, names []string) bool {
	isChosen := choice{pattern}.has
	return slices.ContainsFunc(names, func(name string) bool {
		if !isChosen(name) {
			return false
		}
		log, err := l.link.to.load(ctx, name)
		return err != nil || log.Record.ID != 0 && !log.Record.Role.Orphan
	})
}

// wildcard matches the parts of a pattern that stand for other characters.
var wildcard = regexp.MustCompile(`[*?]|\[[^\]]*\]`)

// canMatch reports whether any log could have a name that the pattern chooses.
func canMatch(pattern string) bool {
	example := strings.ReplaceAll(wildcard.ReplaceAllString(pattern, "a"), `\`, "")
	_, err := path.Match(pattern, "")
	return err == nil && meta.CheckName(example) == nil
}

// addTypos fills in what is wrong with a mirror's list.
func (m *MirrorStatus) addTypos(r *meta.MirrorReport) {
	for _, pattern := range r.Given() {
		switch {
		case !canMatch(pattern):
			m.Problems = append(m.Problems, fmt.Sprintf("%q cannot be the name of a log; "+
				"separate the items of mirror.logs with commas, and restart the mirror", pattern))
		case slices.Contains(r.Unmatched, pattern):
			m.Unmatched = append(m.Unmatched, pattern)
			m.Problems = append(m.Problems, fmt.Sprintf("no log matches %q; create that log, or correct "+
				"mirror.logs and restart the mirror", pattern))
		}
	}
}
