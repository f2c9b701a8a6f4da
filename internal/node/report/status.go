package report

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/lst"
)

// StatusPath serves Status as JSON. With the query ?log=ID, it lists only that log.
const StatusPath = "/btrlog/v1/status"

// Status describes a node for operators and monitoring tools. It is served at StatusPath. More
// fields may be added.
type Status struct {
	Identity
	Address    string         `json:"address"`
	Process    string         `json:"process,omitempty"` // changes with each start
	UptimeMS   int64          `json:"uptime_ms"`
	Durability string         `json:"durability"`        // the disk write mode; see also LogStatus.Durability
	Ready      string         `json:"ready"`             // "ready", or why not
	DiskBudget int64          `json:"disk_budget_bytes"` // total for all shards; 0 means no limit
	Flush      FlushStatus    `json:"flush"`
	Pack       PackStatus     `json:"pack"`
	Collect    CollectStatus  `json:"collect"`
	Peers      []PeerStatus   `json:"peers"`
	HTTP       HTTPStatus     `json:"http"`
	Security   SecurityStatus `json:"security"`
	Heal       heal.Status    `json:"heal,omitzero"`
	// Problems lists all reasons why the node is not ready. Store is the object store as the node
	// sees it. Record has the rest of the node's record in the metadata.
	Problems []Problem    `json:"problems,omitempty"`
	Store    health.Store `json:"object_store"`
	Record   NodeRecord   `json:"record,omitzero"`
	// Repairs lists the latest repairs, in which other nodes supplied records for damaged logs.
	Repairs []Repair      `json:"repairs,omitempty"`
	Detail  []ShardStatus `json:"shard_status"`
	// Disks describes the data directories.
	Disks []datadir.State `json:"disks,omitempty"`
	// ReplacedFiles hold committed records that their logs have replaced.
	ReplacedFiles []string `json:"replaced_files,omitempty"`
	// MissingObjects describes the objects that the node has found the bucket to have lost.
	MissingObjects []string `json:"missing_objects,omitempty"`
	// SpoiltObject describes an archived object that has failed a check within the last hour.
	SpoiltObject string `json:"damaged_object,omitempty"`
	// Hazards lists what is unsafe in the node's set-up, and was not accepted.
	Hazards []hazard.Found `json:"unsafe,omitempty"`
}

// FlushStatus reports on archiving.
type FlushStatus struct {
	Done        uint64           `json:"done"`
	Failed      uint64           `json:"failed"`
	Running     int64            `json:"running"`
	Pending     int64            `json:"pending"`   // ranges of committed records that are not archived
	Snapshots   uint64           `json:"snapshots"` // completed failure snapshots
	LastError   string           `json:"last_error,omitempty"`
	LastErrorAt *time.Time       `json:"last_error_at,omitempty"`
	Store       string           `json:"store"`
	Archive     archive.Counters `json:"archive"`
}

// HTTPStatus counts the messages exchanged over HTTP.
type HTTPStatus struct {
	Running, Bytes                       int64
	Served, Refused, Malformed, Timeouts uint64
}

// ShardStatus describes one shard.
type ShardStatus struct {
	Shard    int          `json:"shard"`
	Port     uint16       `json:"port"`
	Problem  string       `json:"problem,omitempty"`
	Counters ShardCounts  `json:"counters"`
	Core     shard.Stats  `json:"core"`
	Store    StoreStatus  `json:"store"`
	Socket   SocketStatus `json:"socket"`
	Parked   int          `json:"parked_reads"`
	Logs     []LogStatus  `json:"logs"`
	// Plain has the logs that a brief status leaves out of Logs.
	Plain []PlainLogs `json:"plain_logs,omitempty"`
	// Forgetful means that the shard's disk has lost data, perhaps whole logs.
	Forgetful bool `json:"forgetful,omitempty"`
	// Stalled means that the shard's disk hangs, or that it waits for a store. Problem says which.
	Stalled bool `json:"stalled,omitempty"`
	// LeftLogs lists the logs that have moved to other nodes, but only while the node finds the
	// object store failing. A survey may then have no other way to learn where they went. At other
	// times the list is omitted, because it grows with every move.
	LeftLogs []LogStatus `json:"left_logs,omitempty"`
	// MoreLogs is the HTTP path of the next page of logs, if there is one.
	MoreLogs string `json:"more_logs,omitempty"`

	// These hold the result of a logWalk, in any order. Other callers may share them.
	ids  chunks[protocol.LogID]
	logs chunks[LogStatus]
	left chunks[LogStatus] // logs that have moved to other nodes; the other lists omit them
}

