package report

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Answer converts a status into the input of a survey.
func (s *Status) Answer() *survey.Answer {
	a := &survey.Answer{Logs: map[protocol.LogID]survey.Copy{}, Uptime: time.Duration(s.UptimeMS) * time.Millisecond,
		Left: map[protocol.LogID]survey.Copy{}, Process: s.Process, LostDisks: lostDisks(s.Disks),
		ReplacedFiles: s.ReplacedFiles, Missing: s.MissingObjects, Hazards: s.Hazards,
		KeepsCopiesApart: s.KeepsCopiesApart, SpoiltObject: s.SpoiltObject}
	s.addReadiness(a)
	s.addCredentials(a)
	s.addHealer(a)
	for i := range s.Detail {
		d := &s.Detail[i]
		a.Incomplete, a.Other.Full = a.Incomplete || d.Problem != "", a.Other.Full || d.Core.Full
		a.Stalled = a.Stalled || d.Stalled
		if d.Forgetful {
			a.Other.DoubtFrom = 1
		}
		if a.NotReady == "" && d.Problem != "" {
			a.NotReady = fmt.Sprintf("shard %d: %s", d.Shard, d.Problem)
		}
		logs := 0
		for l := range d.All() {
			logs++
			if id, ok := l.ID(); ok && l.Deleted {
				a.Deleted = append(a.Deleted, id)
			} else if ok {
				a.Logs[id] = l.copy(d.Core.Full)
			}
		}
		if logs > WalkSlice || d.Problem != "" {
			a.Cached = time.Duration(walkAge) + pageAge
		}
		for j := range d.LeftLogs {
			l := &d.LeftLogs[j]
			if id, ok := l.ID(); ok {
				a.Left[id] = l.copy(false)
			}
		}
	}
	return a
}

func (s *Status) addReadiness(a *survey.Answer) {
	if s.Ready != "ready" {
		a.NotReady = s.Ready
	}
	part, _, _ := strings.Cut(s.Ready, ": ")
	a.OnlyStore = part == "object store" || part == "archive" // these come last
	a.Store = s.Store
	for _, p := range s.Problems {
		switch p.Kind {
		case StoreLatched:
			a.Unfit = "has a disk that has failed"
		case CredentialsExpired:
			a.Unfit = survey.Expired
		case CredentialsRevoked:
			a.Unfit = survey.Revoked
		}
	}
}

func (s *Status) addCredentials(a *survey.Answer) {
	a.Warnings = s.Security.Warnings
	a.Refuses = map[protocol.NodeID]string{}
	for _, at := range s.Security.Expires {
		if a.Expires.IsZero() || at.Before(a.Expires) {
			a.Expires = at
		}
	}
	for _, p := range s.Peers {
		switch reason, found := auth.ReadPeerProblem(p.Problem, string(p.Node)); {
		case found && reason == auth.Revoked:
			a.Refuses[protocol.NodeID(p.Node)] = survey.Revoked
		case found && reason == auth.Expired:
			a.Refuses[protocol.NodeID(p.Node)] = survey.Expired
		}
	}
}

func (s *Status) addHealer(a *survey.Answer) {
	h := &s.Heal
	a.Leads = h.Leader == s.Node
	a.Healer = health.Healer{Waiting: h.Waiting, Blocked: h.Blocked, Stuck: h.Stuck}
	if len(h.Blockers) > 0 {
		a.Healer.Blocker = h.Blockers[0].Log + ": " + h.Blockers[0].Why
	}
}

// copy converts the status of a log.
func (l *LogStatus) copy(full bool) survey.Copy {
	return survey.Copy{Report: l.report(full), Activated: l.Activated, Promised: l.Promised,
		BelowFor:  time.Duration(l.BelowForMS) * time.Millisecond,
		FencedFor: time.Duration(l.FencedForMS) * time.Millisecond,
		Name:      l.Name, Start: l.Start, Peers: l.Members(), Qw: l.Qw, Profile: l.Profile,
		Memory: strings.HasPrefix(l.Durability, "memory")}
}

// ID returns the log's id, or false if the node has sent a malformed one.
func (l *LogStatus) ID() (protocol.LogID, bool) {
	if l.id != 0 {
		return l.id, true
	}
	id, err := strconv.ParseUint(l.Log, 16, 64)
	return protocol.LogID(id), err == nil
}

// Members returns the incarnations in Peers. The caller must not change the result.
func (l *LogStatus) Members() []protocol.Incarnation {
	if l.peers != nil {
		return l.peers
	}
	return parsePeers(l.Peers)
}

func parsePeers(peers string) (members []protocol.Incarnation) {
	for text := range strings.FieldsSeq(peers) {
		members = append(members, parseIncarnation(text))
	}
	return members
}

func (l *LogStatus) report(full bool) protection.Report {
	return protection.Report{
		Committed: l.Committed, Archived: l.ArchivedThrough, Held: l.Held, Partial: l.MoreHeld, Bytes: l.Unarchived,
		Damaged: l.Damaged, DoubtFrom: l.DoubtFrom, Unsure: l.Unsure, Full: full,
	}
}

func joinPeers(peers []protocol.Incarnation) string {
	text := make([]byte, 0, 17*len(peers))
	for _, p := range peers {
		text = append(strconv.AppendUint(text, uint64(p), 16), ' ')
	}
	return string(text[:max(len(text), 1)-1])
}

// parseIncarnation returns zero, which no node has, for a malformed text.
func parseIncarnation(text string) protocol.Incarnation {
	inc, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return 0
	}
	return protocol.Incarnation(inc)
}

// NodeRecord is the part of a node's record that a command needs while it cannot read the metadata.
type NodeRecord struct {
	Zone   string         `json:"zone,omitempty"`
	UDP    string         `json:"udp"`
	HTTP   string         `json:"http"`
	Shards int            `json:"shards"`
	State  meta.NodeState `json:"state"`
	meta.NodeNotes
}

func recordOf(r *meta.NodeRecord) NodeRecord {
	return NodeRecord{r.Zone, r.UDP, r.HTTP, r.Shards, r.State, r.NodeNotes}
}

// Registry returns the nodes' records as the node last read them, sorted by name.
func (s *Status) Registry() []meta.NodeRecord {
	record := func(name, incarnation string, r NodeRecord) meta.NodeRecord {
		return meta.NodeRecord{ID: protocol.NodeID(name), Incarnation: parseIncarnation(incarnation), Zone: r.Zone,
			UDP: r.UDP, HTTP: r.HTTP, Shards: r.Shards, State: cmp.Or(r.State, meta.Active), NodeNotes: r.NodeNotes}
	}
	all := []meta.NodeRecord{record(string(s.Node), s.Incarnation,
		cmp.Or(s.Record, NodeRecord{Zone: s.Zone, UDP: s.Address, HTTP: s.Address, Shards: s.Shards}))}
	for _, p := range s.Peers {
		all = append(all, record(p.Node, p.Incarnation, p.Record))
	}
	slices.SortFunc(all, func(a, b meta.NodeRecord) int { return cmp.Compare(a.ID, b.ID) })
	return all
}
