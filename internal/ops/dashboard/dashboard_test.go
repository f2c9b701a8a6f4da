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
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/ops/cost"
	"github.com/btrlog/btrlog/metrics"
)

var epoch = time.Unix(1e9, 0)

// three returns a collector that has heard once from three healthy nodes.
func three() *collector {
	prices, _ := cost.Default()
	c := newCollector(&Config{Prices: prices})
	for _, name := range []string{"a", "b", "c"} {
		r := &Report{Node: name, UptimeMS: 1000}
		c.peers[name] = &peer{Member: Member{Name: name, Zone: "z" + name}}
		c.peers[name].add(r, epoch)
	}
	return c
}

func TestTheHeadlineStatesTheWorstFact(t *testing.T) {
	kill := func(c *collector, _ *health.Cluster) { c.peers["c"].err = errors.New("refused") }
	for _, test := range []struct {
		change func(*collector, *health.Cluster)
		level  Level
		text   string
	}{
		{func(*collector, *health.Cluster) {}, Good, "Nothing is at risk. All 1,200 logs can lose 1 node or 1 zone"},
		// The assessment still counts on the node.
		{kill, Unknown, "not yet known whether anything is at risk. Node c does not answer."},
		{func(c *collector, _ *health.Cluster) { c.peers["c"].heard = epoch.Add(-4 * time.Second) }, Unknown,
			"Node c does not answer"},
		{func(c *collector, h *health.Cluster) {
			kill(c, h)
			c.peers["c"].ReplaceIn, h.Nodes[2].Absent, h.Logs[7].Below = 89500*time.Millisecond, "does not answer",
				"why"
		}, Warning, "Node c does not answer. 1 of 1,200 logs is below its profile: log7. Bring c back"},
		{func(c *collector, h *health.Cluster) {
			kill(c, h)
			c.peers["c"].ReplaceIn, h.Nodes[2].Absent = 89500*time.Millisecond, "does not answer"
			h.Nodes[2].Spare.Takes = true
		}, Warning, "Unless node c returns, the healer replaces it in 1m30s."},
		{func(c *collector, h *health.Cluster) {
			kill(c, h)
			h.Logs[7].Appends.Nodes = protection.Gone
		}, Bad, "1 of 1,200 logs accepts no appends: log7."},
		{func(_ *collector, h *health.Cluster) { h.Logs[7].Guaranteed.Nodes = 0 }, Warning,
			"would lose data with one node: log7."},
		{func(_ *collector, h *health.Cluster) { h.Unopened = 2 }, Good, "2 more logs were never opened"},
		{func(c *collector, _ *health.Cluster) { c.peers["b"].reports[0].Healing.Logs = 2 }, Good,
			"2 logs have yet to move."},
	} {
		c, cluster := three(), healthy()
		test.change(c, cluster)
		h := c.assemble(epoch, health.Assess(cluster)).Headline
		if got := h.Sentence + " " + strings.Join(h.Notes, " "); h.Level != test.level ||
			!strings.Contains(got, test.text) {
			t.Errorf("%s: %s\nwant %s: %s", h.Level, got, test.level, test.text)
		}
	}
	if h := three().assemble(epoch, nil).Headline; h.Level != Unknown {
		t.Errorf("without an assessment: %+v", h)
	}
}

func TestNoCountdownWithoutASpareNode(t *testing.T) {
	c, cluster := three(), healthy()
	c.peers["c"].err = errors.New("refused")
	c.peers["c"].ReplaceIn = time.Minute
	cluster.Nodes[2].Absent = "does not answer"
	cluster.Nodes[2].Spare.Obstacle = health.NoSpare

	v := c.assemble(epoch, health.Assess(cluster))
	if v.Nodes[2].ReplaceInMS != 0 || strings.Contains(fmt.Sprint(v.Headline), "replaces it") ||
		!strings.Contains(v.Headline.Sentence, "add a node") {
		t.Errorf("%+v, %+v", v.Headline, v.Nodes[2])
	}
}

func TestTheLagIsUnknownIfSilentNodesMayHideRecords(t *testing.T) {
	for _, test := range []struct {
		name    string
		change  func(*health.Cluster, *health.Assessment) *health.Assessment
		unknown bool
	}{
		{"no assessment", func(*health.Cluster, *health.Assessment) *health.Assessment { return nil }, true},
		{"one that counts on the node", func(*health.Cluster, *health.Assessment) *health.Assessment {
			return health.Assess(healthy())
		}, true},
		{"one without the store", func(_ *health.Cluster, a *health.Assessment) *health.Assessment {
			a.FromNodes = true
			return a
		}, true},
		{"a dark log", func(c *health.Cluster, _ *health.Assessment) *health.Assessment {
			c.Logs[7].Data.Nodes = protection.Gone
			return health.Assess(c)
		}, true},
		{"other copies", func(_ *health.Cluster, a *health.Assessment) *health.Assessment { return a }, false},
	} {
		c, cluster := three(), healthy()
		c.peers["c"].err = errors.New("refused")
		cluster.Nodes[2].Absent = "does not answer"
		if n := c.assemble(epoch, test.change(cluster, health.Assess(cluster))).Numbers; n.LagUnknown != test.unknown {
			t.Errorf("%s: %+v", test.name, n)
		}
	}
	if three().assemble(epoch, nil).Numbers.LagUnknown {
		t.Error("the lag is unknown although all nodes answer")
	}
}

