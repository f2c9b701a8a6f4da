package node

import (
	"encoding/json"
	"math"
	"net/http"
	"net/http/httptest"
	"runtime"
	"testing"

	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
)

// The status of a node with many logs is put together a few logs at a time, and has each of them
// once, in order. /status shows it in pages.
func TestStatusOfManyLogs(t *testing.T) {
	const logs = report.PageLogs + 500
	n := startNode(t, testConfig(t, "a", newStore()))
	c := dial(t, n)
	for id := protocol.LogID(1); id <= logs; id++ {
		c.call(newWriter(id).open(1))
	}
	want := func(got []LogStatus, from, to protocol.LogID) {
		t.Helper()
		if len(got) != int(to-from)+1 {
			t.Fatalf("%d logs, want %d", len(got), to-from+1)
		}
		for i, l := range got {
			if l.Log != (from + protocol.LogID(i)).String() {
				t.Fatalf("log %s is at place %d", l.Log, i)
			}
		}
	}
	// Callers share an answer for a while, and the node may have asked for one during the opens.
	eventually(t, "the status to show all logs", func() bool { return len(n.Status().Detail[0].Logs) >= logs })
	for range 3 { // the later ones get the answer of the first
		want(n.Status().Detail[0].Logs, 1, logs)
	}
	page := func(path string) (s Status) {
		t.Helper()
		code, text := httpGet(t, n, path)
		if err := json.Unmarshal([]byte(text), &s); code != 200 || err != nil {
			t.Fatalf("%s: %d, %v", path, code, err)
		}
		return s
	}
	first := page("/status").Detail[0]
	want(first.Logs, 1, report.PageLogs)
	second := page(first.MoreLogs).Detail[0]
	want(second.Logs, report.PageLogs+1, logs)
	if second.MoreLogs != "" {
		t.Errorf("the last page names another one: %s", second.MoreLogs)
	}
	want(page(StatusPath).Detail[0].Logs, 1, logs)

	// A page costs what it shows. This one shows nothing, and the first to ask may pay for all.
	least := uint64(math.MaxUint64)
	for range 20 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		n.reporter.ServePage(httptest.NewRecorder(),
			httptest.NewRequest(http.MethodGet, "/status?after="+protocol.LogID(logs).String(), nil))
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	if least > logs*100 {
		t.Errorf("an empty page takes %d bytes", least)
	}
}

// Requests for the status of many logs share one reply, which then expires.
func TestStatusIsEncodedOnce(t *testing.T) {
	const logs = report.WalkSlice + 1
	n := startNode(t, testConfig(t, "a", newStore()))
	c := dial(t, n)
	for id := protocol.LogID(1); id <= logs; id++ {
		c.call(newWriter(id).open(1))
	}
	least := uint64(math.MaxUint64)
	for range 20 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		// Without a Body, the recorder keeps nothing.
		n.reporter.ServeStatus(&httptest.ResponseRecorder{}, httptest.NewRequest("GET", StatusPath, nil))
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	if least > logs*100 {
		t.Errorf("a repeated request takes %d bytes", least)
	}
	c.call(newWriter(logs + 1).open(1))
	eventually(t, "the status to show a new log", func() bool {
		var s Status
		_, text := httpGet(t, n, StatusPath)
		return json.Unmarshal([]byte(text), &s) == nil && len(s.Detail[0].Logs) == logs+1
	})
}