// ShardCounts holds a shard's counters. The counts begin when the node starts.
type ShardCounts struct {
	Messages, Batches, BadPackets, OtherCluster, OtherVersion, Unexpected uint64
	Forwarded, Overloaded, InboxRefused, Unanswered                       uint64
}

// StoreStatus describes a shard's store.
type StoreStatus struct {
	Directory string
	lst.Stats
	// NoSpace and IndexDamage replace the error fields of lst.Stats with text, because JSON cannot
	// encode errors.
	NoSpace, IndexDamage string `json:",omitempty"`
	Start                string `json:"start"`
}

// SocketStatus describes a shard's socket.
type SocketStatus struct {
	ring.Stats
	LastSendError string `json:",omitempty"` // replaces the error, which JSON cannot encode
}

func socketOf(s ring.Stats) SocketStatus {
	out := SocketStatus{Stats: s}
	if s.LastSendError != nil {
		out.LastSendError, out.Stats.LastSendError = s.LastSendError.Error(), nil
	}
	return out
}

// LogStatus describes one log on one node.
type LogStatus struct {
	Log             string           `json:"log"`
	Name            string           `json:"name"`
	Durability      string           `json:"durability"`
	Promised        protocol.Epoch   `json:"promised"`
	Activated       protocol.Epoch   `json:"activated"`
	Start           protocol.LSN     `json:"start"`
	Committed       protocol.LSN     `json:"committed"`
	ArchivedThrough protocol.LSN     `json:"archived_through"`
	DroppedThrough  protocol.LSN     `json:"dropped_through"`
	Highest         protocol.LSN     `json:"highest"`
	Deleted         bool             `json:"deleted,omitempty"`
	Damaged         []protocol.Range `json:"damaged,omitempty"`
	// DoubtFrom, if not zero, is the first LSN from which the node may have lost records. Unsure
	// means that the node has also forgotten which epoch it promised. The node rejoins the log
	// after reading the log's metadata.
	DoubtFrom  protocol.LSN     `json:"doubt_from,omitempty"`
	Unsure     bool             `json:"unsure,omitempty"`
	IdleMS     int64            `json:"idle_ms"`
	Unarchived uint64           `json:"unarchived_bytes"`  // stored above archived_through, committed or not
	Missing    []protocol.Range `json:"missing,omitempty"` // gaps in this node's records above archived_through
	// Held lists the node's copies above archived_through. MoreHeld means that there are more.
	Held     []protocol.Extent `json:"held,omitempty"`
	MoreHeld bool              `json:"more_held,omitempty"`
	// BelowForMS is how long the node has seen logs of this ensemble below their profile.
	BelowForMS int64 `json:"below_profile_for_ms,omitempty"`
	// FencedForMS is how long the node has known Promised to exceed Activated.
	FencedForMS int64 `json:"fenced_for_ms,omitempty"`
	// Peers holds the incarnations of the activated epoch's nodes, separated by spaces. Qw and
	// Profile are of that epoch too.
	Peers   string           `json:"peers,omitempty"`
	Qw      int              `json:"qw,omitempty"`
	Profile protocol.Profile `json:"profile,omitempty"`

	id       protocol.LogID
	peers    []protocol.Incarnation
	flushAge uint32 // in milliseconds
}

// InDoubt reports whether the node has lost data, and cannot tell where the log ends (D1).
func (l *LogStatus) InDoubt() bool {
	beyondEnd := func(r protocol.Range) bool { return r.To > max(l.Committed, l.Highest, l.ArchivedThrough) }
	return l.DoubtFrom != 0 || slices.ContainsFunc(l.Damaged, beyondEnd)
}

