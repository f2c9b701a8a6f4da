package cost

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// Mirror describes a mirror that copies all logs of a workload into a second region.
type Mirror struct {
	Interval time.Duration `json:"interval_ns"` // between two rounds for one log
	Kind     string        `json:"log_kind"`    // one of MirrorKinds
	Transfer float64       `json:"transfer_gb"` // the price of a GB between the regions
}

// folders counts the directories in which a log may have objects. The mirror lists the leading
// ones before it appends, because records may name their objects.
type folders struct{ leading, all float64 }

// foldersOf follows integrations/mirror. If it does not know what wrote a log, it looks everywhere.
var foldersOf = map[string]folders{
	"postgres": {all: 3},
	"sqlite":   {all: 2},
	"rocksdb":  {all: 2},
	"pebble":   {all: 2},
	"group":    {all: 2},
	"mount":    {leading: 1, all: 3},
	"kafka":    {leading: 1, all: 3},
	"other":    {leading: 1, all: 2},
	"unmarked": {leading: 3, all: 5},
}

const (
	// searchSeconds is how often the mirror lists the logs of both clusters, and makes a pass over
	// the objects of each log that was written.
	searchSeconds = 60
	// getsPerPass counts a pass's reads of the log's record: one on each side, and one for a round.
	getsPerPass = 3
	// reportSeconds is how often the mirror stores its report.
	reportSeconds = 5
	// getsPerReport counts the reads that verify a report: the mirror's of both clusters' ids, and
	// a node's of the report and of the mirror's log.
	getsPerReport = 2
	// scrapeSeconds is the interval in deploy/monitoring. Each scrape has a node read that report.
	scrapeSeconds = 15
)

// MirrorKinds returns the kinds of logs that an estimate knows, as one text.
func MirrorKinds() string { return strings.Join(slices.Sorted(maps.Keys(foldersOf)), ", ") }

func (m *Mirror) check() error {
	_, known := foldersOf[m.Kind]
	switch {
	case !known:
		return fmt.Errorf("the kind of log %q is unknown; choose one of %s", m.Kind, MirrorKinds())
	case m.Interval <= 0:
		return errors.New("the mirror's interval must be above zero")
	case math.IsNaN(m.Transfer) || m.Transfer < 0 || m.Transfer > maxWorkload:
		return fmt.Errorf("%v is out of range for the price of a GB between regions", m.Transfer)
	}
	return nil
}

// mirrorRequests returns the requests of a second, to both buckets together. A log without new
// records has neither a round nor a pass.
func (w *Workload) mirrorRequests() Requests {
	rounds := min(w.Rate, w.Logs/w.Mirror.Interval.Seconds())
	passes := min(w.Rate, w.Logs/searchSeconds)
	dirs := foldersOf[w.Mirror.Kind]
	pages := math.Ceil((w.Logs + w.Deleted) / pageKeys)
	scrapes := w.nodes() / scrapeSeconds
	return Requests{
		Puts:  1.0 / reportSeconds,
		Gets:  rounds + passes*getsPerPass + getsPerReport*(scrapes+1.0/reportSeconds),
		Lists: rounds*dirs.leading + 2*passes*dirs.all + 2*pages/searchSeconds + scrapes,
	}
}

// mirror adds the second region to the bill of the first.
func (b *Bill) mirror(p Prices, w Workload, month, appends float64) {
	copies := w
	copies.Mirror = nil
	copies.ReadShare = 0 // the readers stay in the first region
	second := btrlog(p, copies, month, appends)
	b.Puts += second.Puts
	b.Gets += second.Gets
	b.Lists += second.Lists
	b.add(second.Month, "second cluster", "the same nodes, requests and storage in the other region")

	crossing := w.Rate * (w.Size + recordOverhead) * month / gb
	b.add(crossing*w.Mirror.Transfer, "between regions", "%s GB: each record crosses once", amount(crossing))
	b.requests(p.Objects, w.mirrorRequests().times(month), "mirror's requests",
		"for logs of the kind "+w.Mirror.Kind)
}
