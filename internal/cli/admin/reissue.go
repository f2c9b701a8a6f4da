package admin

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/cli"
)

// LackingMirror returns the subjects that some node admits only until the cluster is finalized, and
// when each has last needed the right "mirror".
func (rep *Report) LackingMirror() map[string]time.Time {
	last := map[string]time.Time{}
	for _, n := range rep.Nodes {
		for subject, at := range n.LackingMirror {
			if at.After(last[subject]) {
				last[subject] = at
			}
		}
	}
	return last
}

// reissueLines has one line for each of those subjects.
func (rep *Report) reissueLines() (lines []string) {
	last := rep.LackingMirror()
	for _, subject := range slices.Sorted(maps.Keys(last)) {
		lines = append(lines, fmt.Sprintf("client %q lacks the right mirror, which it has last needed at %s; if it is "+
			"a mirror or an exporter, reissue its credential with that right before 'btrlog cluster finalize'",
			subject, cli.Stamp(last[subject])))
	}
	return lines
}