// status returns the shard's status without the logs, which logWalk adds. It runs on the shard's
// thread. The result shares no memory with the state machine.
func (t *Shard) status(now protocol.Time) ShardStatus {
	local := t.thread.Local()
	s := ShardStatus{
		Shard: t.index, Port: local.Port, Core: t.core.Stats(), Socket: socketOf(local.Socket), Parked: local.Parked,
		Forgetful: t.core.Forgetful(),
		Counters:  local.Counts,
		Store:     StoreStatus{Directory: t.dir, Stats: t.core.Store().Stats(), Start: startOf(t.recovery)},
	}
	s.Counters.Unanswered += local.Unsent
	if err := s.Store.Stats.NoSpace; err != nil {
		s.Store.NoSpace, s.Store.Stats.NoSpace = err.Error(), nil
	}
	if err := s.Store.Stats.IndexDamage; err != nil {
		s.Store.IndexDamage, s.Store.Stats.IndexDamage = err.Error(), nil
	}
	return s
}

// startOf summarizes a store's recovery in words.
func startOf(r *lst.RecoveryReport) string {
	if r.Created {
		return "created"
	}
	s := fmt.Sprintf("recovered %d files in %v, %d records replayed",
		r.Segments, r.Elapsed.Round(time.Millisecond), r.ReplayedRecords)
	if r.CutFile != "" {
		s += fmt.Sprintf("; a torn tail of %d bytes was cut at offset %d of %s (%s)",
			r.CutBytes, r.CutOffset, r.CutFile, r.CutReason)
	}
	return s
}

// statusTimeout bounds the wait for a shard's answer.
const statusTimeout = 2 * time.Second

// walkTimeoutPerLog is what each log of a shard adds to that.
const walkTimeoutPerLog = 20 * time.Microsecond

var noReply = fmt.Sprintf("no answer within %v", statusTimeout)

// statusQuery requests a shard's status, including some or all of its logs.
type statusQuery struct {
	all    bool
	brief  bool
	logs   []protocol.LogID
	ids    bool               // for ShardStatus.ids
	answer chan<- ShardStatus // buffered, so the shard never waits for the reader
}

func (t *Shard) answer(now protocol.Time, q *statusQuery) {
	if q.all {
		t.statuses.ask(now, t, q.answer)
		return
	}
	if q.brief {
		t.briefs.ask(now, t, q.answer)
		return
	}
	if q.ids {
		t.ids.ask(now, t, q.answer)
		return
	}
	s := t.status(now)
	for _, id := range q.logs {
		if l, ok := t.core.Log(id); ok && !l.Left { // else it has gone meanwhile
			s.Logs = append(s.Logs, t.describeLog(&l, now))
		}
	}
	q.answer <- s
}

// Status returns the status of the node and all its shards. If a shard does not reply in time, its
// Problem field says so.
func (rep *Reporter) Status() Status {
	s := rep.status(statusQuery{all: true})
	s.joinLogs()
	return s
}

// joinLogs turns the results of the shards' walks into sorted lists.
func (s *Status) joinLogs() {
	for i := range s.Detail {
		d := &s.Detail[i]
		d.Logs, d.logs = slices.Concat(d.logs...), nil
		slices.SortFunc(d.Logs, func(a, b LogStatus) int { return cmp.Compare(a.id, b.id) })
		d.Logs = slices.CompactFunc(d.Logs, func(a, b LogStatus) bool { return a.id == b.id }) // see LogIDs
		if s.Store.Fault != "" {
			d.LeftLogs = slices.Concat(d.left...)
		}
	}
}

