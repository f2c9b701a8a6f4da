// Package health is the one assessment of a cluster. 'cluster status', 'top', the dashboard, the
// alerts and the doctors all show its findings, in its words. It is pure: package survey collects
// the facts.
//
// # Invariants
//
//  1. It starts from the list of logs, so a log counts even if none of its nodes answers.
//  2. Only the recorded members of a log count for it. A former member can only tell how far
//     the log is archived.
//  3. A log is down if it cannot commit, whether its members are silent, full, unsure, without
//     valid credentials, or waiting for a move.
//  4. The size of an Assessment does not depend on the number of logs.
package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/meta/placement"
)

// Cluster is the input of Assess.
type Cluster struct {
	Nodes []Node // without the retired ones
	Logs  []Log  // those that have nodes
	// Unopened counts the other logs.
	Unopened int
	// Unreadable names the logs whose metadata is damaged. Unjudged counts the logs about which the
	// nodes tell too little, while the metadata cannot be read.
	Unreadable []string
	Unjudged   int
	// Unrecorded names logs that nodes hold, and that have neither a record nor a tombstone.
	Unrecorded []string
	// Store is the reason why the list of logs could not be read. Logs then holds what the nodes
	// know. It is zero if the list was read.
	Store  Store
	Healer Healer
	// Mirrors lists those that write to this cluster.
	Mirrors []Mirror
	// Copies lists the logs that one of them should follow.
	Copies []Copy
	// NewLog is zero if nobody has asked whether a log could be created.
	NewLog Refusal
}

// Node is the state of one node.
type Node struct {
	Name string
	Zone string // empty: in no zone
	// Absent, if not empty, says why the node serves no log, for example "does not answer".
	Absent   string
	Spare    Spare // for an absent node
	Draining bool
	Failed   bool // the healer has given it up
	AtLimit  bool // it takes no new logs
	// NotReady says why the node should get no work, unless the reason is in Store.
	NotReady string
	Store    Store // as this node sees it
	// Warnings lists what is wrong with the node's credentials. Expires is when the first of them
	// ends, or zero.
	Warnings []string
	Expires  time.Time
	// LostDisks names the data directories that the node goes on without, each with the reason.
	LostDisks []string
	// ReplacedFiles hold committed records that their logs have replaced.
	ReplacedFiles []string
	// Missing describes the objects that the node has found the bucket to have lost.
	Missing []string
	// SpoiltObject, if not empty, describes an archived object that has lately failed a check.
	SpoiltObject string
	// Hazards lists what is unsafe in the node's set-up, and was not accepted.
	Hazards []hazard.Found
}

// Log is the state of one log.
type Log struct {
	Name    string
	Members []string
	Goal    placement.Goal
	*protection.Result
	// Opening means that an open has fenced the last writer and has not finished, although nothing
	// is known to hinder it. Its client may have died, and then any other open will succeed.
	Opening   bool
	BelowFor  time.Duration // zero if unknown
	HoldStuck bool
	// Crowd names members of one machine that make a write quorum, unless they accept that.
	Crowd []string
}

// Store is the state of the object store. The zero Store works.
type Store struct {
	Fault StoreFault `json:"fault,omitempty"`
	Why   string     `json:"why,omitempty"`
	// SlowMS, if not zero, is the least time that one node's latest reads took. Slowness is no
	// Fault, because a fault counts as an outage.
	SlowMS int64 `json:"slow_ms,omitempty"`
}

// StoreFault says how the object store fails. More faults may be added.
type StoreFault string

// The faults of a store, the worst first.
const (
	StoreLost     StoreFault = "lost" // it was emptied, or belongs to another cluster
	StoreDown     StoreFault = "down"
	StoreDamaged  StoreFault = "damaged" // it answers, but the list of nodes or logs is unreadable
	StoreReadOnly StoreFault = "read-only"
	NotArchiving  StoreFault = "not archiving"
)

// Healer is what holds the healer up.
type Healer struct {
	Waiting string // why it does not act
	// Blocked counts the logs whose last move has failed, and Stuck those of them that have nowhere
	// to go. Blocker names one of them, with the reason.
	Blocked, Stuck int
	Blocker        string
}

// Severity ranks a Finding.
type Severity string

// The severities, from the highest to the lowest.
const (
	Critical Severity = "critical" // appends or opens fail, or records may be lost
	Warning  Severity = "warning"  // something has failed, or will; 'cluster status --check' fails
	Notice   Severity = "notice"   // the operator may have chosen it
	OK       Severity = "ok"       // there is no finding
)

func (s Severity) rank() int { return slices.Index([]Severity{Critical, Warning, Notice, OK}, s) }

// Fails reports whether a health check should fail.
func (s Severity) Fails() bool { return s == Critical || s == Warning }

// Kind is the stable name of a Finding. More kinds may be added.
type Kind string

// The kinds of findings.
const (
	LogDown         Kind = "log_down"
	DataUnreachable Kind = "data_unreachable"
	StoreFailing    Kind = "store_failing"
	DataAtRisk      Kind = "data_at_risk"
	CannotOpen      Kind = "cannot_open"
	OpenUnfinished  Kind = "open_unfinished"
	LogUnknown      Kind = "log_unknown"
	BelowProfile    Kind = "below_profile"
	LacksCopy       Kind = "lacks_copy"
	NodeAbsent      Kind = "node_absent"
	NodeNotReady    Kind = "node_not_ready"
	DiskLost        Kind = "disk_lost"
	Unsafe          Kind = "unsafe"
	Credentials     Kind = "credentials"
	ZoneLossBlocks  Kind = "zone_loss_would_block"
	HealerWaiting   Kind = "healer_waiting"
	HealerBlocked   Kind = "healer_blocked"
	SingleCopy      Kind = "single_copy"
	NodeDraining    Kind = "node_draining"
	HoldStuck       Kind = "hold_stuck"
	NodeAtLimit     Kind = "node_at_limit"
	MirrorSplit     Kind = "mirror_split"
	MirrorBroken    Kind = "mirror_broken"
	MirrorBehind    Kind = "mirror_behind"
	MirrorStopped   Kind = "mirror_stopped"
	CopyUnfollowed  Kind = "copy_unfollowed"
	MirrorMissesLog Kind = "mirror_misses_log"

	RevocationNotCopied Kind = "revocation_not_copied"
	RecordsReplaced     Kind = "records_replaced"
	ObjectsMissing      Kind = "objects_missing"
	ArchiveDamaged      Kind = "archive_damaged"
)

