package compat

import (
	"regexp"
	"strings"
	"testing"
)

// docs/METRICS.md is generated from the code, and a test keeps it current. It also has the metrics
// of clients, and those that appear only after a fault. TestRunning compares a real scrape.
func TestMetrics(t *testing.T) {
	t.Parallel()
	was := documentedMetrics(readFile(t, last.src, "docs/METRICS.md"))
	atLeast(t, 100, len(was), "metrics and labels")
	judge(t, "metrics", was.lostIn(documentedMetrics(readFile(t, head.src, "docs/METRICS.md"))))
}

var (
	metricRow   = regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (\\w+) \\|[^|]*\\|([^|]*)\\|")
	metricType  = regexp.MustCompile(`(?m)^# TYPE (\w+) (\w+)`)
	sample      = regexp.MustCompile(`(?m)^(\w+)\{(.*)\} \S+$`)
	sampleLabel = regexp.MustCompile(`(\w+)="(.*?)"`)
	// variableLabel matches the labels whose values differ from run to run, or from release to
	// release.
	variableLabel = regexp.MustCompile(`^(dir|incarnation|cluster|version|go|revision|log|id|engine)$`)
	// sparseSample matches the series that exist only once they have counted something, which
	// depends on timing: a refusal, or a store request that was cancelled or lost a race. The tests
	// of package storecount pin the names of those outcomes.
	sparseSample = regexp.MustCompile(`(?m)^(btrlog_node_refusals_total\{.*\}|btrlog_object_store_requests_total` +
		`\{.*outcome="(unavailable|unknown|conflict|precondition|other)".*\}) [1-9].*$`)
)

func documentedMetrics(page string) facts {
	found := facts{}
	for _, m := range metricRow.FindAllStringSubmatch(page, -1) {
		found[m[1]] = m[2]
		for label := range strings.FieldsSeq(strings.ReplaceAll(m[3], ",", " ")) {
			found[m[1]+"{"+label+"}"] = ""
		}
	}
	return found
}

// scrapedMetrics returns the types, labels and label values in a scrape.
func scrapedMetrics(text string) facts {
	found := facts{}
	for _, m := range metricType.FindAllStringSubmatch(text, -1) {
		found[m[1]] = m[2]
	}
	for _, m := range sample.FindAllStringSubmatch(text, -1) {
		for _, label := range sampleLabel.FindAllStringSubmatch(m[2], -1) {
			if variableLabel.MatchString(label[1]) {
				found[m[1]+"{"+label[1]+"}"] = ""
			} else {
				found[m[1]+"{"+label[0]+"}"] = ""
			}
		}
	}
	return found
}

func lostMetrics(was, is string) []string {
	return scrapedMetrics(sparseSample.ReplaceAllString(was, "")).lostIn(scrapedMetrics(is))
}
