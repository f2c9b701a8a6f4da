// Package survey finds out how well the logs of a cluster are protected. It combines the metadata
// with what the nodes report, and passes both to package protection. The caller provides the way to
// reach the nodes, so that a command and a node can run the same survey.
package survey

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Answer is one node's reply to a survey.
type Answer struct {
	Logs map[protocol.LogID]Copy
	// Left describes the logs that have moved to other nodes, by the epoch that moved them (P17). A
	// node tells this only while its object store fails, and only FromNodes needs it.
	Left map[protocol.LogID]Copy
	// Other is the report for a log that is not in Logs.
	Other protection.Report
	// Incomplete means that a shard did not reply, so the node may store logs that are not in Logs.
	Incomplete bool
	// Stalled means that the answer is incomplete because of a disk.
	Stalled bool
	// Cached is how long the node may repeat this answer.
	Cached time.Duration
	// NotReady says why the node is not ready. It is empty if the node is ready.
	NotReady string
	Uptime   time.Duration
	// Process changes only when the node starts.
	Process string

	// Unfit, if not empty, says why the node's copies do not count although it answers.
	Unfit string
	// Refuses names the peers whose credentials the node refuses, with the reason Revoked or
	// Expired.
	Refuses map[protocol.NodeID]string
	// Store is the object store as the node sees it. OnlyStore means that NotReady says the same.
	Store     health.Store
	OnlyStore bool
	// Warnings and Expires are as in health.Node.
	Warnings []string
	Expires  time.Time
	// LostDisks, ReplacedFiles and Missing are as in health.Node.
	LostDisks     []string
	ReplacedFiles []string
	Missing       []string
	// SpoiltObject is as in health.Node.
	SpoiltObject string
	// Hazards is as in health.Node. KeepsCopiesApart means that the node does not accept a write
	// quorum on its machine.
	Hazards          []hazard.Found
	KeepsCopiesApart bool
	// Healer is the node's copy of the healer's status, or the original if the node leads.
	Healer  health.Healer
	Leads   bool
	Deleted []protocol.LogID // the logs that the node knows to be deleted
}

// Copy is what a node says about one log.
type Copy struct {
	protection.Report
	Activated protocol.Epoch
	// BelowFor is how long the node has seen the log's ensemble below its profile, or zero.
	BelowFor time.Duration
	// Promised exceeds Activated during an open, and FencedFor is how long it has.
	Promised  protocol.Epoch
	FencedFor time.Duration

	// The activated epoch's settings stand in for the metadata in FromNodes.
	Name    string
	Start   protocol.LSN
	Peers   []protocol.Incarnation
	Qw      int
	Profile protocol.Profile
	Memory  bool
}

// Answers holds the replies by node. A node that did not reply with its registered incarnation has
// no entry.
type Answers map[protocol.NodeID]*Answer

// Config says what to survey, and how.
type Config struct {
	Catalog *meta.Catalog
	// Ask queries the given nodes, except the retired ones. It must limit its own wait.
	Ask func(context.Context, []meta.NodeRecord) (Answers, error)
	// Sleep waits between two rounds of queries. It returns an error if its context ends first.
	Sleep func(context.Context, time.Duration) error
	// Timeout bounds the wait for each record of the metadata. It must be positive.
	Timeout time.Duration
	// Only, if not empty, limits the survey to the log with this name and to the nodes of that log.
	Only string
	// Memory, if not nil, makes repeated surveys cheap. Only one survey may use it at a time.
	Memory *Memory
	// Index may be nil. Then the survey uses that of Memory, or a new one.
	Index *index.Index
	// ListedWithin, if not zero, lets the survey of a large cluster use a listing of the logs that
	// is up to this old; see Survey.ListedAt. It needs Now.
	ListedWithin time.Duration
	// Now may be nil. It tells which holds are stuck.
	Now func() time.Time
}

// Memory holds the metadata of earlier surveys. The zero Memory is empty.
type Memory struct {
	index *index.Index
	logs  []*Log // of the last complete survey
}

