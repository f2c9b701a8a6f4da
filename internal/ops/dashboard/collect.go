package dashboard

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/ops/cost"
)

const (
	// Window is the time that rates and latencies cover.
	Window = 10 * time.Second
	// askTimeout bounds the wait for one node. After that, its state is unknown.
	askTimeout = 2500 * time.Millisecond
	// historyPoints is the length of View.History.
	historyPoints = 120
	// causeStays is how long the cause of a store's fault stays as it is.
	causeStays = time.Minute
)

// collector asks the nodes for their reports, and keeps what successive views need.
type collector struct {
	cfg     *Config
	asking  sync.WaitGroup
	history []Point
	store   health.Store // as shown since storeAt
	storeAt time.Time

	mu    sync.Mutex
	peers map[string]*peer
}

// peer is what the collector knows about one node.
type peer struct {
	Member
	asked   bool      // a request is in flight
	err     error     // of the last request
	heard   time.Time // its last answer
	reports []*Report // of one process, oldest first; they span about one Window
	events  []events.Event
	have    Have
}

var errNotYet = errors.New("it has not answered yet")

func newCollector(cfg *Config) *collector { return &collector{cfg: cfg, peers: make(map[string]*peer)} }

// view asks all nodes and returns the result. It waits only briefly, so that a node that hangs does
// not delay the news about the others. A late answer counts for the next view.
func (c *collector) view(ctx context.Context) *View {
	members := c.cfg.Source.Members(ctx)
	patience := c.cfg.Tick / 2
	answered, asked := make(chan struct{}, len(members)), 0
	c.mu.Lock()
	if len(c.peers) == 0 {
		patience = c.cfg.Tick // the first requests have to connect
	}
	peers := make(map[string]*peer)
	for _, m := range members {
		p := cmp.Or(c.peers[m.Name], &peer{err: errNotYet})
		if peers[m.Name], p.Member = p, m; !p.asked {
			p.asked, asked = true, asked+1
			have := p.have
			c.asking.Go(func() {
				c.ask(ctx, p, m, have)
				answered <- struct{}{}
			})
		}
	}
	c.peers = peers
	c.mu.Unlock()
	timeout := time.NewTimer(patience)
	defer timeout.Stop()
	a := c.cfg.Source.Assessment(ctx, patience/2)
	for ; asked > 0; asked-- {
		select {
		case <-answered:
		case <-timeout.C:
			asked = 0
		}
	}
	c.mu.Lock()
	v := c.assemble(time.Now(), a)
	c.mu.Unlock()
	c.cfg.nameWholes(ctx, v.Events, v.Logs)
	v.Events = events.FoldParts(v.Events)
	return v
}

func (c *collector) ask(ctx context.Context, p *peer, m Member, have Have) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	r, err := c.cfg.Source.Report(ctx, m, have)
	if err == nil && (r.Node != m.Name || r.Cluster != c.cfg.Cluster) {
		err = errors.New("another node answers at its address")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if p.asked, p.err = false, err; err == nil {
		p.add(r, time.Now())
	}
}

func (p *peer) add(r *Report, now time.Time) {
	if k := &r.Ranking; k.Stamp != 0 && k.Stamp == p.have.Stamp { // see Report.Omit
		*k = p.reports[len(p.reports)-1].Ranking
	}
	p.have.Stamp = r.Ranking.Stamp
	// Counters of another process cannot be compared, and those before a long silence are too old.
	p.reports = slices.DeleteFunc(p.reports, func(old *Report) bool {
		return old.Process != r.Process || r.UptimeMS-old.UptimeMS > (Window+Window/20).Milliseconds()
	})
	p.reports, p.heard = append(p.reports, r), now
	for _, e := range reportedBy(p.Name, r.Events) {
		p.events, p.have.Seq = append(p.events, e), e.Seq
	}
	p.events, r.Events = events.Latest(p.events, LatestEvents), nil
}

// current returns the node's report, or nil if the node has not answered recently.
func (p *peer) current(now time.Time) *Report {
	if p.err != nil || now.Sub(p.heard) > askTimeout+time.Second {
		return nil
	}
	return p.reports[len(p.reports)-1]
}

