package world

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// largestRecord leaves room in the nodes' files, which are small to save memory.
const largestRecord = 256 << 10

// The flags of the world's own steps.
var (
	numberFlags = []string{
		"count", "damaged", "disk", "disks", "kib-per-s", "kill", "luck", "max-logs", "mib", "miss", "nodes",
		"pack-bytes", "regions", "size", "times",
	}
	otherFlags = []string{
		"abort", "after", "aside", "clocks", "disk-lag", "encrypted", "from", "hold-back", "how", "killed", "latency",
		"network-lag", "no-restore", "once", "open", "secure", "stable", "to", "twice",
	}
)

// mistakes finds what is mistyped in a script, before a step that does nothing lets it pass.
func (s Script) mistakes() (all []string) {
	if len(s) == 0 || strings.Fields(s[0])[0] != "world" {
		return []string{"a script begins with the step 'world'"}
	}
	for i, step := range s {
		l := parseLine(step)
		_, known := findAction(l.all[0])
		found := flagMistakes(l)
		if i > 0 && !known {
			found = []string{"there is no such step; docs/TESTING.md lists them"}
		}
		for _, mistake := range found {
			all = append(all, fmt.Sprintf("%q: %s", step, mistake))
		}
	}
	return all
}

func flagMistakes(l line) (all []string) {
	if l.word(0) == anywhere {
		return nil
	}
	if slices.Contains(l.words, "btrlog") {
		if !l.has("store") && !strings.Contains(l.String(), "btrlog proof key") {
			return []string{"name the region, as in --store=world://east"}
		}
		return nil // the command checks its flags itself
	}

	for _, name := range slices.Sorted(maps.Keys(l.flags)) {
		switch {
		case slices.Contains(otherFlags, name):
		case !slices.Contains(numberFlags, name):
			all = append(all, fmt.Sprintf("no step has the flag --%s", name))
		case strings.Trim(l.flags[name], "0123456789") != "" || !l.has(name):
			all = append(all, fmt.Sprintf("--%s needs a plain number, as in --%[1]s=2", name))
		case name == "size" && l.number(name, 0) > largestRecord:
			all = append(all, fmt.Sprintf("the world's records have at most %d bytes", largestRecord))
		case name == "regions" && l.number(name, 0) > len(regionNames):
			all = append(all, fmt.Sprintf("there are at most %d regions", len(regionNames)))
		}
	}
	return all
}

// judgeTyping ends the run if a command line has a word that the command does not know.
func (w *world) judgeTyping(c *call) {
	said := c.stderr.String()
	if c.code == exitUsage && (strings.Contains(said, "unknown flag") || strings.Contains(said, "unknown command")) {
		w.fail(Mistake, "%v", c.err())
	}
}
