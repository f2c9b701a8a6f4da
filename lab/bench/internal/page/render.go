package page

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

// generated matches a piece of the page that is replaced, and captures its name.
var generated = regexp.MustCompile(`(?s)<!-- ([\w-]+): begin -->.*?<!-- [\w-]+: end -->`)

// render replaces every generated piece of the page. A piece without a new text is an error,
// because its old figures would pass for new ones.
func render(page, conditions string, outcomes []outcome) (string, error) {
	headlines, err := headlineTable(outcomes)
	if err != nil {
		return "", err
	}
	pieces := map[string]string{
		"conditions": conditions,
		"adapters":   headlines.Markdown(),
		"misses":     missTable(outcomes).Markdown(),
	}
	for _, o := range outcomes {
		maps.Copy(pieces, o.Tables)
	}

	var stale []string
	page = generated.ReplaceAllStringFunc(page, func(old string) string {
		name := generated.FindStringSubmatch(old)[1]
		text, ok := pieces[name]
		if !ok {
			stale = append(stale, name)
		}
		delete(pieces, name)
		return fmt.Sprintf("<!-- %s: begin -->\n\n%s\n\n<!-- %[1]s: end -->", name, strings.TrimSpace(text))
	})
	if len(stale) > 0 {
		return "", fmt.Errorf("no benchmark has a table for the markers %q of %s", stale, pageName)
	}
	if len(pieces) > 0 {
		return "", fmt.Errorf("%s has no markers for the tables %q", pageName, slices.Sorted(maps.Keys(pieces)))
	}
	return page, nil
}

func headlineTable(outcomes []outcome) (*stats.Table, error) {
	t := stats.NewTable("adapter\twhat\tresult\ttarget\t`WHAT=`")
	for _, o := range outcomes {
		if o.headline == nil {
			continue
		}
		i := slices.IndexFunc(o.Rows, o.headline.shows)
		if i < 0 {
			return nil, fmt.Errorf("%s has no row that begins with %q", o.benchmark, o.headline.row)
		}
		row := o.Rows[i]
		t.Add("%s\t%s\t%s\t%s\t`%s`", o.headline.adapter, o.headline.what, row.Cell(), row.Must, o.benchmark)
	}
	return t, nil
}

func (h *headline) shows(row *stats.Row) bool { return strings.HasPrefix(row.What, h.row) }

// missTable lists each target that the run missed or could not judge, whether or not a table shows
// it. The figures stay in their sections.
func missTable(outcomes []outcome) *stats.Table {
	t := stats.NewTable("what\ttarget\tverdict\tsection\t`WHAT=`")
	for _, o := range outcomes {
		for _, row := range o.Rows.Failed() {
			what := row.What
			if o.headline != nil && o.headline.shows(row) {
				what = o.headline.what
			}
			t.Add("%s\t%s\t%s\t%s\t`%s`", what, row.Must, row.Verdict, link(o.section), o.benchmark)
		}
	}
	return t
}

func link(heading string) string {
	anchor := strings.NewReplacer(" ", "-", "'", "").Replace(strings.ToLower(heading))
	return fmt.Sprintf("[%s](#%s)", heading, anchor)
}
