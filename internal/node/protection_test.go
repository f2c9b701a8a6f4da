package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node knows from its own records and from heartbeats how well its logs are protected. Its
// metrics say so while no scrape has asked for the cluster's assessment.
func TestProtection(t *testing.T) {
	t.Parallel()
	store := newStore()
	var nodes []*Node
	var peers []protocol.Incarnation
	for _, id := range []string{"a", "b", "c"} {
		cfg := testConfig(t, id, store)
		cfg.Zone, cfg.PeerInterval, cfg.PeerTimeout = "zone-"+id, 20*time.Millisecond, 500*time.Millisecond
		nodes = append(nodes, startNode(t, cfg))
		peers = append(peers, nodes[len(nodes)-1].dir.Inc)
	}
	a, c := nodes[0], dial(t, nodes[0])
	const logs = 40
	for id := range protocol.LogID(logs) {
		w := newWriter(id + 1)
		w.set.Peers = peers
		c.begin(w)
		if id > 0 {
			continue
		}
		// The node misses the first record of three. No snapshot can archive past that hole.
		w.append(1, 96)
		c.ack(to(c.inc, w.append(2, 96)), protocol.StatusOK)
		w.cLSN = 3
		c.ack(w.watermark(c.inc, 0), protocol.StatusOK)
	}
	var p report.Protection
	expect := func(below, withoutQuorum, bytes int, sentence string) {
		t.Helper()
		want := fmt.Sprintf("%[1]d %[2]d %[1]d %[3]d", below, withoutQuorum, bytes)
		eventually(t, "the metrics are "+want+" and the sentence is: "+sentence, func() bool {
			var got []string
			for _, name := range []string{
				"logs_below_profile", "logs_without_quorum", "logs_blocked_by_zone_loss", "bytes_at_risk",
			} {
				got = append(got, fmt.Sprint(metric(a, "btrlog_node_"+name)))
			}
			code, text := httpGet(t, a, ProtectionPath)
			if p = (report.Protection{}); code != http.StatusOK || json.Unmarshal([]byte(text), &p) != nil {
				t.Fatalf("%d: %s", code, text)
			}
			return strings.Join(got, " ") == want && p.Sentence == sentence
		})
		if len(p.Ensembles) != 1 || p.Ensembles[0].Logs != logs || (p.Ensembles[0].BelowForMS > 0) != (below > 0) {
			t.Fatalf("%+v", p)
		}
	}
	expect(0, 0, 0, "All 40 logs can lose 1 node or 1 zone without losing data, "+
		"and 1 node or 1 zone without stopping appends.")
	stopNode(t, nodes[2])
	expect(logs, 0, 100, "40 of 40 logs are below their profile. "+
		"If one more node fails, data may be lost and appends may stop.")
	age := p.Ensembles[0].BelowForMS
	stopNode(t, nodes[1])
	expect(logs, logs, 300,
		"40 of 40 logs accept no appends. Some committed records may be on no node that answers.")
	l, _ := logAt(a, 1)
	if e := p.Ensembles[0]; e.BelowForMS <= age || l.BelowForMS < e.BelowForMS || fmt.Sprint(e.Down) != "[b c]" {
		t.Errorf("after %d ms: %+v; the status says %d ms", age, e, l.BelowForMS)
	}
}

// A node archives a tail on request, each time, although the segment is neither full nor old.
func TestArchiveTails(t *testing.T) {
	t.Parallel()
	n := startNode(t, testConfig(t, "a", newStore()))
	c, w := dial(t, n), newWriter(7)
	w.set.Peers, w.set.Qw = []protocol.Incarnation{c.inc}, 1
	c.begin(w)
	for range 2 {
		c.ack(to(c.inc, w.append(2, 96)), protocol.StatusOK)
		w.cLSN += 2
		c.ack(w.watermark(c.inc, 0), protocol.StatusOK)
		eventually(t, "the tail is archived", func() bool {
			resp, err := http.Post("http://"+n.Address()+report.ArchiveTailsPath, "", strings.NewReader("[7,8]"))
			l, _ := logAt(n, 7)
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK &&
				l.ArchivedThrough == w.cLSN
		})
	}
}
