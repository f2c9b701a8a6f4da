package report

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
	ours "github.com/btrlog/btrlog/metrics"
)

// A node's own view of the protection of its logs. It needs neither the object store nor a request
// to another node. The node knows its own holes, and knows from heartbeats which peers are down. It
// assumes that a running peer stores every committed record. A peer that does not shows this in its
// own view. The view tells when the cluster needs a new assessment (assessor.go), and stands in
// while there is none.

// protectionEvery is the number of heartbeat intervals after which a node renews its view, even if
// no peer has failed or returned. With few logs, it does so every quickProtectionEvery intervals.
const protectionEvery, quickProtectionEvery = 4, 2

// logsPerInterval lengthens that pause for a shard with very many logs, so that the walks over them
// take less than one percent of a core.
const logsPerInterval = 5000

var (
	mBelowProfile = gauge("btrlog_node_logs_below_profile", "logs",
		"Logs of this node that are below their profile, or below their N and Qw if they have no profile.")
	mWithoutQuorum = gauge("btrlog_node_logs_without_quorum", "logs",
		"Logs of this node that cannot commit, and logs that have no node left to report them.")
	mBlockedByZone = gauge("btrlog_node_logs_blocked_by_zone_loss", "logs",
		"Logs of this node that should keep accepting appends after the loss of any one zone, and would not.")
	mBytesAtRisk = gauge("btrlog_node_bytes_at_risk", "bytes",
		"Committed, unarchived bytes in this node's logs that are on fewer than Qw living nodes.")
	mFindings = gauge("btrlog_cluster_findings", "1", "Logs or nodes of the whole cluster with each kind of finding "+
		"in 'btrlog cluster status'. Take the minimum, because a node that is cut off overstates or omits it.", "kind")

	protectionDescs = []*ours.Desc{mBelowProfile, mWithoutQuorum, mBlockedByZone, mBytesAtRisk}
)

// Protection is a node's view of the logs that it stores. More fields may be added.
type Protection struct {
	Sentence string `json:"sentence"`
	protection.Summary
	// Ensembles lists the worst first. Every running member reports an ensemble, so a sum over all
	// nodes must count each Key once.
	Ensembles []EnsembleProtection `json:"ensembles"`

	verdicts verdicts
}

// EnsembleProtection describes the logs that have the same nodes, write quorum and profile. Its
// Summary holds their margins and counts.
type EnsembleProtection struct {
	Key     string           `json:"key"` // the same on all members
	Nodes   []string         `json:"nodes"`
	Down    []string         `json:"down,omitempty"`
	Qw      int              `json:"qw"`
	Profile protocol.Profile `json:"profile,omitempty"`
	protection.Summary
	// Why says why logs are below their profile. BelowForMS is the time since this node noticed.
	Why        string `json:"below_profile,omitempty"`
	BelowForMS int64  `json:"below_profile_for_ms,omitempty"`
}

// ensembleKey identifies the logs of one EnsembleProtection.
type ensembleKey struct {
	peers   [protocol.MaxEnsemble]protocol.Incarnation // ascending, followed by zeros
	qw      uint8
	profile protocol.Profile
}

func keyOf(s *protocol.Settings) ensembleKey {
	k := ensembleKey{qw: s.Qw, profile: s.Survive}
	slices.Sort(k.peers[:copy(k.peers[:], s.Peers)])
	return k
}

// exposureKey identifies logs that have the same protection.
type exposureKey struct {
	ensembleKey
	holds, lacks, full bool
}

type exposure struct {
	logs          int
	held, lacking uint64 // in bytes
}

// exposures groups the logs of a shard. Ten thousand logs share a few entries.
type exposures map[exposureKey]exposure

func (x exposures) add(m *protocol.Shard, log protocol.LogID, full bool) {
	if k, e, ok := exposureOf(m, log, full); ok {
		sum := x[k]
		x[k] = exposure{sum.logs + 1, sum.held + e.held, sum.lacking + e.lacking}
	}
}