// healthy returns the nodes of three with 1,200 logs.
func healthy() *health.Cluster {
	c := &health.Cluster{Nodes: []health.Node{{Name: "a"}, {Name: "b"}, {Name: "c"}}}
	for i := range 1200 {
		c.Logs = append(c.Logs, health.Log{Name: fmt.Sprint("log", i), Result: &protection.Result{CanOpen: true,
			Data: protection.Margin{Nodes: 2, Zones: 2}, Appends: protection.Margin{Nodes: 1, Zones: 1},
			Guaranteed: protection.Margin{Nodes: 1, Zones: 1}}})
	}
	return c
}

// No node ranks a log whose nodes are all dark, and a node's own opinion of a log does not count.
func TestALogThatIsDownComesFirst(t *testing.T) {
	c, cluster := three(), healthy()
	cluster.Logs[1].AtRiskBytes, cluster.Logs[9].Appends.Nodes = 100, protection.Gone
	c.peers["a"].reports[0].Ranking.Rank(&LogRow{Name: "moved", Rate: 1, Risk: Risk{Level: Bad, Bytes: 1e9}})
	var got []string
	for _, l := range c.assemble(epoch, health.Assess(cluster)).Logs {
		got = append(got, l.Name+":"+string(l.Risk.Level))
	}
	if fmt.Sprint(got) != "[log9:bad log1:warning moved:]" {
		t.Error(got)
	}
}

func TestALogThatIsDownHasNoRate(t *testing.T) {
	c, cluster := three(), healthy()
	cluster.Logs = cluster.Logs[:1]
	cluster.Logs[0].Appends.Nodes = protection.Gone
	r := &Report{Node: "a", UptimeMS: 2000, Records: 10}
	r.Ranking.Rank(&LogRow{Name: "log0", Rate: 10})
	r.Ranking.Present.Add(10, 1)
	c.peers["a"].add(r, epoch)
	if v := c.assemble(epoch, health.Assess(cluster)); v.Logs[0].Rate != 0 || v.Numbers.AppendsPerSecond != 0 {
		t.Errorf("%+v, %+v", v.Logs, v.Numbers)
	}
}

// A node tests the store with a hundred PUTs when it starts. They cost money, but only once.
func TestBillDoesNotExtrapolateTheStart(t *testing.T) {
	c := three()
	c.peers["a"].add(&Report{Node: "a", UptimeMS: 60_000, Puts: 102, StartPuts: 100}, epoch)
	if l := c.assemble(epoch, nil).Bill.Lines[0]; l.Count != 102 || l.PerHour != 120 {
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
	v := c.assemble(epoch, nil)
	want := 3 * (0.005 + 0.02)
	if b := v.Bill; math.Round(v.Numbers.AppendsPerSecond) != 5e5 || b.Appends != 1e6 || len(b.Lines) != 6 ||
		math.Abs(b.PerMillion-want) > 1e-9 {
		t.Errorf("%+v, %+v; want 500,000 appends per second and %v per million", v.Numbers, b, want)
	}
	// The counters of a restarted node must not be compared with those of its last process.
	c.peers["a"].add(&Report{Node: "a", Process: 2, UptimeMS: 5000, Records: 7}, epoch)
	if got := c.assemble(epoch, nil).Nodes[0].RecordsPerSecond; got != 0 {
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
		if c.peers["a"].add(r, epoch); len(c.assemble(epoch, nil).Logs) != 1 {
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
			r.Ranking.Rank(&row)
			r.Events = append(r.Events, events.Event{Kind: events.Refusal, Log: name(i), Reason: name(i) + name(i)})
		}
		for s := range r.Stages {
			r.Stages[s][metrics.Buckets-1] = 1
		}
		p.add(r, epoch)
	}
	cluster := healthy()
	for i := range 100 {
		l := &cluster.Logs[i]
		l.Name, l.Below, l.AtRiskBytes = name(5000+i), "would stop with one more node", uint64(5000+i)
	}
	a := health.Assess(cluster)
	var v *View
	for range 2 * historyPoints {
		v = c.assemble(epoch, a)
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
	got := c.assemble(epoch, nil).Events
	if len(got) != LatestEvents || got[2].Kind != events.Takeover || got[LatestEvents-1].Seq != 101 {
		t.Errorf("the events are %+v", got)
	}
}
