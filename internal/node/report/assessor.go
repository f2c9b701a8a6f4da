package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
)

// The metrics and the dashboard of every node show one assessment of the whole cluster.
//
//  1. The first node by name that answers surveys the cluster, and the others copy its result. No
//     lease is needed, because a second survey does no harm. So any survivor pages for a log whose
//     own nodes are all dark.
//  2. Nothing runs unless a node was scraped lately, or somebody looks at a dashboard.
//  3. Each heartbeat carries a digest of its node's troubles, the signs. A survey follows each
//     change of the signs, and repeats while anything is wrong. A calm cluster needs next to none.
//  4. A survey reads only the metadata that has changed, and the pauses grow with the logs.
//
// Rejected: adding up the nodes' own views. They miss the logs whose nodes are all silent, and
// count the logs that have moved away.

// AssessmentPath serves an Assessed. With the parameter viewer, somebody is looking at it.
const AssessmentPath = "/btrlog/v1/assessment"

const (
	signsHeader = "Btrlog-Signs"
	noSigns     = "0"

	// scrapeInterest and viewInterest are how long a scrape and a viewer keep the assessment fresh.
	scrapeInterest, viewInterest = 70 * time.Second, 5 * time.Second
	// calmPause separates two surveys of a cluster that shows no sign of trouble, and has no
	// viewer.
	calmPause = 10 * time.Minute
	// copyPause separates two copies of a calm cluster's assessment.
	copyPause = 15 * time.Second
	// copyWait is how long a node holds a request for its assessment while it renews it.
	copyWait = askTimeout / 2
	// storePatience is how long a survey waits for the store before it does without.
	storePatience = 5 * time.Second
	// overdue is how long an assessment stays in use after its renewal was due.
	overdue = time.Minute
	// maxFormer bounds the logs that one assessment asks a node to review.
	maxFormer = 100
	// maxOvertaken bounds the logs whose archive one assessment asks a node to list.
	maxOvertaken = 500
	// listEvery is how often the surveys of a large cluster list its logs while all nodes answer.
	listEvery = time.Hour
)

// Assessed is an assessment, and what the nodes need besides.
type Assessed struct {
	*health.Assessment
	By protocol.NodeID `json:"by"`
	// Former lists logs that have left each node, of which it still has copies.
	Former map[protocol.NodeID][]protocol.LogID `json:"former,omitempty"`
	// Overtaken says for each node how far some logs are archived, which it does not know yet.
	Overtaken map[protocol.NodeID]map[protocol.LogID]protocol.LSN `json:"overtaken,omitempty"`
	// Outdated means that the signs have changed since the survey began.
	Outdated bool `json:"outdated,omitempty"`
}

// blind reports whether this node is cut off from most others, and the assessment may miss logs
// that are down: it was made without the list of logs, or before the node was cut off. The alerts
// take the minimum over the nodes, so such a node must report no findings.
func (a *Assessed) blind(v *Snapshot) bool {
	nodes := 1
	heard := 1
	for i := range v.Peers {
		if p := &v.Peers[i]; p.State != meta.Retired {
			nodes++
			if !p.Down {
				heard++
			}
		}
	}
	return 2*heard <= nodes && (a.FromNodes || 2*len(a.ByNode) > nodes)
}

// logSigns is what a node's own view says against its logs.
type logSigns struct {
	below, withoutQuorum, stuck int
	atRisk, damaged             bool
}

// assessor keeps the cluster's assessment.
type assessor struct {
	wake   chan struct{}
	memory survey.Memory // only keepAssessing uses it

	mu              sync.Mutex
	logs            logSigns
	own             string                     // this node's signs
	peers           map[protocol.NodeID]string // the others'
	scraped, viewed time.Time
	latest          *Assessed
	signs           string        // of the cluster, when the work on latest began
	at              time.Time     // when that work ended
	due             time.Time     // when latest was first found in need of renewal; zero if it is not
	renewed         chan struct{} // closed when latest changes
}

// current returns the assessment, or nil if there is none that can be trusted.
func (a *assessor) current() *Assessed {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.wanted() || !a.due.IsZero() && time.Since(a.due) > overdue {
		return nil
	}
	return a.latest
}

