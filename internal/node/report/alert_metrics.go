package report

import (
	"cmp"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	ours "github.com/btrlog/btrlog/metrics"
)

// These metrics exist for the alerts in deploy/monitoring. None of them costs an append anything.
var (
	mPeerDown = gauge("btrlog_node_peer_down", "1", "1 for each node that does not reply to this node's "+
		"heartbeats. Healthy and retired nodes have no series. At most 100 nodes are shown.", "peer")
	mSkew = gauge("btrlog_node_clock_skew_seconds", "seconds", "How far this node's wall clock is ahead of the "+
		"median clock of the cluster; negative if it is behind. Differences below a second may show as 0.")
	mLatchedAge = gauge("btrlog_node_store_latched_age_seconds", "seconds",
		"Time since a disk error last stopped this node. There is no series if that never happened.")
	mArchiveFailing = gauge("btrlog_node_archive_failing_seconds", "seconds",
		"How long all attempts to archive have been failing; 0 while archiving works.")
	mAvailable = gauge("btrlog_node_disk_available_bytes", "bytes", "How much the shard's files can still grow: "+
		"the rest of its budget or its share of the file system's free space, whichever is less.", "shard")
	mOverloaded = counter("btrlog_node_overloaded_total", "requests",
		"Requests that were refused because a queue was full. Refusals because of a quota are not counted.", "shard")

	alertDescs = []*ours.Desc{mPeerDown, mSkew, mLatchedAge, mArchiveFailing, mAvailable, mOverloaded, mDiskLost,
		mDiskHung}
)

const (
	// maxPeerSeries bounds the series of mPeerDown.
	maxPeerSeries = 100
	// LatchedName is an empty file in the data directory. Its modification time is the time of the
	// last disk error that stopped the node.
	LatchedName = "latched"
	// freeSpaceTimeout bounds a scrape's wait for the file system.
	freeSpaceTimeout = 200 * time.Millisecond
)

// alerting holds what only the alerts' metrics need.
type alerting struct {
	latched time.Time // zero if no disk error is on record; set before the node serves

	mu      sync.Mutex
	ahead   map[protocol.NodeID]time.Duration // how far this node's clock is ahead of each peer's
	free    map[int]int64                     // the last answer of Host.FreeBytes
	pending chan struct{}                     // not nil while the file system is being asked
}

func (rep *Reporter) addAlertMetrics(l *ours.List, v *Snapshot) {
	down, skew := rep.peerView(v.Peers)
	for _, id := range down[:min(len(down), maxPeerSeries)] {
		l.Add(mPeerDown, 1, string(id))
	}
	l.Add(mSkew, skew.Seconds())
	if at := rep.alerting.latched; !at.IsZero() {
		l.Add(mLatchedAge, max(0, time.Since(at).Seconds()))
	}
	l.Add(mArchiveFailing, v.ArchiveFailing.Seconds())
	addDiskMetrics(l, v.Disks)
	free := rep.alerting.freeSpace(rep.host.FreeBytes)
	budget := v.ShardDiskBudget
	for i, t := range rep.shards {
		l.Add(mOverloaded, float64(v.Shards[i].Counts.Overloaded), strconv.Itoa(i))
		available, known := free[i]
		if p := t.metrics.last.Load(); p != nil && known {
			if budget > 0 {
				available = min(available, max(0, budget-int64(p.store.SegmentBytes)))
			}
			l.Add(mAvailable, float64(available), strconv.Itoa(i))
		}
	}
}

// peerView returns the peers that are down, and the skew of this node's clock against the others.
func (rep *Reporter) peerView(peers []Peer) (down []protocol.NodeID, skew time.Duration) {
	var up []protocol.NodeID
	for _, p := range peers {
		if !p.Down {
			up = append(up, p.ID)
		} else if p.State != meta.Retired {
			down = append(down, p.ID)
		}
	}

	var offsets []time.Duration
	rep.alerting.mu.Lock()
	defer rep.alerting.mu.Unlock()
	for _, id := range up {
		if d, ok := rep.alerting.ahead[id]; ok {
			offsets = append(offsets, d)
		}
	}
	return down, medianSkew(offsets)
}

// medianSkew takes a node's offsets from its peers, and returns its offset from the median of all
// clocks, including its own. Thus one wrong clock among three shows only on its own node. If the
// cluster is evenly split, either half may be wrong, so both halves report the difference.
func medianSkew(offsets []time.Duration) time.Duration {
	all := append(slices.Clone(offsets), 0)
	slices.Sort(all)
	middle := []time.Duration{all[(len(all)-1)/2], all[len(all)/2]}
	return slices.MaxFunc(middle, func(a, b time.Duration) int { return cmp.Compare(a.Abs(), b.Abs()) })
}

// NoteClock records a peer's clock from the Date header of its reply, which every release sends.
func (rep *Reporter) NoteClock(peer protocol.NodeID, reply http.Header, sent, received time.Time) {
	date, err := http.ParseTime(reply.Get("Date"))
	if err != nil {
		return
	}
	a := &rep.alerting
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ahead == nil {
		a.ahead = make(map[protocol.NodeID]time.Duration)
	}
	a.ahead[peer] = leastOffset(date, sent, received)
}

// leastOffset returns the smallest clock difference that explains a reply's date. The date is
// rounded down to a second, and was read at some time between sent and received. A slow reply
// therefore never looks like a wrong clock.
func leastOffset(date, sent, received time.Time) time.Duration {
	return max(0, sent.Sub(date.Add(time.Second))) + min(0, received.Sub(date))
}

// freeSpace returns the free bytes that ask reports. If the file system hangs, it returns the
// last answer, and at most one goroutine stays blocked.
func (a *alerting) freeSpace(ask func() map[int]int64) map[int]int64 {
	a.mu.Lock()
	if a.pending == nil {
		a.pending = make(chan struct{})
		go func() {
			free := ask()
			a.mu.Lock()
			defer a.mu.Unlock()
			close(a.pending)
			a.free, a.pending = free, nil
		}()
	}
	answered := a.pending
	a.mu.Unlock()
	select {
	case <-answered:
	case <-time.After(freeSpaceTimeout):
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.free
}

// readLatched finds out when a disk error last stopped the node.
func (a *alerting) readLatched(dir string) {
	if info, err := os.Stat(filepath.Join(dir, LatchedName)); err == nil {
		a.latched = info.ModTime()
	}
}

// MarkLatched leaves a note for the next start if a shard's store has failed. The process exits
// before any scrape can see the failure, and a supervisor restarts it within seconds. Without the
// note, a disk that fails now and then would go unnoticed.
func (rep *Reporter) MarkLatched() {
	if slices.ContainsFunc(rep.host.Snapshot(Vitals).Shards, func(s ShardSnapshot) bool { return s.Latched != nil }) {
		// If the disk refuses this too, the node is unlikely to start again, which is noticed.
		_ = os.WriteFile(filepath.Join(rep.cfg.Dir, LatchedName), nil, 0o600)
	}
}
