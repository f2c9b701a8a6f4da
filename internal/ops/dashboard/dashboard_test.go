package dashboard

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/ops/cost"
	"github.com/btrlog/btrlog/metrics"
)

var epoch = time.Unix(1e9, 0)

// three returns a collector that has heard once from three healthy nodes with 1,200 logs.
func three() *collector {
	prices, _ := cost.Default()
	c := newCollector(&Config{Prices: prices})
	for _, name := range []string{"a", "b", "c"} {
		all := protection.Summary{Logs: 1200, Unarchived: 5, Data: protection.Margin{Nodes: 2, Zones: 2},
			Appends: protection.Margin{Nodes: 1, Zones: 1}}
		r := &Report{Node: name, UptimeMS: 1000, Protection: NodeProtection{All: all, Relied: []string{"a", "b", "c"}}}
		if name == "a" {
			r.Protection.Led = all
		}
		c.peers[name] = &peer{Member: Member{Name: name, Zone: "z" + name}}
		c.peers[name].add(r, epoch)
	}
	return c
}

func TestTheHeadlineStatesTheWorstFact(t *testing.T) {
	of := func(c *collector, name string) *Report { return c.peers[name].reports[0] }
	kill := func(c *collector) { c.peers["c"].err = errors.New("refused") }
	for _, test := range []struct {
		change func(*collector)
		level  Level
		text   string
	}{
		{func(*collector) {}, Good, "Nothing is at risk. All 1,200 logs can lose 2 nodes or 2 zones"},
		{kill, Unknown, "not yet known whether anything is at risk. Node c does not answer."},
		{func(c *collector) { c.peers["c"].heard = epoch.Add(-4 * time.Second) }, Unknown, "Node c does not answer"},
		{func(c *collector) { of(c, "b").Protection.Partial = true }, Unknown, "not yet known"},
		{func(c *collector) {
			kill(c)
			c.peers["c"].Down = true
			for _, p := range []*NodeProtection{&of(c, "a").Protection, &of(c, "b").Protection} {
				p.Relied, p.All.Below = []string{"a", "b"}, 1200
			}
			of(c, "a").Protection.Led.Below = 1200
		}, Warning, "1,200 of 1,200 logs are below their profile. Node c is down."},
		// Only b knows this, and b leads no log.
		{func(c *collector) { of(c, "b").Protection.All.WithoutQuorum = 1 }, Bad, "1 of 1,200 logs accepts no appends"},
		{func(c *collector) { of(c, "b").Protection.All.Data.Nodes = protection.Gone }, Bad, "on no node that answers"},
		{func(c *collector) { of(c, "b").Protection.All.Data.Nodes = 0 }, Warning, "would lose data with one node"},
		{func(c *collector) { of(c, "b").Protection.All.AtRiskBytes = 1 }, Warning, "less than a quorum"},
		{func(c *collector) { of(c, "b").Problem = "full" }, Warning, "Node b is not ready."},
		{func(c *collector) { of(c, "b").Healing.Waiting = "why" }, Warning, "The healer waits: why."},
		{func(c *collector) { of(c, "b").Healing = Healing{Waiting: "level", Off: true} }, Good, "waits: level."},
		{func(c *collector) { of(c, "b").Healing.Logs = 2 }, Good, "2 logs have yet to move."},
		{func(c *collector) {
			of(c, "a").Healing = Healing{Leader: "c"} // an older copy
			of(c, "c").Healing = Healing{Leader: "c", Logs: 1, Blocked: 1, Blocker: "x: no room"}
		}, Warning, "1 log is blocked (x: no room)."},
	} {
		c := three()
		test.change(c)
		h := c.assemble(epoch).Headline
		if got := h.Sentence + " " + strings.Join(h.Notes, " "); h.Level != test.level ||
			!strings.Contains(got, test.text) {
			t.Errorf("%s: %s\nwant %s: %s", h.Level, got, test.level, test.text)
		}
	}
}

// A node tests the store with a hundred PUTs when it starts. They cost money, but only once.
func TestBillDoesNotExtrapolateTheStart(t *testing.T) {
	c := three()
	c.peers["a"].add(&Report{Node: "a", UptimeMS: 60_000, Puts: 102, StartPuts: 100}, epoch)
	if l := c.assemble(epoch).Bill.Lines[0]; l.Count != 102 || l.PerHour != 120 {
		t.Errorf("%+v; want 102 PUTs so far and 120 an hour", l)
	}
}