// wanted needs a.mu.
func (a *assessor) wanted() bool {
	return time.Since(a.scraped) < scrapeInterest || time.Since(a.viewed) < viewInterest
}

func (a *assessor) noteLogs(s logSigns) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.logs = s
}

// HasDamagedLogs reports whether the node's latest view of its logs has found a damaged one.
func (rep *Reporter) HasDamagedLogs() bool {
	rep.assessor.mu.Lock()
	defer rep.assessor.mu.Unlock()
	return rep.assessor.logs.damaged
}

// renewSigns digests what is wrong with this node.
func (rep *Reporter) renewSigns() {
	v := rep.host.Snapshot(Readiness)
	a := &rep.assessor
	troubles := string(rep.storeOf(v).Fault)
	for _, p := range rep.unready(v) {
		troubles += string(p.Kind)
	}
	if v.SpoiltObject != "" {
		troubles += string(health.ArchiveDamaged)
	}
	if len(v.ReplacedFiles) > 0 {
		troubles += string(health.RecordsReplaced)
	}
	troubles += strings.Join(v.MissingObjects, "")
	a.mu.Lock()
	defer a.mu.Unlock()
	a.own = noSigns
	if troubles != "" || a.logs != (logSigns{}) {
		h := fnv.New64a()
		_, _ = fmt.Fprint(h, troubles, a.logs) // a hash cannot fail
		a.own = fmt.Sprintf("%016x", h.Sum64())
	}
}

// AddSigns adds this node's signs to its reply to a heartbeat.
func (rep *Reporter) AddSigns(reply http.Header) {
	rep.assessor.mu.Lock()
	defer rep.assessor.mu.Unlock()
	reply.Set(signsHeader, cmp.Or(rep.assessor.own, noSigns))
}

// NoteWell records that a peer shows no signs, by the word of another node. The node no longer
// compares its clock with that peer's.
func (rep *Reporter) NoteWell(peer protocol.NodeID) {
	rep.NoteSigns(peer, http.Header{signsHeader: {noSigns}})
	rep.alerting.mu.Lock()
	defer rep.alerting.mu.Unlock()
	delete(rep.alerting.ahead, peer)
}

// ShowsSigns reports whether a reply to a heartbeat has signs of trouble.
func ShowsSigns(reply http.Header) bool { return reply.Get(signsHeader) != noSigns }

// NoteSigns records the signs in a peer's reply to a heartbeat.
func (rep *Reporter) NoteSigns(peer protocol.NodeID, reply http.Header) {
	a := &rep.assessor
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.peers == nil {
		a.peers = map[protocol.NodeID]string{}
	}
	a.peers[peer] = reply.Get(signsHeader)
}

// clusterSigns joins the signs of all nodes. A node that sends none is never calm. It needs a.mu.
func (a *assessor) clusterSigns(v *Snapshot) (signs string, calm bool) {
	var b strings.Builder
	own := cmp.Or(a.own, noSigns)
	fmt.Fprint(&b, own, v.Self.State)
	calm = own == noSigns
	for i := range v.Peers {
		if p := &v.Peers[i]; p.State != meta.Retired {
			fmt.Fprintln(&b, p.Incarnation, p.State, p.Down, p.Problem != "", a.peers[p.ID])
			calm = calm && !p.Down && p.Problem == "" && a.peers[p.ID] == noSigns
		}
	}
	return b.String(), calm
}

// pause returns how long the latest assessment is good for. It needs a.mu.
func (rep *Reporter) pause(v *Snapshot) time.Duration {
	a := &rep.assessor
	beat := rep.cfg.PeerInterval
	if a.latest == nil {
		return 0
	}
	signs, calm := a.clusterSigns(v)
	changed := signs != a.signs || a.latest.Outdated
	viewed := time.Since(a.viewed) < viewInterest
	calm = calm && !a.latest.Severity.Fails()
	if a.latest.By != rep.cfg.ID { // a copy costs next to nothing
		if changed || viewed || !calm {
			return beat / 2
		}
		return copyPause
	}
	work := time.Duration(a.latest.Protection.Logs) * time.Millisecond / 2
	switch {
	case changed:
		return beat/2 + work
	case viewed && !calm:
		return 2*beat + 2*work
	case viewed:
		return 3*beat + 10*work
	case !calm:
		return 8*beat + 2*work
	}
	return calmPause
}