// Kinds lists all kinds. Findings of one severity have this order.
var Kinds = []Kind{LogDown, DataUnreachable, StoreFailing, DataAtRisk, CannotOpen, OpenUnfinished, LogUnknown,
	MirrorSplit, BelowProfile, LacksCopy, NodeAbsent, NodeNotReady, DiskLost, Credentials, ZoneLossBlocks,
	HealerWaiting, HealerBlocked, SingleCopy, NodeDraining, HoldStuck, NodeAtLimit, MirrorStopped, CopyUnfollowed,
	RevocationNotCopied, MirrorMissesLog,
	MirrorBroken, MirrorBehind, RecordsReplaced, ObjectsMissing, ArchiveDamaged, Unsafe}

// Finding is one thing that is wrong.
type Finding struct {
	Severity Severity `json:"severity"`
	Kind     Kind     `json:"kind"`
	Count    int      `json:"count"` // of the logs, nodes or mirrors concerned; at least 1
	Text     string   `json:"text"`  // whole sentences
}

// Trouble is a log about which there is a finding.
type Trouble struct {
	Log      string   `json:"log"`
	Severity Severity `json:"severity"`
	Down     bool     `json:"down,omitempty"`
	Why      string   `json:"why"`
	// AtRiskBytes is as in protection.Result.
	AtRiskBytes uint64 `json:"bytes_below_quorum"`
}

// WorstLogs bounds Assessment.Worst.
const WorstLogs = 20

// Assessment is the health of a cluster.
type Assessment struct {
	Severity Severity  `json:"severity"`   // of the first finding, or OK
	Findings []Finding `json:"findings"`   // the worst first
	Worst    []Trouble `json:"worst_logs"` // logs that are down come first
	// Lead names the cause, the effect and the next step, if absent nodes explain the worst
	// finding.
	Lead string `json:"lead,omitempty"`
	// Replaceable names the absent nodes that have a log which can move to another node.
	Replaceable []string `json:"replaceable,omitempty"`
	// Margins says in words what Protection says about further failures. It may be empty.
	Margins    string             `json:"margins,omitempty"`
	Protection protection.Summary `json:"protection"`
	BelowForMS int64              `json:"below_profile_for_ms,omitempty"` // the longest of any log
	Store      Store              `json:"store"`
	// Unopened counts the logs that have no nodes yet, and so are not in Protection.
	Unopened int `json:"logs_never_opened,omitempty"`
	// FromNodes means that the list of logs could not be read, so logs may be missing.
	FromNodes bool `json:"from_nodes,omitempty"`
	// CredentialsExpire is when the first credential of a node ends. It is zero without
	// credentials.
	CredentialsExpire time.Time `json:"credentials_expire,omitzero"`
	// ByNode has an entry for each node that is not absent. It covers the node's own logs, and
	// those that have no member left to report them.
	ByNode map[string]*protection.Summary `json:"by_node"`
	// Mirrors lists those that write to this cluster, in the order of their names.
	Mirrors []Mirror `json:"mirrors,omitempty"`
}

// Assess judges a cluster. It does not modify or retain c.
func Assess(c *Cluster) *Assessment {
	a := &Assessment{Severity: OK, Findings: []Finding{}, Worst: []Trouble{}, FromNodes: c.Store.Fault != "",
		ByNode: map[string]*protection.Summary{}, Unopened: c.Unopened}
	a.addNodes(c)
	a.addLogs(c)
	a.addHazards(c)
	a.addSpoilt(c.Nodes)
	a.addStore(c)
	a.addMissing(c)
	a.addHealer(&c.Healer)
	a.addMirrors(c.Mirrors)
	a.addUnfollowed(c.Copies, c.Mirrors)
	slices.SortStableFunc(a.Findings, func(x, y Finding) int {
		return cmp.Compare(slices.Index(Kinds, x.Kind), slices.Index(Kinds, y.Kind))
	})
	a.addRefusal(c.NewLog) // its cause, if that is a finding too, comes first
	slices.SortStableFunc(a.Findings, func(x, y Finding) int { return x.Severity.rank() - y.Severity.rank() })
	if len(a.Findings) > 0 {
		a.Severity = a.Findings[0].Severity
		a.Lead = leadOf(c, a.Findings[0])
	}
	if c.Unjudged == 0 && (a.Protection.Logs > 0 || !a.FromNodes) && !a.LacksObjects() {
		a.Margins = a.Protection.Margins(frailNames(c.Logs))
	}
	return a
}

// Headline returns the worst finding, or says that there is none.
func (a *Assessment) Headline() string {
	if len(a.Findings) == 0 {
		return "Nothing is at risk."
	}
	return a.Findings[0].Text
}

// Count returns how many logs or nodes have a finding of the given kind.
func (a *Assessment) Count(k Kind) (n int) {
	for _, f := range a.Findings {
		if f.Kind == k {
			n += f.Count
		}
	}
	return n
}

// Down reports whether the log cannot commit.
func (l *Log) Down() bool { return l.Appends.Nodes == protection.Gone }
