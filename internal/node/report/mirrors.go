package report

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/respond"
	ours "github.com/btrlog/btrlog/metrics"
)

// A mirror stores its report in the bucket of its copies, and the nodes there pass it on. They
// outlast both the mirror and the source's region, which is when the lag matters most.
//
// A node reads the reports only when somebody asks. Most clusters have no mirror, so a node that
// has found none looks again only after a pause, which depends on who asks.

// MirrorsPath serves a list of health.Mirror. Through the store proxy, only an admin could list
// the reports.
const MirrorsPath = "/btrlog/v1/mirrors"

// How long a node believes that there is no mirror.
const (
	searchForScrapes  = calmPause
	searchForViewers  = time.Minute
	searchForCommands = meta.MirrorReportEvery
)

// mirrorsPatience bounds a read of the reports. If none has succeeded for that long, the node
// cannot vouch for the copies, and lets their lag grow.
const mirrorsPatience = 2 * meta.MirrorReportEvery

var (
	mMirrorLag = gauge("btrlog_cluster_mirror_lag_seconds", "seconds", "How far the oldest copy of each mirror into "+
		"this cluster is behind. It grows while the mirror or its source is silent. Take the minimum, because it also "+
		"grows on a node that cannot read the object store.", "mirror")
	mMirrorCopies = gauge("btrlog_cluster_mirror_copies", "logs",
		"Logs that each mirror copies into this cluster, as of its last report.", "mirror")
	mMirrorBroken = gauge("btrlog_cluster_mirror_broken_copies", "logs",
		"Copies that cannot stand in for their originals, as of the mirror's last report.", "mirror")
	mMirrorSplit = gauge("btrlog_cluster_mirror_split_logs", "logs",
		"Logs that are writable in both regions, as of the mirror's last report.", "mirror")
	mMirrorStopped = gauge("btrlog_cluster_mirror_stopped", "1",
		"1 for each mirror into this cluster that has not reported for 20 seconds.", "mirror")
	mMirrorRecords = gauge("btrlog_cluster_mirror_lag_records", "records",
		"Records that each mirror has seen at its source and not copied yet, as of its last report.", "mirror")

	mirrorDescs = []*ours.Desc{mMirrorLag, mMirrorCopies, mMirrorBroken, mMirrorSplit, mMirrorStopped, mMirrorRecords}
)

// mirrors caches the reports of the mirrors that write to this cluster.
type mirrors struct {
	mu sync.Mutex
	// load reads the reports, and spawn runs it in the background. They are nil until the node
	// serves.
	load  func() ([]meta.MirrorReport, error)
	spawn func(func())

	reports []meta.MirrorReport
	readAt  time.Time     // when the reports were read
	triedAt time.Time     // when the latest read began
	dueAt   time.Time     // when the first read since readAt began; zero if none has
	reading chan struct{} // not nil during a read; closed at its end
}

func (rep *Reporter) startMirrors(ctx context.Context, cluster wire.ClusterID) {
	m := &rep.mirrors
	m.mu.Lock()
	defer m.mu.Unlock()
	m.load = func() ([]meta.MirrorReport, error) {
		ctx, cancel := context.WithTimeout(ctx, mirrorsPatience)
		defer cancel()
		reports, err := rep.catalog.MirrorReports(ctx)
		isForeign := func(r meta.MirrorReport) bool { return !pairs.IsFor(&r, fmt.Sprintf("%016x", uint64(cluster))) }
		reports = slices.DeleteFunc(reports, isForeign)
		if err != nil || len(reports) == 0 {
			return nil, err
		}

		clock, err := rep.storeClock.current(ctx)
		for i := range reports {
			reports[i].ToLocal(clock)
		}
		return reports, err
	}
	m.spawn = func(read func()) {
		if ctx.Err() == nil {
			rep.background.Go(read)
		}
	}
}