// stale reports whether somebody needs a new assessment, and returns the cluster's signs.
func (rep *Reporter) stale() (stale bool, signs string) {
	v := rep.host.Snapshot(Watch)
	a := &rep.assessor
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.wanted() {
		// The next caller must not get an old one.
		a.latest = nil
		a.due = time.Time{}
		return false, ""
	}
	if !v.Serving() || time.Since(a.at) < rep.pause(v) {
		return false, ""
	}
	if a.due.IsZero() {
		a.due = time.Now()
	}
	signs, _ = a.clusterSigns(v)
	return true, signs
}

// assessment returns the cluster's assessment, or nil, and keeps it fresh for a while. If a renewal
// is due, it waits for that at most as long as given.
func (rep *Reporter) assessment(ctx context.Context, viewer bool, wait time.Duration) *Assessed {
	a := &rep.assessor
	a.mu.Lock()
	if viewer {
		a.viewed = time.Now()
	} else {
		a.scraped = time.Now()
	}
	renewed := a.renewed
	a.mu.Unlock()
	if stale, _ := rep.stale(); stale {
		select {
		case a.wake <- struct{}{}:
		default:
		}
		ctx, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		select {
		case <-renewed:
		case <-ctx.Done():
		}
	}
	return a.current()
}

// noteScrape prepares the assessment for a scrape. Only the first scrape waits for it.
func (rep *Reporter) noteScrape(ctx context.Context) {
	if rep.assessor.current() == nil {
		rep.assessment(ctx, false, scrapeTimeout)
	} else {
		rep.assessment(ctx, false, 0)
	}
}

// ServeAssessment serves AssessmentPath.
func (rep *Reporter) ServeAssessment(w http.ResponseWriter, r *http.Request) {
	latest := rep.assessment(r.Context(), r.URL.Query().Has("viewer"), copyWait)
	if latest == nil {
		respond.JSON(w, Assessed{By: rep.cfg.ID}) // the caller should not begin a survey of its own
		return
	}
	reply := *latest
	v := rep.host.Snapshot(Watch)
	a := &rep.assessor
	a.mu.Lock()
	signs, _ := a.clusterSigns(v)
	reply.Outdated = reply.Outdated || signs != a.signs
	a.mu.Unlock()
	respond.JSON(w, reply)
}

// keepAssessing renews the assessment whenever it is stale.
func (rep *Reporter) keepAssessing(ctx context.Context) {
	a := &rep.assessor
	ticker := time.NewTicker(rep.cfg.PeerInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-a.wake:
		}
		stale, signs := rep.stale()
		if !stale {
			continue
		}
		next := rep.assess(ctx)
		if next == nil || next.Assessment == nil {
			continue
		}
		if former := next.Former[rep.cfg.ID]; len(former) > 0 && (next.By == rep.cfg.ID || !next.Outdated) {
			rep.host.ReviewLogs(former...)
		}
		for log, archived := range next.Overtaken[rep.cfg.ID] {
			rep.host.Overtaken(log, archived)
		}
		a.mu.Lock()
		close(a.renewed)
		a.latest = next
		a.signs = signs
		a.at = time.Now()
		a.due = time.Time{}
		a.renewed = make(chan struct{})
		a.mu.Unlock()
	}
}

// assess copies the assessment of the first node that has one to give, or else makes it. It returns
// nil if the node stops.
func (rep *Reporter) assess(ctx context.Context) *Assessed {
	v := rep.host.Snapshot(Watch)
	a := &rep.assessor
	path := AssessmentPath
	a.mu.Lock()
	viewed := time.Since(a.viewed) < viewInterest
	if viewed {
		path += "?viewer"
	}
	earlier := slices.DeleteFunc(slices.Clone(v.Peers), func(p Peer) bool {
		return p.ID > rep.cfg.ID || p.State == meta.Retired || p.Down || p.Problem != "" || a.peers[p.ID] == ""
	})
	a.mu.Unlock()
	for _, p := range earlier {
		copied := new(Assessed)
		if rep.callLiving(ctx, &p.NodeRecord, path, copied) != nil {
			continue
		}
		// A peer that alone lacks the object store must not blind this node too. But a page must
		// not wait for this node's own try of the store.
		if copied.Assessment == nil || !copied.FromNodes || copied.Count(health.LogDown) > 0 ||
			rep.storeOf(v).Fault != "" {
			return copied
		}
	}
	s, err := rep.surveyAnyhow(ctx, v)
	if err != nil {
		return nil
	}
	s.Mirrors = rep.mirrorsToAssess(ctx, viewed, len(s.Copies) > 0)
	return &Assessed{Assessment: s.Health(), By: rep.cfg.ID, Former: s.Former(maxFormer),
		Overtaken: s.Overtaken(maxOvertaken)}
}