// exposureOf describes one log. It returns false if the node is not a member of the log.
func exposureOf(m *protocol.Shard, log protocol.LogID, full bool) (exposureKey, exposure, bool) {
	e, ok := m.Exposure(log)
	if !ok || !slices.Contains(e.Settings.Peers, m.Incarnation()) {
		return exposureKey{}, exposure{}, false
	}
	return exposureKey{keyOf(e.Settings), e.HeldBytes > 0, e.LackingBytes > 0, full},
		exposure{1, e.HeldBytes, e.LackingBytes}, true
}

// atRisk returns the bytes that are on fewer than qw nodes, if the given number of members answer.
func (x exposure) atRisk(answering, qw int) (bytes uint64) {
	if answering < qw {
		bytes += x.held
	}
	if answering-1 < qw {
		bytes += x.lacking
	}
	return bytes
}

// belowSince remembers when each ensemble fell below its profile, on the node's own clock.
type belowSince struct {
	mu    sync.Mutex // orders the updates; the shards read without it
	times atomic.Pointer[map[ensembleKey]protocol.Time]
}

func (b *belowSince) get() map[ensembleKey]protocol.Time {
	if times := b.times.Load(); times != nil {
		return *times
	}
	return nil
}

// watchProtection renews the view regularly, so that the node knows since when a log has been below
// its profile even if nobody asks.
func (rep *Reporter) watchProtection(ctx context.Context) {
	var seen *protocol.Living
	for i := 0; retry.Sleep(ctx, rep.cfg.PeerInterval) == nil; i++ {
		every := quickProtectionEvery
		if logs := rep.mostLogs(); logs > WalkSlice {
			every = max(protectionEvery, logs/logsPerInterval)
		}
		if v := rep.host.Snapshot(Vitals); v.Serving() && (v.Living != seen || i%every == 0) {
			seen = v.Living
			rep.Protection()
		}
		rep.renewSigns()
	}
}

// mostLogs returns the number of logs in the shard that has the most.
func (rep *Reporter) mostLogs() (most int) {
	for _, t := range rep.shards {
		most = max(most, int(t.metrics.Logs.Load()))
	}
	return most
}

// Protection returns the node's current view of its logs. The node must be serving.
func (rep *Reporter) Protection() Protection {
	rep.sampleShards()
	return rep.sampledProtection()
}

// sampledProtection computes the view from each shard's latest sample.
func (rep *Reporter) sampledProtection() Protection {
	rep.below.mu.Lock()
	defer rep.below.mu.Unlock()
	v := rep.host.Snapshot(Watch)
	p, now := Protection{Ensembles: []EnsembleProtection{}}, v.Now
	registry := map[protocol.Incarnation]Peer{v.Self.Incarnation: {NodeRecord: v.Self}}
	for _, peer := range v.Peers {
		registry[peer.Incarnation] = peer
	}
	ensembles := map[ensembleKey]*EnsembleProtection{}
	p.verdicts = verdicts{}
	stuck, doubtful := 0, false
	for _, t := range rep.shards {
		sample := t.metrics.last.Load()
		if sample == nil {
			continue
		}
		stuck, doubtful = stuck+sample.stuck, doubtful || sample.totals.Damaged > 0
		for k, x := range sample.exposures {
			l, ok := rep.model(k, v, registry)
			if !ok {
				continue
			}
			r := protection.Assess(&l)
			r.AtRiskBytes = x.atRisk(r.Answering, l.Qw)
			p.verdicts.note(k, &r)
			e := ensembles[k.ensembleKey]
			if e == nil {
				e = describeEnsemble(k.ensembleKey, l.Members)
				ensembles[k.ensembleKey] = e
			}
			e.Why = max(e.Why, r.Below) // any reason, but always the same
			e.Add(l.Goal, &r, x.logs)
			p.Add(l.Goal, &r, x.logs)
		}
	}
	times := map[ensembleKey]protocol.Time{}
	for k, e := range ensembles {
		if e.Why != "" {
			times[k] = cmp.Or(rep.below.get()[k], now)
			e.BelowForMS = max(1, time.Duration(now-times[k]).Milliseconds())
		}
		p.Ensembles = append(p.Ensembles, *e)
	}
	slices.SortFunc(p.Ensembles, func(a, b EnsembleProtection) int {
		return cmp.Or(cmp.Compare(b.Below, a.Below), cmp.Compare(a.Appends.Nodes, b.Appends.Nodes),
			cmp.Compare(a.Key, b.Key))
	})
	rep.below.times.Store(&times)
	rep.assessor.noteLogs(logSigns{p.Below, p.WithoutQuorum, stuck, p.AtRiskBytes > 0, doubtful})
	p.Sentence = p.Summary.Sentence()
	return p
}