// Survey is the state of a cluster.
type Survey struct {
	Nodes   []meta.NodeRecord
	Answers Answers
	// Logs lists the logs that have an ensemble. Unopened counts the others.
	Logs     []*Log
	Unopened int
	// Unreadable maps the name of each log whose metadata is unreadable to the reason.
	Unreadable map[string]error
	// Unrecorded is as in health.Cluster.
	Unrecorded []string
	Summary    protection.Summary
	// NewLog is for the caller to set, from JudgeNewLog.
	NewLog health.Refusal
	widest int // the most nodes that any log asks for
	// ListedAt is zero if the survey has listed the logs. Otherwise it is the time of an earlier
	// listing, and the survey may lack later changes of which no node hears: holds, resizes, logs
	// without nodes, and damaged records.
	ListedAt time.Time
	// Store and Unjudged are as in health.Cluster. Only FromNodes sets them.
	Store    health.Store
	Unjudged int
	// Mirrors is as in health.Cluster. The caller sets it, because a command cannot list them.
	Mirrors []health.Mirror
	// Copies lists the logs that a mirror should follow.
	Copies []health.Copy

	index   *index.Index
	byID    map[protocol.NodeID]*meta.NodeRecord
	refused map[protocol.NodeID]string // see noteRefusals
	now     func() time.Time
}

func newSurvey(cfg *Config) *Survey {
	return &Survey{Unreadable: map[string]error{}, byID: map[protocol.NodeID]*meta.NodeRecord{}, now: cfg.Now}
}

// Log is the protection of one log.
type Log struct {
	Name    string           `json:"log"`
	ID      string           `json:"id"`
	N       int              `json:"n"`
	Qw      int              `json:"qw"`
	Profile protocol.Profile `json:"profile,omitempty"`
	Mark    meta.ProgramMark `json:"mark,omitzero"`
	protection.Result
	// BelowForMS is how long the log has been below its profile. It is zero if no node knows.
	BelowForMS int64 `json:"below_profile_for_ms,omitempty"`
	// Unarchived is the size of the log's unarchived records in bytes. It is nil if unknown.
	Unarchived *uint64        `json:"at_risk_bytes,omitempty"`
	Goal       placement.Goal `json:"-"`
	Takeovers  int            `json:"-"` // the length of the log's history

	id       protocol.LogID
	ensemble protocol.Ensemble
	input    protection.Log
	moving   bool // the latest open is a move
	opening  bool // see health.Log
	holds    []meta.Hold
}

// recheckDelay is the wait before lagging nodes are queried again. It is longer than the client's
// retransmission delay.
const recheckDelay = 300 * time.Millisecond

// Take surveys a cluster. The result covers the records that were committed when Take began. Take
// fails if it cannot list the metadata, or if cfg.Ask fails.
func Take(ctx context.Context, cfg Config) (*Survey, error) {
	limited, done := timelimit.WithoutProgress(ctx, cfg.Timeout, "the listing brought no log")
	defer done()
	s, err := take(limited, cfg)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		err = timelimit.WhyAfterRetries(limited, err)
		err = &meta.Error{Op: "list", Object: "logs", Kind: meta.ErrUnavailable, Err: err}
	}
	return s, err
}

// ask queries the nodes after a delay. That time does not count against the timeout.
func (s *Survey) ask(ctx context.Context, cfg *Config, delay time.Duration) (err error) {
	defer timelimit.Pause(ctx)()
	if delay > 0 {
		if err := cfg.Sleep(ctx, delay); err != nil {
			return err
		}
	}
	s.Answers, err = cfg.Ask(ctx, s.Nodes)
	s.noteRefusals()
	return cmp.Or(err, ctx.Err()) // after a cancellation, all nodes look silent
}

func take(ctx context.Context, cfg Config) (*Survey, error) {
	s := newSurvey(&cfg)
	s.index = cfg.index()
	if err := s.readNodes(ctx, &cfg); err != nil {
		return nil, err
	}
	if err := s.ask(ctx, &cfg, 0); err != nil {
		return nil, err
	}
	// Read the logs after querying the nodes. An older history would let void copies count.
	if err := s.readLogs(ctx, &cfg); err != nil {
		return nil, err
	}
	s.findUnrecorded(ctx, &cfg)
	if s.assessAll(ctx) {
		if err := s.recheck(ctx, &cfg); err != nil {
			return nil, err
		}
	}
	if s.summarize(); cfg.remembers() {
		cfg.Memory.logs = s.Logs
	}
	return s, nil
}

// assessAll assesses every log, and reports whether a member lags.
func (s *Survey) assessAll(ctx context.Context) (lagging bool) {
	for _, l := range s.Logs {
		s.assess(l)
		timelimit.Progress(ctx)
		lagging = lagging || slices.ContainsFunc(l.Problems, func(p protection.Problem) bool { return p.Lags })
	}
	return lagging
}

func (s *Survey) summarize() {
	for _, l := range s.Logs {
		s.Summary.Add(l.Goal, &l.Result, 1)
	}
}

