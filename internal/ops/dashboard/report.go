package dashboard

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/metrics"
)

const (
	// WorstLogs is how many logs each ranking keeps.
	WorstLogs = 20
	// LatestEvents is how many events a View and a Report hold.
	LatestEvents = 40
)

// Member is a node as the cluster's metadata and the serving node's heartbeats know it.
type Member struct {
	Name, Zone, Address, Incarnation string
	Draining, Stopped, Failed        bool
	Down                             bool          // it has not replied to heartbeats for some seconds
	RTT                              time.Duration // of the latest heartbeats; 0 if unknown
	ReplaceIn                        time.Duration // until the healer gives it up; 0 if it will not
}

// Report is what one node contributes to a View. Counters begin when the node starts.
type Report struct {
	Node, Cluster, Incarnation, Version string
	Process                             uint64 `json:",string"` // changes with each start
	UptimeMS                            int64
	Problem                             string `json:",omitempty"` // why the node is not ready

	Logs, Queue           int
	DiskBytes, DiskBudget int64

	Records, Refused              uint64
	Puts, Gets, Lists, CrossBytes uint64
	StartPuts, StartGets          uint64 // the part of Puts and Gets that a node sends only when it starts
	StartLists                    uint64 // the same for Lists
	Stages                        [Stages]Counts

	Ranking Ranking
	Healing Healing        `json:",omitzero"`
	Events  []events.Event `json:",omitempty"`
}

// Have says what the collector already has from a node, so that the next report can leave it out.
type Have struct {
	Seq   uint64 // of the latest event
	Stamp uint64 // of the latest Ranking
}

// Omit removes the parts of a report that the collector has. Most of a report is its lists of logs,
// which change seldom if there are many logs.
func (r *Report) Omit(h Have) {
	if k := &r.Ranking; k.Stamp == h.Stamp {
		k.ByRisk, k.ByLag, k.ByRate = nil, nil, nil
	}
}

// Counts holds the counts of a metrics.Histogram.
type Counts [metrics.Buckets]uint64

// Add adds the current counts of a histogram.
func (c *Counts) Add(h *metrics.Histogram) {
	for i, n := range h.Snapshot().Counts {
		c[i] += n
	}
}

// quantile returns quantile q in microseconds, or 0 without samples. It interpolates within the
// bucket, because bucket bounds alone would make a chart jump by up to a half.
func (c *Counts) quantile(q float64) int64 {
	var total, below float64
	for _, n := range c {
		total += float64(n)
	}
	for i, n := range c {
		if n > 0 && below+float64(n) >= q*total {
			low, high := float64(bound(i-1)), float64(bound(i))
			return max(1, int64((low+(high-low)*(q*total-below)/float64(n))/1e3+0.5))
		}
		below += float64(n)
	}
	return 0
}

// bound is metrics.Bound, extended below the first bucket and to the last.
func bound(i int) time.Duration {
	if i < 0 {
		return 0
	}
	return metrics.Bound(min(i, metrics.Buckets-2))
}

// buckets returns the counts from the first to the last used bucket, or a few more.
func (c *Counts) buckets() []Bucket {
	const fewest = 12
	out := []Bucket{}
	first := slices.IndexFunc(c[:], func(n uint64) bool { return n > 0 })
	if first < 0 {
		return out
	}
	last := len(c) - 1
	for c[last] == 0 {
		last--
	}
	for i := first; i < len(c) && (i <= last || len(out) < fewest); i++ {
		out = append(out, Bucket{bound(i).Microseconds(), c[i]})
	}
	return out
}

// Ranking summarizes the logs of a shard or a node.
type Ranking struct {
	Stamp                 uint64 // changes with each new ranking
	ByRisk, ByLag, ByRate []LogRow
	OldestMS              int64
	// Unarchived is the node's part of the cluster's unarchived bytes. The living nodes of a log
	// share that log's bytes, so that the sum over all nodes counts each record once.
	Unarchived float64
	// Past and Present convert record copies to appends: over the logs' lives, and at the moment.
	Past, Present Share
}

// Share relates a number of record copies to the appends that they stand for.
type Share struct{ Appends, Copies float64 }

// Add adds the copies of a log that the given number of nodes store.
func (s *Share) Add(copies float64, nodes int) {
	s.Appends, s.Copies = s.Appends+copies/float64(max(nodes, 1)), s.Copies+copies
}

func (s Share) of(copies float64) float64 {
	if s.Copies <= 0 {
		return 0
	}
	return copies * s.Appends / s.Copies
}

func byLag(a, b *LogRow) int {
	return cmp.Or(cmp.Compare(b.UnarchivedBytes, a.UnarchivedBytes), cmp.Compare(a.Name, b.Name))
}

func byRate(a, b *LogRow) int {
	return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(a.Name, b.Name))
}

// Rank offers a log to all three lists.
func (r *Ranking) Rank(row *LogRow) {
	r.OldestMS = max(r.OldestMS, row.OldestMS)
	if row.Risk.Level != "" {
		r.ByRisk = keepWorst(r.ByRisk, row, byRisk)
	}
	if row.UnarchivedBytes > 0 {
		r.ByLag = keepWorst(r.ByLag, row, byLag)
	}
	if row.Rate > 0 {
		r.ByRate = keepWorst(r.ByRate, row, byRate)
	}
}

// Merge adds the ranking of another shard.
func (r *Ranking) Merge(o *Ranking) {
	for i := range o.ByRisk {
		r.ByRisk = keepWorst(r.ByRisk, &o.ByRisk[i], byRisk)
	}
	for i := range o.ByLag {
		r.ByLag = keepWorst(r.ByLag, &o.ByLag[i], byLag)
	}
	for i := range o.ByRate {
		r.ByRate = keepWorst(r.ByRate, &o.ByRate[i], byRate)
	}
	r.Stamp += o.Stamp
	r.OldestMS, r.Unarchived = max(r.OldestMS, o.OldestMS), r.Unarchived+o.Unarchived
	r.Past = Share{r.Past.Appends + o.Past.Appends, r.Past.Copies + o.Past.Copies}
	r.Present = Share{r.Present.Appends + o.Present.Appends, r.Present.Copies + o.Present.Copies}
}

// keepWorst inserts a row into a sorted list of at most WorstLogs rows.
func keepWorst(list []LogRow, row *LogRow, order func(a, b *LogRow) int) []LogRow {
	if len(list) == WorstLogs {
		if order(row, &list[WorstLogs-1]) >= 0 {
			return list
		}
		list = list[:WorstLogs-1]
	}
	return slices.Insert(list, sort.Search(len(list), func(i int) bool { return order(row, &list[i]) < 0 }), *row)
}
