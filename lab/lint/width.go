package lint

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// Line widths of Go files, in columns.
const (
	MaxCodeWidth    = 120
	MaxCommentWidth = 100 // for a line that contains only a comment
	tabWidth        = 4
)

// Widths reports Go lines that are too wide.
func Widths(t *Tree) (problems []string) {
	for _, f := range t.Files {
		if f.AST == nil {
			continue
		}
		output := false // inside the expected output of an example, which cannot be wrapped
		for number, line := range f.lines {
			text, comment := strings.CutPrefix(strings.TrimSpace(line), "//")
			output = comment && f.Test() && (output || strings.HasPrefix(text, " Output:"))
			limit := MaxCodeWidth
			if comment {
				limit = MaxCommentWidth
			}
			width := utf8.RuneCountInString(line) + (tabWidth-1)*strings.Count(line, "\t")
			if directive := comment && strings.HasPrefix(text, "go:"); width > limit && !output && !directive {
				problems = append(problems, fmt.Sprintf("%s:%d: the line has %d columns, "+
					"the limit is %d; wrap it", f.Path, number, width, limit))
			}
		}
	}
	return problems
}