// status sends the same query to every shard.
func (rep *Reporter) status(q statusQuery) Status {
	v := rep.host.Snapshot(Everything)
	s := Status{
		Identity: v.Identity, Address: v.Address, Process: fmt.Sprintf("%016x", rep.cfg.Process),
		UptimeMS: v.Uptime.Milliseconds(), Durability: rep.cfg.Durability, Ready: "ready",
		DiskBudget: rep.cfg.DiskBudget,
		Flush:      v.Flush, Pack: v.Pack, Collect: v.Collect, HTTP: v.HTTP, Security: v.Security, Heal: v.Heal,
		ReplacedFiles: v.ReplacedFiles, MissingObjects: v.MissingObjects, Hazards: v.Hazards,
		SpoiltObject: v.SpoiltObject,
		Repairs:      v.Repairs, Disks: v.Disks, Peers: make([]PeerStatus, 0, len(v.Peers)),
	}
	for _, p := range v.Peers {
		s.Peers = append(s.Peers, PeerStatus{Node: string(p.ID), Incarnation: p.Incarnation.String(), Down: p.Down,
			Problem: p.Problem, Record: recordOf(&p.NodeRecord), Hearsay: p.Hearsay})
	}
	store := rep.storeOf(v)
	s.Problems, s.Store, s.Record = rep.unready(v), store, recordOf(&v.Self)
	if err := firstOf(s.Problems); err != nil {
		s.Ready = err.Error()
	}
	answers := make([]chan ShardStatus, len(rep.shards))
	for i, t := range rep.shards {
		if i < len(v.Shards) && v.Shards[i].Stalled {
			// An idle shard would answer, but its copies must not count.
			answers[i] = make(chan ShardStatus, 1)
			answers[i] <- ShardStatus{Shard: i, Problem: stallOf(&v.Shards[i]), Stalled: true}
			continue
		}
		answers[i] = t.ask(q)
	}
	timeout := time.After(statusTimeout + time.Duration(rep.mostLogs())*walkTimeoutPerLog)
	expired := false
	for i, c := range answers {
		if expired {
			select {
			case got := <-c:
				s.Detail = append(s.Detail, got)
			default:
				s.Detail = append(s.Detail, ShardStatus{Shard: i, Problem: noReply})
			}
			continue
		}
		select {
		case got := <-c:
			s.Detail = append(s.Detail, got)
		case <-timeout:
			expired = true
			s.Detail = append(s.Detail, ShardStatus{Shard: i, Problem: noReply})
		}
	}
	return s
}

// wait sends a query and waits for the reply.
func (t *Shard) wait(q statusQuery) ShardStatus {
	select {
	case s := <-t.ask(q):
		return s
	case <-time.After(statusTimeout):
		return ShardStatus{Shard: t.index, Problem: noReply}
	}
}

// ask sends a query and returns the channel for the reply.
func (t *Shard) ask(q statusQuery) chan ShardStatus {
	c := make(chan ShardStatus, 1)
	q.answer = c
	t.thread.Post(Query{Answer: func(now protocol.Time) { t.answer(now, &q) }, Abandon: func() { t.failStatus(c) }})
	return c
}

func (t *Shard) failStatus(c chan<- ShardStatus) {
	c <- ShardStatus{Shard: t.index, Problem: "the shard has stopped or hangs"}
}

// encodedStatus briefly caches the reply of StatusPath if a shard has many logs. The shard's own
// result is cached then too, and sorting and encoding it again would only cost time and memory.
type encodedStatus struct {
	mu   sync.Mutex
	text []byte // nil if nothing is cached; never modified
}

// ServeStatus serves StatusPath.
func (rep *Reporter) ServeStatus(w http.ResponseWriter, r *http.Request) {
	if id := r.URL.Query().Get("log"); id != "" {
		rep.serveLogStatus(w, id)
		return
	}
	if query := r.URL.Query(); query.Has(briefParameter) {
		respond.JSON(w, rep.BriefStatus(parsePeers(query.Get(withParameter))...))
		return
	}
	text := rep.encodeStatus()
	respond.Begin(w, "application/json")
	_, _ = w.Write(text) // fails only if the client has left
}

// encodeStatus returns Status as JSON. Other callers may share the result.
func (rep *Reporter) encodeStatus() []byte {
	e := &rep.encoded
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.text != nil {
		return e.text
	}
	s := rep.Status()
	var b bytes.Buffer
	respond.Print(&b, s)
	// Cache an incomplete status too, or every request would wait for a hung shard in turn.
	if slices.ContainsFunc(s.Detail, func(d ShardStatus) bool { return len(d.Logs) > WalkSlice || d.Problem != "" }) {
		e.text = b.Bytes()
		time.AfterFunc(pageAge, func() {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.text = nil
		})
	}
	return b.Bytes()
}

// PageLogs is how many logs a page of /status shows.
const PageLogs = 1000