func (s *Survey) readNodes(ctx context.Context, cfg *Config) error {
	var only *Log
	if cfg.Only != "" {
		log, err := s.readOnly(ctx, cfg.Only)
		if err != nil {
			return err
		}
		only = logOf(log)
	}
	for n, err := range cfg.Catalog.Nodes(ctx) {
		if err != nil {
			return err
		}
		if cfg.Only == "" || only.names(n.Record.ID) {
			s.Nodes, s.byID[n.Record.ID] = append(s.Nodes, n.Record), &n.Record
		}
	}
	return nil
}

// recheck queries the nodes again. An active log advances between the replies of its nodes, so a
// healthy node can appear to lag. Only the records that existed at the first query count.
func (s *Survey) recheck(ctx context.Context, cfg *Config) error {
	if err := s.askAgain(ctx, cfg); err != nil {
		return err
	}
	if err := s.rereadOutdated(ctx, cfg); err != nil {
		return err
	}
	for _, l := range s.Logs {
		timelimit.Progress(ctx)
		top := l.Top
		if l.input.Through = &top; l.N > 0 {
			s.assess(l)
		}
	}
	s.Logs = slices.DeleteFunc(s.Logs, func(l *Log) bool { return l.N == 0 }) // deleted meanwhile
	return nil
}

// askAgain queries the nodes once their answers can be new.
func (s *Survey) askAgain(ctx context.Context, cfg *Config) error {
	delay := recheckDelay
	for _, a := range s.Answers {
		delay = max(delay, recheckDelay+a.Cached)
	}
	return s.ask(ctx, cfg, delay)
}

func (cfg *Config) remembers() bool { return cfg.Memory != nil && cfg.Only == "" }

func (cfg *Config) index() *index.Index {
	switch {
	case cfg.Index != nil:
		return cfg.Index
	case !cfg.remembers():
		return index.New(cfg.Catalog, "")
	case cfg.Memory.index == nil:
		cfg.Memory.index = index.New(cfg.Catalog, "")
	}
	return cfg.Memory.index
}

// names reports whether the log's ensemble has a member with this name.
func (l *Log) names(id protocol.NodeID) bool {
	return slices.ContainsFunc(l.ensemble, func(m protocol.Member) bool { return m.Node == id })
}

// assess computes l's results from the current answers.
func (s *Survey) assess(l *Log) {
	l.input.Members = make([]protection.Member, len(l.ensemble))
	var below time.Duration
	var newest protocol.LSN
	l.Unarchived = nil
	for i, e := range l.ensemble {
		m := &l.input.Members[i]
		*m = protection.Member{Node: string(e.Node), Zone: e.Zone, Absent: s.absence(e, l)}
		if m.Absent != "" {
			continue
		}
		c, ok := s.Answers[e.Node].Logs[l.id]
		if !ok {
			c.Report = s.Answers[e.Node].Other
		}
		m.Zone, m.Host, m.Report = s.byID[e.Node].Zone, s.byID[e.Node].Host, c.Report
		m.Current = c.Activated == l.input.History.Last().Epoch
		below = max(below, c.BelowFor)
		// The node with the newest view of the archive has the best figure.
		if l.Unarchived == nil || c.Archived > newest || c.Archived == newest && c.Bytes > *l.Unarchived {
			l.Unarchived, newest = &m.Bytes, c.Archived
		}
	}
	s.judgeOpen(l)
	if l.Result, l.BelowForMS = protection.Assess(&l.input), 0; l.AtRiskBytes > 0 || l.Data.Nodes == protection.Gone {
		// A move copies no archived records, and the new members need the store to learn of them.
		for _, a := range s.Answers {
			l.input.Archived = max(l.input.Archived, a.Logs[l.id].Archived)
		}
		l.Result = protection.Assess(&l.input)
	}
	if l.Below != "" {
		l.BelowForMS = below.Milliseconds()
	}
	if l.Archived {
		l.Unarchived = new(uint64)
	}
}

// absence says why a member does not count for a log, or returns "".
func (s *Survey) absence(m protocol.Member, l *Log) string {
	n, a := s.byID[m.Node], s.Answers[m.Node]
	switch {
	case n == nil:
		return "is not registered"
	case n.Incarnation != m.Incarnation:
		return "has a replaced disk"
	}
	if why := s.nodeAbsence(n); why != "" {
		return why
	}
	switch _, reported := a.Logs[l.id]; {
	case reported:
	case a.Stalled:
		return "waits for a disk"
	case a.Incomplete:
		return "sent an incomplete report"
	}
	return ""
}

// StateOf returns a node's state in one word: active, draining, retired, stopped or failed. A node
// that answers is neither stopped nor failed, whatever its record says.
func StateOf(n *meta.NodeRecord, answers bool) string {
	switch {
	case answers || n.State == meta.Retired:
	case n.Failed:
		return "failed"
	case n.Stopped:
		return "stopped"
	}
	return string(n.State)
}
