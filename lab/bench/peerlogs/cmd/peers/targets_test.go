package main

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

// Each row takes the peer that is hardest to beat, and a peer without a valid result voids it.
func TestTargetsTakeTheBestPeer(t *testing.T) {
	peer := func(name string, flood, p50 float64) *result {
		return &result{Name: name, Class: &class{Proven: true},
			Flood: &stats.Ratio{Ratio: flood}, P50: &stats.Ratio{Ratio: p50}}
	}
	kafka, aeron := peer("kafka", 2, 0.2), peer("aeron", 1.2, 0.6)
	aeron.Peer = aeronPeer
	kafka.Peer = kafkaPeer
	kafka.Delivery = map[int]*stats.Ratio{1: {Ratio: 0.4}, 10: {Ratio: 0.6}}
	r := report{Results: []*result{
		{Name: product, Class: &class{Proven: true}}, peer("file", 0.1, 3), peer("etcd", 4, 0.3), kafka, aeron,
	}}
	check := func(want ...string) {
		t.Helper()
		for i, row := range r.targets(&options{logs: 8, floods: 1, deliveries: 1}) {
			name, verdict, _ := strings.Cut(want[i], ": ")
			if !strings.Contains(row.What, "("+name) || row.Verdict != verdict {
				t.Errorf("%s: %s, must be %s", row.What, row.Verdict, want[i])
			}
		}
	}
	check("aeron: missed", "etcd: reached", "aeron: aim reached", "kafka: reached", "kafka: missed")
	aeron.Error = "records were lost"
	check("aeron: void", "etcd: reached", "aeron: void", "kafka: reached", "kafka: missed")
	aeron.Error = ""
	kafka.Class.Proven = false
	check("kafka: void", "kafka: void", "aeron: aim reached", "kafka: void", "kafka: void")
}