// pages briefly caches the log IDs and the latest page of /status if there are many logs. A shard
// then describes at most one page of logs, however often the page is requested.
type pages struct {
	mu    sync.Mutex
	until time.Time
	ids   [][]protocol.LogID // of each shard, in order
	after string             // names the page
	text  []byte
}

// pageAge is how long pages and the encoded status are kept.
const pageAge = time.Second

// ServePage serves one page of logs for human readers, starting after the log named in the query.
// Programs use StatusPath, which lists all logs.
func (rep *Reporter) ServePage(w http.ResponseWriter, r *http.Request) {
	p, after := &rep.pages, r.URL.Query().Get("after")
	p.mu.Lock()
	if kept := time.Now().Before(p.until); !kept || after != p.after {
		s := rep.page(after, !kept)
		var b bytes.Buffer
		respond.Print(&b, s)
		p.after, p.text = after, b.Bytes()
	}
	text := p.text
	p.mu.Unlock()
	respond.Begin(w, "application/json")
	_, _ = w.Write(text) // fails only if the client has left
}

// page builds a page, and reloads the log IDs if the flag fresh is set. The caller must lock
// rep.pages.
func (rep *Reporter) page(after string, fresh bool) Status {
	p, s := &rep.pages, rep.status(statusQuery{ids: fresh})
	if fresh {
		p.ids = make([][]protocol.LogID, len(s.Detail))
	}
	logs, incomplete := 0, false
	for i := range s.Detail {
		d := &s.Detail[i]
		if fresh {
			all := slices.Concat(d.ids...)
			slices.Sort(all)
			p.ids[i] = slices.Compact(all)
		}
		ids := p.ids[i]
		logs += len(ids)
		ids = ids[sort.Search(len(ids), func(i int) bool { return ids[i].String() > after }):]
		if len(ids) > PageLogs {
			ids = ids[:PageLogs]
			d.MoreLogs = "/status?after=" + ids[PageLogs-1].String()
		}
		for some := range slices.Chunk(ids, WalkSlice) {
			if d.Problem == "" {
				got := rep.shards[i].wait(statusQuery{logs: some})
				d.Logs, d.Problem = append(d.Logs, got.Logs...), got.Problem
			}
		}
		incomplete = incomplete || d.Problem != ""
	}
	// Cache an incomplete page too, or every request would wait for a hung shard in turn.
	if fresh && (logs > WalkSlice || incomplete) {
		p.until = time.Now().Add(pageAge)
	}
	return s
}

// Identity describes a node. It is the reply to a heartbeat too.
type Identity struct {
	Node        protocol.NodeID `json:"node"`
	Incarnation string          `json:"incarnation"` // 16 hex digits
	Cluster     string          `json:"cluster_id"`  // 16 hex digits
	Zone        string          `json:"zone,omitempty"`
	Root        string          `json:"root"`  // prefix of the cluster's keys in the store that the node serves
	Ports       []int           `json:"ports"` // UDP port of each shard
	Shards      int             `json:"shards"`
	// ListingLagMS is the maximum time by which the object store's listings may lag behind its
	// writes.
	ListingLagMS int64 `json:"listing_lag_ms"`
	// Version is the node's release, and NewestLevel is the highest format level that it supports.
	// Level is the cluster's format level as last seen by the node.
	Version     string        `json:"version"`
	NewestLevel release.Level `json:"newest_format_level"`
	Level       release.Level `json:"format_level"`
	// Auth says how the node treats callers without credentials.
	Auth AuthMode `json:"auth"`
	// KeepsCopiesApart asks clients to place no write quorum of a log on the node's machine.
	KeepsCopiesApart bool `json:"keeps_copies_apart,omitempty"`
	// Unsafe names the hazards of Status.Hazards. Clients create no log on a node that has one.
	Unsafe hazard.Set `json:"unsafe_names,omitempty"`
}

// AuthMode says how a node treats callers without credentials.
type AuthMode string

// The modes of a node.
const (
	// AuthRequired means that a caller without credentials sees only the node's health.
	AuthRequired AuthMode = "required"
	// AuthTransitional means that the node checks credentials, but allows a caller without
	// credentials to do anything.
	AuthTransitional AuthMode = "transitional"
	// AuthInsecure means that the node has no credentials and is reachable from other hosts.
	AuthInsecure AuthMode = "insecure"
	// AuthLoopback means that the node has no credentials and is reachable only from its own host.
	AuthLoopback AuthMode = "loopback"
)

