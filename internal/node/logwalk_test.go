package node

import (
	"encoding/json"
	"math"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// The status of a node with many logs is put together a few logs at a time, and has each of them
// once, in order. /status shows it in pages.
func TestStatusOfManyLogs(t *testing.T) {
	const logs = pageLogs + 500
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
	want(first.Logs, 1, pageLogs)
	second := page(first.MoreLogs).Detail[0]
	want(second.Logs, pageLogs+1, logs)
	if second.MoreLogs != "" {
		t.Errorf("the last page names another one: %s", second.MoreLogs)
	}
	want(page(StatusPath).Detail[0].Logs, 1, logs)

	// A page costs what it shows. This one shows nothing, and the first to ask may pay for all.
	least := uint64(math.MaxUint64)
	for range 20 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		n.servePage(httptest.NewRecorder(),
			httptest.NewRequest(http.MethodGet, "/status?after="+protocol.LogID(logs).String(), nil))
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	if least > logs*100 {
		t.Errorf("an empty page takes %d bytes", least)
	}
}

// One look at the logs is a slice of them, however many there are.
func TestWalkIsDoneInSlices(t *testing.T) {
	const logs = 3*walkSlice - 1
	n := startNode(t, testConfig(t, "a", newStore()))
	c := dial(t, n)
	for id := protocol.LogID(1); id <= logs; id++ {
		c.call(newWriter(id).open(1))
	}
	stopNode(t, n)
	th := n.threads[0] // nobody else uses it any more
	th.makeWalks()     // discards any result that the running node has cached
	answers := make(chan ShardStatus, 2)
	w := &th.statuses
	visited, visit := 0, w.visit
	w.visit = func(id protocol.LogID, now protocol.Time) { visited++; visit(id, now) }
	w.ask(1, th, answers)
	steps := 1
	for ; w.inProgress(); steps++ {
		if len(answers) != 0 || visited != steps*walkSlice {
			t.Fatalf("%d answers, and %d logs visited after %d steps", len(answers), visited, steps)
		}
		w.advance(1)
	}
	w.ask(2, th, answers)
	a, b := slices.Concat((<-answers).logs...), slices.Concat((<-answers).logs...)
	if steps != 3 || len(a) != logs || !slices.EqualFunc(a, b,
		func(x, y LogStatus) bool { return x.Log == y.Log }) {
		t.Fatalf("%d steps, %d and %d logs", steps, len(a), len(b))
	}
	// So are the IDs for the pages.
	th.answer(1, &statusQuery{ids: true, answer: answers})
	for steps = 1; len(answers) == 0; steps++ {
		th.ids.advance(1)
	}
	if ids := slices.Concat((<-answers).ids...); steps != 3 || len(ids) != logs {
		t.Fatalf("%d steps, %d IDs", steps, len(ids))
	}
	// The metrics count them in the same way.
	samples := make(chan *shardSample, 1)
	th.samples.ask(1, th, samples)
	for steps = 1; th.samples.inProgress(); steps++ {
		th.samples.advance(1)
	}
	if p := <-samples; steps != 3 || p.totals.Promised != logs {
		t.Fatalf("%d steps, totals %+v", steps, p.totals)
	}
}

// Requests for the status of many logs share one reply, which then expires.
func TestStatusIsEncodedOnce(t *testing.T) {
	const logs = walkSlice + 1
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
		n.serveStatus(&httptest.ResponseRecorder{}, httptest.NewRequest("GET", StatusPath, nil))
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
