package node

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/internal/protocol"
)

func eventsOf(n *Node, kind events.Kind) []events.Event {
	return slices.DeleteFunc(n.reporter.EventsAfter(0), func(e events.Event) bool { return e.Kind != kind })
}

func TestTakeoversAndRefusalsBecomeEventsThatSurviveARestart(t *testing.T) {
	cfg := testConfig(t, "a", newStore())
	n := startNode(t, cfg)
	c, w := dial(t, n), newWriter(7)
	c.begin(w)
	stale := to(n.dir.Inc, w.append(1, 10))
	c.call(w.open(2))
	for range 2 { // the second is a retransmission
		c.ack(w.activate(n.dir.Inc, 2, 1), protocol.StatusOK)
	}
	for range 50 {
		c.ack(stale, protocol.StatusFenced)
	}
	stopNode(t, n)
	n = startNode(t, cfg)
	got := eventsOf(n, events.Takeover)
	if len(got) != 1 || !strings.Contains(got[0].Reason, "epoch 1 had not closed the log") {
		t.Errorf("the takeovers are %+v", got)
	}
	got, total := eventsOf(n, events.Refusal), uint64(0)
	for _, e := range got {
		total += e.Count
	}
	if len(got) > 2 || total < 50 {
		t.Errorf("50 refusals became %+v", got)
	}
}

func TestOKToStopRefusesBrowsers(t *testing.T) {
	n := startNode(t, testConfig(t, "a", newStore()))
	for site, want := range map[string]int{"": http.StatusOK, "cross-site": http.StatusForbidden} {
		req, _ := http.NewRequestWithContext(t.Context(), "GET", "http://"+n.Address()+OKToStopPath+"?node=a", nil)
		req.Header.Set("Sec-Fetch-Site", site)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		// The verdict names the process, and not the record's nonce, which a running node renews.
		if resp.StatusCode != want || site == "" && !strings.Contains(string(text), fmt.Sprintf("%016x", n.process)) {
			t.Errorf("site %q: %s: %s", site, resp.Status, text)
		}
	}
}

func collecting() bool {
	stacks := make([]byte, 16<<20)
	return strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), "dashboard.(*Server).collect")
}

// This test is not parallel, because it looks for goroutines.
func TestTheDashboardRunsOnlyWhileSomebodyLooks(t *testing.T) {
	n := startNode(t, testConfig(t, "a", newStore()))
	c, logs := dial(t, n), protocol.LogID(report.WalkSlice+40) // a ranking takes several turns
	for id := range logs {
		w := newWriter(id + 1)
		c.begin(w)
		c.ack(to(n.dir.Inc, w.append(1, int(id+1))), protocol.StatusOK)
	}
	th, ranks := n.threads[0], make(chan bool, 1)
	th.Post(report.Query{
		Answer:  func(protocol.Time) { ranks <- th.reporter.Ranks() },
		Abandon: func() { t.Error("the shard has stopped"); close(ranks) },
	})
	if <-ranks || collecting() {
		t.Fatal("the dashboard works although nobody looks")
	}
	eventually(t, "the logs are ranked", func() bool {
		var v dashboard.View
		_, text := httpGet(t, n, dashboard.ViewPath)
		return json.Unmarshal([]byte(text), &v) == nil && len(v.Logs) == dashboard.WorstLogs &&
			v.Logs[0].Name == newWriter(logs).set.Name
	})
	eventually(t, "the test sees the collector", func() bool {
		httpGet(t, n, dashboard.ViewPath) // on a busy machine, the collection may have ended
		return collecting()
	})
	eventually(t, "the collection ends", func() bool { return !collecting() })
}

func TestTheStreamSendsAViewThenDeltasThenItsEnd(t *testing.T) {
	n := startNode(t, testConfig(t, "a", newStore()))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	url := fmt.Sprint("http://", n.Address(), dashboard.StreamPath)
	if resp, err := http.Post(url, "", nil); err != nil || resp.StatusCode != http.StatusMethodNotAllowed {
		t.Fatalf("POST: %v, %v", resp, err)
	}
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	req.Header.Set("Last-Event-ID", "12") // of another process
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var kinds []string
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if kind, ok := strings.CutPrefix(lines.Text(), "event: "); ok {
			if kinds = slices.Compact(append(kinds, kind)); kind == "delta" {
				stopNode(t, n)
			}
		}
	}
	if len(kinds) < 3 || kinds[0] != "view" || kinds[len(kinds)-1] != "stopped" {
		t.Errorf("the stream had %v", kinds)
	}
}

// detailOf asks the dashboard for a log.
func detailOf(t *testing.T, n *Node, name string) (reply dashboard.LogReply) {
	t.Helper()
	eventually(t, "the node has searched all names", func() bool {
		reply = dashboard.LogReply{}
		_, text := httpGet(t, n, dashboard.LogPath+"?name="+name)
		return json.Unmarshal([]byte(text), &reply) == nil && (reply.Missing == nil || !reply.Missing.Unfinished)
	})
	return reply
}

func TestASearchFindsPartsOfNames(t *testing.T) {
	n := startNode(t, testConfig(t, "a", newStore()))
	for _, name := range strings.Fields("eu-Orders orders-1 t1 t2 t3 t4 t5 t6 t7 t8 t9") {
		if _, err := n.catalog.Create(t.Context(), name, meta.DefaultOptions()); err != nil {
			t.Fatal(err)
		}
	}
	for part, want := range map[string]string{
		"orders": "[orders-1 eu-Orders] false",
		"-":      "[eu-Orders orders-1] false",
		"t":      "[t1 t2 t3 t4 t5 t6 t7 t8] true",
		"a/b":    "[] false",
	} {
		if got := detailOf(t, n, part).Missing; fmt.Sprint(got.Similar, got.More) != want {
			t.Errorf("%s: %+v, want %s", part, *got, want)
		}
	}
}

func TestTheDashboardBlamesAnEmptiedStore(t *testing.T) {
	for _, path := range []string{dashboard.LogPath + "?name=orders", dashboard.ViewPath} {
		store := newStore()
		cfg := testConfig(t, "a", store)
		cfg.IdentityCheckEvery = time.Hour // only the dashboard can notice
		n := startNode(t, cfg)
		deleteBelow(t, store, "")
		eventually(t, path+" names the cause", func() bool {
			_, text := httpGet(t, n, path)
			if strings.Contains(text, `"missing"`) || strings.Contains(text, "No log has been written") {
				t.Fatalf("%s: %s", path, text)
			}
			return strings.Contains(text, "object store does not hold this cluster")
		})
	}
}