func TestRatesAndTheBillCountEachAppendOnce(t *testing.T) {
	c := three()
	for name, p := range c.peers {
		r := &Report{Node: name, UptimeMS: 3000, Records: 1e6, Puts: 1000, CrossBytes: 1e9}
		r.Ranking.Past.Add(1e6, 3)
		p.add(r, epoch)
	}
	v := c.assemble(epoch)
	want := 3 * (0.005 + 0.02)
	if b := v.Bill; math.Round(v.Numbers.AppendsPerSecond) != 5e5 || b.Appends != 1e6 || len(b.Lines) != 6 ||
		math.Abs(b.PerMillion-want) > 1e-9 {
		t.Errorf("%+v, %+v; want 500,000 appends per second and %v per million", v.Numbers, b, want)
	}
	// The counters of a restarted node must not be compared with those of its last process.
	c.peers["a"].add(&Report{Node: "a", Process: 2, UptimeMS: 5000, Records: 7}, epoch)
	if got := c.assemble(epoch).Nodes[0].RecordsPerSecond; got != 0 {
		t.Errorf("the restarted node writes %v records per second", got)
	}
}

func TestAnUnchangedRankingIsSentOnceAndStaysInTheView(t *testing.T) {
	c := three()
	for i := range 3 {
		r := &Report{Node: "a", Ranking: Ranking{Stamp: 7, ByLag: []LogRow{{Name: "x", UnarchivedBytes: 1}}}}
		if r.Omit(c.peers["a"].have); (r.Ranking.ByLag != nil) != (i == 0) {
			t.Errorf("report %d has %v", i, r.Ranking.ByLag)
		}
		if c.peers["a"].add(r, epoch); len(c.assemble(epoch).Logs) != 1 {
			t.Errorf("view %d lacks the log", i)
		}
	}
}

func TestQuantilesAreCloseToTheTruth(t *testing.T) {
	var h metrics.Histogram
	for us := range time.Duration(1000) {
		h.Observe((us+1)*time.Microsecond, 1)
	}
	var c Counts
	c.Add(&h)
	if p50, p99 := c.quantile(0.5), c.quantile(0.99); p50 < 490 || p50 > 510 || p99 < 940 || p99 > 1050 {
		t.Errorf("p50 is %d µs and p99 is %d µs, want about 500 and 990", p50, p99)
	}
}

// The worst case has three disjoint rankings, the longest names, and a full history.
func TestTheViewKeepsTheWorstLogsAndStaysSmall(t *testing.T) {
	c, name := three(), func(i int) string { return fmt.Sprintf("%0128d", i) }
	for node, p := range c.peers {
		r := &Report{Node: node, UptimeMS: 2000}
		for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(10_000) {
			row := LogRow{Name: name(i), UnarchivedBytes: uint64(i + 1), Rate: float64(10_000 - i)}
			if i/100 == 50 {
				row.Risk = Risk{Warning, "would stop with one more node", uint64(i)}
			}
			r.Ranking.Rank(&row)
			r.Events = append(r.Events, events.Event{Kind: events.Refusal, Log: name(i), Reason: name(i) + name(i)})
		}
		for s := range r.Stages {
			r.Stages[s][metrics.Buckets-1] = 1
		}
		p.add(r, epoch)
	}
	var v *View
	for range 2 * historyPoints {
		v = c.assemble(epoch)
	}
	if len(v.Logs) != 3*WorstLogs || v.Logs[0].Name != name(5099) || v.Logs[WorstLogs].Name != name(9999) ||
		v.Logs[3*WorstLogs-1].Name != name(0) {
		t.Errorf("the worst logs are %v", v.Logs)
	}
	if size := len(marshal(v)); size > 100_000 || len(v.History) != historyPoints {
		t.Errorf("the view has %d bytes and %d points", size, len(v.History))
	}
}

func TestNoKindOfEventPushesOutTheOthers(t *testing.T) {
	c := three()
	for name, p := range c.peers {
		r := &Report{Node: name, Events: []events.Event{{Kind: events.Takeover, Time: epoch, Seq: 1}}}
		for i := range uint64(100) {
			r.Events = append(r.Events, events.Event{Kind: events.Move, Time: epoch.Add(time.Second), Seq: 2 + i})
		}
		p.add(r, epoch)
	}
	got := c.assemble(epoch).Events
	if len(got) != LatestEvents || got[2].Kind != events.Takeover || got[LatestEvents-1].Seq != 101 {
		t.Errorf("the events are %+v", got)
	}
}