// SecurityStatus describes a node's credentials, and counts what the node has refused since it
// started.
type SecurityStatus struct {
	// Warnings lists what an operator must fix, such as a certificate that expires soon.
	Warnings []string `json:"warnings,omitempty"`
	// LackingMirror has the subjects that will need the right "mirror" at format level 7, and when
	// each has last done what needs it.
	LackingMirror map[string]time.Time `json:"lacking_mirror,omitempty"`
	// Expires holds the expiry times of the node's certificate (key "certificate") and of its
	// longest-lived CA (key "ca").
	Expires        map[string]time.Time `json:"expires,omitempty"`
	PolicyRevision int64                `json:"policy_revision"`
	PolicyAgeMS    int64                `json:"policy_age_ms"`
	Sessions       int                  `json:"sessions"`
	// Anonymous counts the requests and packets that had no credentials but were accepted in
	// transitional mode.
	Anonymous uint64 `json:"anonymous"`
	// Denied counts refused requests and Dropped counts dropped packets, each by reason. Both omit
	// reasons that never occurred.
	Denied        map[string]uint64 `json:"denied,omitempty"`
	Dropped       map[string]uint64 `json:"dropped,omitempty"`
	AuditFailures uint64            `json:"audit_failures"`
	// KeyFetchFailures counts the failed fetches of keys, by issuer.
	KeyFetchFailures map[string]uint64 `json:"key_fetch_failures,omitempty"`
}

// CollectStatus reports on garbage collection. The counts begin when the node starts.
type CollectStatus struct {
	Rounds      uint64     `json:"rounds"`
	Deleted     uint64     `json:"deleted"` // objects
	Expired     uint64     `json:"expired"` // trim points that retention moved
	Failed      uint64     `json:"failed"`  // logs that a round could not finish
	LastError   string     `json:"last_error,omitempty"`
	LastErrorAt *time.Time `json:"last_error_at,omitempty"`
}

// PackStatus reports on packing. The counts begin when the node starts.
type PackStatus struct {
	Packs   uint64 `json:"packs"`   // written
	Packed  uint64 `json:"packed"`  // ranges in the packs written
	Merged  uint64 `json:"merged"`  // packs merged into new objects
	Deleted uint64 `json:"deleted"` // packs, after merging
}

// Repair describes the records that another node supplied to repair a damaged log.
type Repair struct {
	Log     string          `json:"log"` // its name
	Records int             `json:"records"`
	From    protocol.NodeID `json:"from"`
	At      time.Time       `json:"at"` // of the last record
}

// PeerStatus is one node's view of another node.
type PeerStatus struct {
	Node        string     `json:"node"`
	Incarnation string     `json:"incarnation"`
	Down        bool       `json:"down"`
	Problem     string     `json:"problem,omitempty"` // why the last heartbeat failed
	Record      NodeRecord `json:"record,omitzero"`
	// Hearsay means that the node sends this peer no heartbeats, because the healer's leader says
	// that it is well.
	Hearsay bool `json:"hearsay,omitempty"`
}

// KnownLogs lists the logs of all shards, including those that the node has left. The list is
// incomplete if a shard has not replied in time.
func (rep *Reporter) KnownLogs() (known []collect.Known, complete bool) {
	complete = true
	for _, s := range rep.Status().Detail {
		complete = complete && s.Problem == ""
		for i := range s.Logs {
			l := &s.Logs[i]
			known = append(known, collect.Known{
				Shard:      s.Shard,
				ID:         l.id,
				Name:       l.Name,
				Peers:      l.peers,
				Promised:   l.Promised,
				Activated:  l.Activated,
				Unarchived: l.Unarchived,
				Archived:   l.ArchivedThrough,
				FlushAgeMS: l.flushAge,
				Deleted:    l.Deleted,
				Blank:      l.Activated == 0 && l.Highest == 0 && !l.Deleted,
			})
		}
		for _, l := range slices.Concat(s.left...) {
			known = append(known, collect.Known{Shard: s.Shard, ID: l.id, Left: true})
		}
	}
	return known, complete
}