// surveyAnyhow surveys the cluster, if need be without the object store.
func (rep *Reporter) surveyAnyhow(ctx context.Context, v *Snapshot) (*survey.Survey, error) {
	cfg := survey.Config{Catalog: rep.catalog, Ask: rep.askLiving, Sleep: retry.Sleep, Timeout: storePatience,
		Memory: &rep.assessor.memory, Index: rep.index, ListedWithin: listEvery, Now: time.Now}
	fault := rep.storeOf(v)
	if fault.Fault != health.StoreLost && fault.Fault != health.StoreDown {
		s, err := survey.Take(ctx, cfg)
		var lost error
		if err == nil && !v.isAmong(s.Nodes) { // an emptied store must not look like a cluster without logs
			lost = rep.cfg.ConfirmStore(ctx)
		}
		switch {
		case lost != nil:
			fault = health.Store{Fault: health.StoreLost, Why: lost.Error()}
		case err == nil && len(s.Nodes) == 0:
			fault = health.Store{Fault: health.StoreDamaged, Why: "its listing of nodes/ is empty"}
		case err == nil:
			rep.host.SawNodes(len(s.Nodes))
			return s, nil
		case errors.Is(err, meta.ErrUnavailable):
			fault = health.Store{Fault: health.StoreDown, Why: err.Error()}
		default:
			fault = health.Store{Fault: health.StoreDamaged, Why: err.Error()}
		}
	}
	self := v.Self
	// The record may never have been read.
	self.ID = rep.cfg.ID
	self.Incarnation = v.Incarnation
	nodes := []meta.NodeRecord{self}
	for _, p := range v.Peers {
		nodes = append(nodes, p.NodeRecord)
	}
	slices.SortFunc(nodes, func(a, b meta.NodeRecord) int { return cmp.Compare(a.ID, b.ID) })
	return survey.FromNodes(ctx, cfg, nodes, fault)
}

// isAmong reports whether a listing has this node. If not, it may be that of another cluster.
func (v *Snapshot) isAmong(nodes []meta.NodeRecord) bool {
	return slices.ContainsFunc(nodes, func(r meta.NodeRecord) bool { return r.Incarnation == v.Incarnation })
}

// askLiving is like askAll, but does not wait for the nodes that ignore heartbeats.
func (rep *Reporter) askLiving(ctx context.Context, nodes []meta.NodeRecord) (survey.Answers, error) {
	return rep.ask(ctx, nodes, rep.callLiving)
}

// callLiving is like getFrom, but gives up as soon as the node counts as silent. Otherwise each
// node that has just gone dark would delay the page by askTimeout.
func (rep *Reporter) callLiving(ctx context.Context, r *meta.NodeRecord, path string, v any) error {
	if rep.silent(r) {
		return fmt.Errorf("node %s does not reply to heartbeats", r.ID)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for retry.Sleep(ctx, rep.cfg.PeerInterval/4) == nil {
			if rep.silent(r) {
				return
			}
		}
	}()
	return rep.getFrom(ctx, r, path, v)
}

// silent reports whether a node ignores heartbeats. One that fails them with an error status can
// still tell what is wrong.
func (rep *Reporter) silent(r *meta.NodeRecord) bool {
	return slices.ContainsFunc(rep.host.Snapshot(Watch).Peers, func(p Peer) bool {
		return p.Incarnation == r.Incarnation && p.HTTP == r.HTTP && p.Down && !p.Unwell
	})
}