// renew reads the reports if they are old, and waits for that at most as long as given.
func (m *mirrors) renew(ctx context.Context, search, wait time.Duration) {
	reading, began := m.beginRead(search)
	if reading == nil {
		return
	}
	// The wait counts from the start of the read, so a store that hangs delays few callers.
	ctx, cancel := context.WithDeadline(ctx, began.Add(wait))
	defer cancel()
	select {
	case <-reading:
	case <-ctx.Done():
	}
}

// beginRead starts a read if one is due. It returns the read in progress, or nil.
func (m *mirrors) beginRead(search time.Duration) (reading <-chan struct{}, began time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	pause := meta.MirrorReportEvery
	if len(m.reports) == 0 && m.dueAt.IsZero() {
		pause = search
	}
	if m.load != nil && m.reading == nil && time.Since(m.triedAt) >= pause {
		m.reading = make(chan struct{})
		m.triedAt = time.Now()
		m.dueAt = cmp.Or(m.dueAt, m.triedAt)
		m.spawn(m.read)
	}
	return m.reading, m.triedAt
}

func (m *mirrors) read() {
	reports, err := m.load()
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.reading)
	m.reading = nil
	if err != nil { // the node reports a failing store elsewhere
		return
	}
	m.reports = newestByName(reports)
	m.readAt = time.Now()
	m.dueAt = time.Time{}
}

// newestByName sorts the reports and keeps one for each name. A mirror whose own log was deleted
// and created again has two for a while, and Prometheus refuses a series that appears twice.
func newestByName(reports []meta.MirrorReport) []meta.MirrorReport {
	slices.SortFunc(reports, func(a, b meta.MirrorReport) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), b.Written.Compare(a.Written))
	})
	return slices.CompactFunc(reports, func(a, b meta.MirrorReport) bool { return a.Name == b.Name })
}

// current returns the mirrors without a request to the store.
func (m *mirrors) current() []health.Mirror {
	m.mu.Lock()
	defer m.mu.Unlock()
	// A report that only the cache has kept for long must not make its mirror look stopped.
	at := m.readAt
	if !m.dueAt.IsZero() && time.Since(m.dueAt) >= mirrorsPatience {
		at = time.Now()
	}
	all := make([]health.Mirror, 0, len(m.reports))
	for _, r := range m.reports {
		all = append(all, health.Mirror{
			Name:    r.Name,
			Source:  cmp.Or(r.Home, r.Source),
			Holder:  r.Holder,
			Stopped: r.Stopped(at),
			LagMS:   r.Lag(at).Milliseconds(),
			Copies:  r.Copies,
			Broken:  r.Broken,
			Split:   r.Split,

			SourceID:   r.Source,
			Patterns:   r.Given(),
			LagRecords: r.Records,
			Unmatched:  r.Unmatched,
			Unrevoked:  r.Unrevoked,
		})
	}
	return all
}

// ServeMirrors serves MirrorsPath.
func (rep *Reporter) ServeMirrors(w http.ResponseWriter, r *http.Request) {
	rep.mirrors.renew(r.Context(), searchForCommands, statusTimeout)
	respond.JSON(w, rep.mirrors.current())
}

// mirrorsToAssess returns the mirrors for an assessment of the cluster.
func (rep *Reporter) mirrorsToAssess(ctx context.Context, viewed, hasCopies bool) []health.Mirror {
	search := searchForScrapes
	switch {
	case hasCopies: // they would all count as unfollowed
		search = searchForCommands
	case viewed:
		search = searchForViewers
	}
	rep.mirrors.renew(ctx, search, scrapeTimeout)
	return rep.mirrors.current()
}

func (rep *Reporter) addMirrorMetrics(l *ours.List) {
	for _, m := range rep.mirrors.current() {
		l.Add(mMirrorLag, m.Lag().Seconds(), m.Name)
		l.Add(mMirrorCopies, float64(m.Copies), m.Name)
		l.Add(mMirrorBroken, float64(m.Broken), m.Name)
		l.Add(mMirrorSplit, float64(m.Split), m.Name)
		l.Add(mMirrorRecords, float64(m.LagRecords), m.Name)
		stopped := 0.0
		if m.Stopped {
			stopped = 1
		}
		l.Add(mMirrorStopped, stopped, m.Name)
	}
}