// assemble builds the view. The caller holds c.mu.
func (c *collector) assemble(now time.Time, a *health.Assessment) *View {
	v := &View{Schema: Schema, Time: now.UTC(), Cluster: c.cfg.Cluster, Server: c.cfg.Node}
	peers := slices.SortedFunc(maps.Values(c.peers), func(a, b *peer) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(len(a.Name), len(b.Name)), cmp.Compare(a.Name, b.Name))
	})
	var stages [Stages]Counts
	var reports []*Report
	var history [][]events.Event
	for _, p := range peers {
		r := p.current(now)
		n := p.describe(r)
		if r != nil {
			reports = append(reports, r)
			n.RecordsPerSecond = v.Numbers.add(p.reports[0], r, &stages)
		}
		v.Nodes, history = append(v.Nodes, n), append(history, p.events)
	}
	for s := range stages {
		v.Latency.Stages[s] = Quantiles{stages[s].quantile(0.5), stages[s].quantile(0.99)}
	}
	v.Latency.Histogram = stages[Total].buckets()
	if v.Numbers.Measured {
		// Earlier views share the array, but they never read beyond their own length.
		c.history = append(c.history[max(0, len(c.history)+1-historyPoints):], Point{now.Unix(), v.Latency.Stages})
	}
	v.History, v.Events = c.history, events.Latest(events.Merge(history...), LatestEvents)
	v.Bill = billOf(peers, &c.cfg.Prices)
	v.Healing, v.Logs = healingOf(reports), worstLogs(reports, a)
	if a != nil && a.Protection.Logs > 0 && a.Protection.WithoutQuorum == a.Protection.Logs {
		v.Numbers.AppendsPerSecond = 0 // whatever the nodes store, nothing commits
	}
	v.present(a)
	if v.Health != nil {
		c.steady(&v.Health.Store, now)
	}
	v.Numbers.LagUnknown = v.mayMissRecords()
	return v
}

// steady lets a reader finish the cause. Each failed request words it differently, with its own
// ports and ids.
func (c *collector) steady(s *health.Store, now time.Time) {
	if s.Fault != c.store.Fault || now.Sub(c.storeAt) > causeStays {
		c.store, c.storeAt = *s, now
	}
	s.Why = c.store.Why
}

// mayMissRecords reports whether some committed records may be on no node that has answered.
func (v *View) mayMissRecords() bool {
	p := &v.Protection
	if p.Logs > 0 && p.Data.Nodes == protection.Gone {
		return true
	}
	// Without the store's list of logs, an assessment misses those whose nodes are all silent.
	isVouchedFor := p.Known && !v.Health.FromNodes
	return !isVouchedFor && slices.ContainsFunc(v.Nodes, func(n NodeView) bool { return !n.Answers })
}

// describe returns the state of a node. r is nil if the node does not answer.
func (p *peer) describe(r *Report) NodeView {
	n := NodeView{Name: p.Name, Zone: p.Zone, Address: p.Address, Incarnation: p.Incarnation}
	if r == nil {
		n.Since, n.Problem = p.heard.UTC(), "it does not answer"
		n.ReplaceInMS = p.ReplaceIn.Milliseconds()
		if p.err != nil {
			n.Problem = p.err.Error()
		}
		switch {
		case p.Stopped:
			n.State, n.Level, n.Problem = "stopped", Unknown, "it was shut down"
		case p.Failed:
			n.State, n.Level = "failed", Bad
		case p.Down:
			n.State, n.Level = "down", Bad
		default:
			n.State, n.Level = "unknown", Unknown
		}
		return n
	}
	n.Answers, n.Incarnation, n.Version, n.Problem = true, r.Incarnation, r.Version, r.Problem
	n.Logs, n.Queue, n.DiskBytes, n.DiskBudget = r.Logs, r.Queue, r.DiskBytes, r.DiskBudget
	n.RTTMicros = p.RTT.Microseconds()
	switch {
	case r.Problem != "":
		n.State, n.Level = "not ready", Warning
	case p.Draining:
		n.State, n.Level = "draining", Warning
	default:
		n.State, n.Level = "up", Good
	}
	return n
}

