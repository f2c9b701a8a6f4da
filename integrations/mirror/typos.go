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

// mostLeftOut limits the logs that a scan reads for each word of Config.Mentioned.
const mostLeftOut = 10

// typos is what a scan has found; see the fields of meta.MirrorReport. Its slices never change.
type typos struct{ unmatched, leftOut []string }

// lookForTypos needs the table of a complete scan. It warns once of each finding.
func (l *leader) lookForTypos(ctx context.Context) {
	before := l.typos.Load()
	names := l.table.names()

	var found typos
	for _, pattern := range l.cfg.Logs {
		if !slices.ContainsFunc(names, choice{pattern}.has) {
			found.unmatched = append(found.unmatched, pattern)
		}
	}
	var err error
	if found.leftOut, err = l.mentionedLogs(ctx); err != nil {
		found.leftOut = before.leftOut // the credentials may end at the chosen logs
	}

	for _, pattern := range found.unmatched {
		if !slices.Contains(before.unmatched, pattern) {
			l.log.Warn("no log has this name yet; check its spelling", "name", pattern, "cluster", l.link.from.home)
		}
	}
	for _, name := range found.leftOut {
		if !slices.Contains(before.leftOut, name) {
			l.log.Warn("this log is not copied, because only a comment names it", "name", name)
		}
	}

	l.typos.Store(&found)
}

// mentionedLogs returns logs of the source that Config.Mentioned chooses, and Config.Logs does not.
func (l *leader) mentionedLogs(ctx context.Context) (names []string, _ error) {
	for _, word := range l.cfg.Mentioned {
		if !canMatch(word) || strings.Trim(word, "*?") == "" {
			continue
		}
		wanted := 0
		logs, err := l.link.from.logs(ctx, choice{word}.prefix(), func(listed meta.Listed) bool {
			if !(choice{word}).has(listed.Name) || choice(l.cfg.Logs).has(listed.Name) {
				return false
			}
			wanted++
			return wanted <= mostLeftOut
		})
		if err != nil {
			return nil, err
		}
		for _, log := range withoutMirrors(logs) {
			names = append(names, log.Record.Name)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names))), nil
}

// wildcard matches the parts of a pattern that stand for other characters.
var wildcard = regexp.MustCompile(`[*?]|\[[^\]]*\]`)

// canMatch reports whether any log could have a name that the pattern chooses.
func canMatch(pattern string) bool {
	example := strings.ReplaceAll(wildcard.ReplaceAllString(pattern, "a"), `\`, "")
	_, err := path.Match(pattern, "")
	return err == nil && meta.CheckName(example) == nil
}

// addTypos fills in what is wrong with a mirror's list. A log that is left out may have its copy
// from another mirror.
func (m *MirrorStatus) addTypos(ctx context.Context, r *meta.MirrorReport, copies *side) error {
	for _, pattern := range r.Logs {
		switch {
		case !canMatch(pattern):
			m.Problems = append(m.Problems, fmt.Sprintf("%q cannot be the name of a log; "+
				"separate the items of mirror.logs with commas, and restart the mirror", pattern))
		case slices.Contains(r.Unmatched, pattern):
			m.Unmatched = append(m.Unmatched, pattern)
		}
	}

	for _, name := range r.LeftOut {
		log, err := copies.load(ctx, name)
		if err != nil {
			return err
		}
		if log.Record.Role == (meta.Role{}) {
			m.Problems = append(m.Problems, fmt.Sprintf("log %s has no copy, because only the comment after "+
				"mirror.logs names it; add it with a comma or move the comment, and restart the mirror", name))
		}
	}
	return nil
}