// model returns a log that stands for all logs with the key k. Its first record stands for those
// that this node stores, and its second for those that it lacks. The result is false while the node
// knows nothing about one of the peers.
func (rep *Reporter) model(
	k exposureKey, v *Snapshot, registry map[protocol.Incarnation]Peer,
) (protection.Log, bool) {
	l := protection.Log{Goal: placement.GoalOf(k.profile), Qw: int(k.qw)}
	var top protocol.LSN
	if k.lacks {
		top = 2
	} else if k.holds {
		top = 1
	}
	zones := map[string]bool{}
	for _, inc := range k.peers {
		if inc == 0 {
			break
		}
		r, registered := registry[inc]
		m := protection.Member{Node: cmp.Or(string(r.ID), inc.String()), Zone: r.Zone, Host: r.Host}
		m.Committed, m.Held = top, []protocol.Extent{{From: 1, To: top}}
		switch down, _ := v.Living.Down(inc); {
		case inc == v.Incarnation:
			m.Node, m.Zone, m.Held[0].To, m.Full = string(rep.cfg.ID), rep.cfg.Zone, min(top, 1), k.full
		case down:
			m.Absent = "is down"
		case !registered:
			return l, false
		}
		if l.Members = append(l.Members, m); m.Zone != "" {
			zones[m.Zone] = true
		}
	}
	if k.profile == protocol.NoProfile { // nodes are not told a log's zones, so take those that it has
		l.Goal = placement.Goal{N: len(l.Members), Qw: l.Qw, Zones: len(zones)}
	}
	return l, true
}

func describeEnsemble(k ensembleKey, members []protection.Member) *EnsembleProtection {
	e := &EnsembleProtection{Qw: int(k.qw), Profile: k.profile}
	parts := []string{placement.Goal{N: len(members), Qw: e.Qw, Survive: k.profile}.String()}
	for i, m := range members {
		parts, e.Nodes = append(parts, k.peers[i].String()), append(e.Nodes, m.Node)
		if m.Absent != "" {
			e.Down = append(e.Down, m.Node)
		}
	}
	slices.Sort(e.Nodes)
	slices.Sort(e.Down)
	e.Key = strings.Join(parts, " ")
	return e
}

// ServeProtection serves Protection as JSON.
func (rep *Reporter) ServeProtection(w http.ResponseWriter, _ *http.Request) {
	respond.JSON(w, rep.Protection())
}

// addProtectionMetrics adds the cluster's assessment. Without one, it falls back on the node's own
// view, from the samples that the scrape has just taken.
func (rep *Reporter) addProtectionMetrics(l *ours.List, v *Snapshot) {
	var p *protection.Summary
	if a := rep.assessor.current(); a != nil {
		p = a.ByNode[string(rep.cfg.ID)]
		if !a.blind(v) {
			for _, k := range health.Kinds {
				l.Add(mFindings, float64(a.Count(k)), string(k))
			}
		} else if !a.FromNodes {
			p = nil // it is out of date
		}
	}
	if own := rep.sampledProtection(); p == nil {
		p = &own.Summary
	}
	l.Add(mBelowProfile, float64(p.Below))
	l.Add(mWithoutQuorum, float64(p.WithoutQuorum))
	l.Add(mBlockedByZone, float64(p.BlockedByZoneLoss))
	l.Add(mBytesAtRisk, float64(p.AtRiskBytes))
}