// add adds what a node did between two reports. It returns the node's records per second.
func (n *Numbers) add(first, last *Report, stages *[Stages]Counts) float64 {
	n.UnarchivedBytes += uint64(last.Ranking.Unarchived)
	n.OldestMS = max(n.OldestMS, last.Ranking.OldestMS)
	seconds := float64(last.UptimeMS-first.UptimeMS) / 1e3
	if seconds <= 0 {
		return 0
	}
	rise := func(a, b uint64) uint64 { return b - min(a, b) }
	for s := range stages {
		for i := range stages[s] {
			stages[s][i] += rise(first.Stages[s][i], last.Stages[s][i])
		}
	}
	records := float64(rise(first.Records, last.Records)) / seconds
	n.Measured = true
	n.AppendsPerSecond += cmp.Or(last.Ranking.Present.of(records), last.Ranking.Past.of(records))
	n.RefusedPerSecond += float64(rise(first.Refused, last.Refused)) / seconds
	return math.Round(records*10) / 10
}

// worstLogs joins the nodes' rankings. For each log it takes the highest figures of any node, and
// the risk from the assessment, which may be nil.
func worstLogs(reports []*Report, a *health.Assessment) []LogRow {
	rows := make(map[string]*LogRow)
	join := func(list []LogRow) {
		for _, l := range list {
			o := rows[l.Name]
			if o == nil {
				o = &LogRow{Name: l.Name}
				rows[l.Name] = o
			}
			o.Epoch, o.UnarchivedBytes = max(o.Epoch, l.Epoch), max(o.UnarchivedBytes, l.UnarchivedBytes)
			o.OldestMS, o.Rate = max(o.OldestMS, l.OldestMS), max(o.Rate, l.Rate)
		}
	}
	for _, r := range reports {
		join(r.Ranking.ByRisk)
		join(r.Ranking.ByLag)
		join(r.Ranking.ByRate)
	}
	if a != nil {
		for _, t := range a.Worst {
			join([]LogRow{{Name: t.Log}})
			rows[t.Log].Risk = Risk{cmp.Or(levels[t.Severity], Warning), t.Down, t.Why, t.AtRiskBytes}
			if t.Down { // a ranking may be older than the assessment
				rows[t.Log].Rate = 0
				rows[t.Log].LagUnknown = rows[t.Log].Epoch == 0
			}
		}
	}
	var worst Ranking
	for _, l := range rows {
		worst.Rank(l)
	}
	all := append([]LogRow{}, slices.Concat(worst.ByRisk, worst.ByLag, worst.ByRate)...)
	slices.SortFunc(all, func(a, b LogRow) int { return byRisk(&a, &b) })
	return slices.CompactFunc(all, func(a, b LogRow) bool { return a.Name == b.Name })
}

func byRisk(a, b *LogRow) int { return cmp.Or(compareRisk(&a.Risk, &b.Risk), byLag(a, b)) }

// billOf uses the last report of each node, even of a silent one, because its requests were made.
func billOf(peers []*peer, prices *cost.Prices) Bill {
	b := Bill{Prices: prices.Name, Currency: prices.Currency,
		Lines: []BillLine{{What: "PUT"}, {What: "GET"}, {What: "LIST"}}}
	for _, p := range peers {
		if len(p.reports) == 0 {
			continue
		}
		r := p.reports[len(p.reports)-1]
		hours := float64(max(r.UptimeMS, 1)) / 3600e3
		add := func(line int, count, once uint64, each float64) {
			l, price, rate := &b.Lines[line], float64(count)*each, float64(count-min(once, count))/hours
			l.Count, l.PerHour, l.Cost = l.Count+count, l.PerHour+math.Round(rate), l.Cost+price
			b.Total, b.PerHour = b.Total+price, b.PerHour+rate*each
		}
		add(0, r.Puts, r.StartPuts, prices.Objects.Put/1000)
		add(1, r.Gets, r.StartGets, prices.Objects.Get/1000)
		add(2, r.Lists, r.StartLists, prices.Objects.List/1000)
		if what := "Into zone " + p.Zone; r.CrossBytes > 0 {
			if b.Lines[len(b.Lines)-1].What != what { // the nodes are sorted by zone
				b.Lines = append(b.Lines, BillLine{What: what, Bytes: true})
			}
			add(len(b.Lines)-1, r.CrossBytes, 0, (prices.Transfer.In+prices.Transfer.Out)/1e9)
		}
		b.Appends += r.Ranking.Past.of(float64(r.Records))
	}
	if b.Appends = math.Round(b.Appends); b.Appends > 0 {
		b.PerMillion = b.Total / b.Appends * 1e6
	}
	return b
}
