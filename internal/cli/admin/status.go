// Package admin asks a cluster's nodes for their status and sends requests to its healer, for
// the commands of any group.
package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/node"
)

// Report is the result of 'cluster status' and its JSON output.
type Report struct {
	Cluster string        `json:"cluster_id,omitempty"`   // omitted if no node replied
	Level   release.Level `json:"format_level,omitempty"` // highest that the store or a node has
	Nodes   []*NodeReport `json:"nodes"`
	Logs    int           `json:"logs"`
	Outage  error         `json:"-"` // see Outage.Err
	// OutOfReach says why no node answers, if that is due to this host's way to them.
	OutOfReach string `json:"-"`
	// Health is the cluster's assessment.
	Health *health.Assessment `json:"health,omitempty"`
	// Sentence says in plain words what Protection says in numbers.
	Sentence   string             `json:"sentence"`
	Protection protection.Summary `json:"protection"`
	// Each lists all logs, except those that were never opened and so have no nodes.
	Each []*survey.Log `json:"log_protection"`
	// Under lists the logs with fewer copies than they should have, the worst first.
	Under []*survey.Log `json:"under_protected"`
	// AtRisk is the sum of the known Unarchived values in Under.
	AtRisk     uint64   `json:"at_risk_bytes"`
	Unreadable []string `json:"unreadable_logs"` // logs with unreadable metadata, with the reason
	// Crowded holds a warning for each log whose epoch history is very long. Unless archiving
	// catches up, writers will eventually be unable to open these logs.
	Crowded []string `json:"crowded_logs,omitempty"`
	// Holds lists the holds of the logs that have been opened, those that keep the most first.
	Holds []survey.Hold `json:"holds,omitempty"`
	// Own holds a warning for each of the user's own credentials that expires soon.
	Own []string `json:"own_credential_warnings,omitempty"`
	// Healing is the healer's status. It is omitted if no node knows it.
	Healing heal.Status `json:"healing,omitzero"`

	margins string // follows the table of nodes
	path    string // of the nodes' status; empty means the full one
	// listedWithin and listedAt are as in survey.Config and survey.Survey.
	listedWithin time.Duration
	listedAt     time.Time
}

// NodeReport is one registered node.
type NodeReport struct {
	Name        string `json:"name"`
	Zone        string `json:"zone,omitempty"`
	Address     string `json:"address"`
	Incarnation string `json:"incarnation"`        // as it is registered
	State       string `json:"state"`              // active, draining, retired, stopped or failed
	Draining    bool   `json:"draining,omitempty"` // also set if the node is stopped or failed
	Host        string `json:"host,omitempty"`
	Answers     bool   `json:"answers"`
	// Version is the node's release. NewestLevel is the highest format level that the node
	// supports.
	Version     string        `json:"version,omitempty"`
	NewestLevel release.Level `json:"newest_format_level,omitempty"`
	// Problem explains why the node is unusable or rejects appends. It is empty for a healthy node.
	Problem    string `json:"problem,omitempty"`
	Shards     int    `json:"shards"`
	Logs       int    `json:"logs"`
	Disk       int64  `json:"disk_bytes"`
	Budget     int64  `json:"disk_budget_bytes"` // 0: limited only by the disk
	Unarchived uint64 `json:"unarchived_bytes"`
	// archivedByOthers is the part of Unarchived that the table leaves out.
	archivedByOthers uint64
	// FlushError is the last archiving error, and FlushAgo is its age.
	FlushError string `json:"flush_error,omitempty"`
	FlushAgo   int64  `json:"flush_error_ago_ms,omitempty"`
	// Damage lists the damaged and the repaired records on the node. Repair is automatic.
	Damage []string `json:"damage,omitempty"`
	NodeSecurity

	clusterLevel release.Level // as the node knows it
	// LogsByID is nil without a valid reply. After a survey, it lacks the logs without trouble.
	LogsByID map[string]*node.LogStatus `json:"-"`
	status   *node.Status               // nil without a valid reply
}

// Ask queries every node that is not retired. It fails if some nodes refuse the user and no node
// returns its status. Otherwise the report would describe a healthy cluster as down.
func (rep *Report) Ask(ctx context.Context, l *cli.Login, registered []btrlog.NodeInfo, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	rep.Nodes = make([]*NodeReport, len(registered))
	clusters, errs := make([]string, len(registered)), make([]error, len(registered))
	var wg sync.WaitGroup
	for i, n := range registered {
		r := &NodeReport{
			Name:        n.Name,
			Zone:        n.Zone,
			Address:     cli.HTTPAddress(n),
			Incarnation: cli.Incarnation(n.Incarnation),
			State:       n.State,
			Shards:      n.Shards,
		}
		rep.Nodes[i] = r
		if n.State == "retired" {
			continue
		}
		wg.Go(func() {
			s := new(node.Status)
			err := l.GetJSON(ctx, r.Address, cmp.Or(rep.path, node.StatusPath), s)
			if err == nil {
				err = s.Check()
			}
			if err == nil {
				clusters[i] = s.Cluster
				r.setStatus(s)
				return
			}
			errs[i], r.Problem = err, cli.OneLine(err.Error())
			if ctx.Err() != nil {
				r.Problem = fmt.Sprintf("no answer from %s within %v", r.Address, limit)
			}
		})
	}
	wg.Wait()
	for _, c := range clusters {
		if c != "" {
			rep.Cluster = c
		}
	}
	rep.CompareLevels()
	rep.Healing = healingOf(rep.Nodes)
	for _, err := range errs {
		if rep.Cluster == "" && errors.Is(err, btrlog.ErrDenied) {
			return fmt.Errorf("cannot query the nodes: %w", err)
		}
	}
	return nil
}

// setStatus fills in the report from a node's reply.
func (r *NodeReport) setStatus(s *node.Status) {
	if string(s.Node) != r.Name || s.Incarnation != r.Incarnation {
		r.Problem = fmt.Sprintf("node %s with incarnation %s answers at its address", s.Node, s.Incarnation)
		return
	}
	r.Answers, r.Shards, r.Budget, r.FlushError = true, s.Shards, s.DiskBudget, s.Flush.LastError
	r.SetVersion(&s.Identity)
	r.status = s
	r.NodeSecurity = SecurityOf(s)
	if at := s.Flush.LastErrorAt; at != nil {
		r.FlushAgo = time.Since(*at).Milliseconds()
	}
	var problems []string
	if s.Ready != "ready" {
		problems = append(problems, s.Ready)
	}
	r.LogsByID = map[string]*node.LogStatus{}
	for i := range s.Detail {
		d := &s.Detail[i]
		if d.Problem != "" {
			problems = append(problems, fmt.Sprintf("shard %d: %s", d.Shard, d.Problem))
		}
		if d.Core.Full && s.Ready == "ready" {
			problems = append(problems,
				fmt.Sprintf("shard %d: its disk budget is used up, appends are refused", d.Shard))
		}
		r.Disk += d.Store.SegmentBytes
		for l := range d.All() {
			if !l.Deleted {
				r.Logs++
				r.Unarchived += l.Unarchived
			}
		}
		for j := range d.Logs {
			if l := &d.Logs[j]; !l.Deleted {
				r.LogsByID[l.Log] = l
			}
		}
	}
	r.Problem = strings.Join(problems, "; ")
	r.Damage = damageOf(s)
}

// maxDamageLines limits how many damaged logs are listed per node.
const maxDamageLines = 5

// damageOf describes the damaged and the recently repaired records on a node.
func damageOf(s *node.Status) (lines []string) {
	more := 0
	for i := range s.Detail {
		for j := range s.Detail[i].Logs {
			l := &s.Detail[i].Logs[j]
			records := uint64(0)
			for _, d := range l.Damaged {
				records += uint64(d.To-d.From) + 1
			}
			switch {
			case l.Deleted || records == 0 && l.DoubtFrom == 0 && !l.Unsure:
			case len(lines) == maxDamageLines:
				more++
			case l.DoubtFrom != 0 || l.Unsure:
				lines = append(lines, fmt.Sprintf("log %s may lack records from LSN %d on here; "+
					"they are being repaired", cli.OrElse(l.Name != "", l.Name, l.Log), max(l.DoubtFrom, 1)))
			case l.Damaged[0].From > max(l.Highest, l.Committed):
				lines = append(lines, fmt.Sprintf("log %s: this node %s", l.Name, protection.UnknownEnd))
			default:
				lines = append(lines, fmt.Sprintf("%s of log %s damaged, being repaired",
					cli.Plural(int64(records), "record"), l.Name))
			}
		}
	}
	if more > 0 {
		lines = append(lines, fmt.Sprintf("%s more damaged", cli.Plural(int64(more), "log")))
	}
	for _, r := range s.Repairs[max(0, len(s.Repairs)-maxDamageLines):] {
		lines = append(lines, fmt.Sprintf("%s of log %s damaged, repaired from %s",
			cli.Plural(int64(r.Records), "record"), r.Log, r.From))
	}
	return lines
}

// Wrong summarizes the problems that make --check fail. It returns "" if there are none.
func (rep *Report) Wrong() string {
	var parts []string
	unhealthy, expiring := 0, int64(0)
	for _, n := range rep.Nodes {
		if n.Problem != "" {
			unhealthy++
		}
		if len(n.Warnings) > 0 {
			expiring++
		}
	}
	if unhealthy > 0 {
		parts = append(parts, fmt.Sprintf("%d of %s unhealthy", unhealthy, cli.Plural(int64(len(rep.Nodes)), "node")))
	}
	if expiring > 0 {
		parts = append(parts, "the credentials of "+cli.Plural(expiring, "node")+" need attention")
	}
	if n := int64(len(rep.Under)); n > 0 {
		parts = append(parts, fmt.Sprintf("%s under-protected, %s", cli.Plural(n, "log"), rep.unarchived()))
	}
	if n := int64(len(rep.Unreadable)); n > 0 {
		parts = append(parts, cli.Plural(n, "log")+" cannot be read")
	}
	if n := int64(len(rep.Crowded)); n > 0 {
		parts = append(parts, cli.Plural(n, "log")+" with too many takeovers since their records were last archived")
	}
	if n := int64(rep.Healing.Stuck); n > 0 {
		parts = append(parts, "the healer has no place for "+cli.Plural(n, "log"))
	}
	if a := rep.Health; a != nil && (a.Severity == health.Critical || a.Severity.Fails() && len(parts) == 0) {
		parts = slices.Insert(parts, 0, strings.TrimSuffix(a.Headline(), "."))
	}
	return strings.Join(parts, "; ")
}

// unarchived says how many bytes of the under-protected logs are not archived. Nobody knows that
// for a log whose nodes are all silent.
func (rep *Report) unarchived() string {
	known := cli.HumanBytes(int64(rep.AtRisk))
	switch {
	case !slices.ContainsFunc(rep.Under, func(l *survey.Log) bool { return l.Unarchived == nil }):
		return "with " + known + " not archived"
	case rep.AtRisk == 0:
		return "with an unknown amount not archived"
	}
	return "with at least " + known + " not archived"
}

// FirstLogs is the number of under-protected logs shown without --all.
const FirstLogs = 20

// Print writes the tables for people. Unless all is set, it lists only the worst logs.
func (rep *Report) Print(w io.Writer, all bool) error {
	if wrong := findingLines(rep.Health, true); wrong != "" {
		if _, err := io.WriteString(cli.Escaping{Writer: w}, wrong+"\n"); err != nil {
			return err
		}
	}
	rows := [][]string{{"NODE", "ZONE", "ADDRESS", "STATE", "ANSWERS", "VERSION", "SHARDS", "LOGS", "DISK", "BUDGET",
		"UNARCHIVED"}}
	for _, n := range rep.Nodes {
		address := cli.Printable(n.Address)
		row := []string{n.Name, cli.OrDash(n.Zone), address, n.State, "no", "-", fmt.Sprint(n.Shards), "-", "-", "-",
			"-"}
		if n.Answers {
			row = []string{n.Name, cli.OrDash(n.Zone), address, n.State, "yes", n.Version, fmt.Sprint(n.Shards),
				fmt.Sprint(n.Logs), cli.HumanBytes(n.Disk),
				cli.OrElse(n.Budget > 0, cli.HumanBytes(n.Budget), "the disk"),
				cli.HumanBytes(int64(n.Unarchived - n.archivedByOthers))}
		}
		rows = append(rows, row)
	}
	if err := cli.PrintRows(w, rows); err != nil {
		return err
	}
	var b strings.Builder
	for _, n := range rep.Nodes {
		if n.Problem != "" {
			fmt.Fprintf(&b, "%s: %s\n", n.Name, cli.OneLine(n.Problem))
		}
		for _, d := range slices.Concat(n.Damage, n.Notes()) {
			fmt.Fprintf(&b, "%s: %s\n", n.Name, d)
		}
		if n.FlushError != "" && n.Unarchived > 0 {
			fmt.Fprintf(&b, "%s: archiving failed %v ago: %s\n",
				n.Name, (time.Duration(n.FlushAgo) * time.Millisecond).Round(time.Second), cli.OneLine(n.FlushError))
		}
	}
	for _, u := range slices.Concat(rep.Unreadable, rep.Crowded, rep.Own, rep.reissueLines()) {
		fmt.Fprintln(&b, u)
	}
	if b.WriteString(findingLines(rep.Health, false) + "\n"); rep.margins != "" {
		b.WriteString(rep.margins + "\n\n")
	}
	printHealing(&b, &rep.Healing)
	for _, m := range rep.Health.Mirrors {
		fmt.Fprintln(&b, m.Sentence())
	}
	rep.printHolds(&b, all)
	if rep.Level != 0 {
		fmt.Fprintf(&b, "format level %d\n", rep.Level)
	}
	if !rep.listedAt.IsZero() {
		fmt.Fprintf(&b, "holds, resizes and logs without nodes are as of %s; --all reads them again\n",
			cli.Stamp(rep.listedAt))
	}
	if rep.Health.FromNodes {
		b.WriteString("known to the nodes: ")
	}
	if len(rep.Under) == 0 {
		fmt.Fprintf(&b, "%s, none under-protected\n", cli.Plural(int64(rep.Logs), "log"))
	} else {
		fmt.Fprintf(&b, "%s, %d under-protected, %s\n", cli.Plural(int64(rep.Logs), "log"), len(rep.Under),
			rep.unarchived())
	}
	if _, err := io.WriteString(cli.Escaping{Writer: w}, b.String()); err != nil || len(rep.Under) == 0 {
		return err
	}
	return rep.printUnder(w, all)
}

func (rep *Report) printUnder(w io.Writer, all bool) error {
	rows := [][]string{{"LOG", "DATA", "APPENDS", "BELOW", "COPIES", "QUORUM", "UNARCHIVED", "WHY"}}
	for i, l := range rep.Under {
		if i == FirstLogs && !all {
			break
		}
		risk := "unknown"
		if l.Unarchived != nil {
			risk = cli.HumanBytes(int64(*l.Unarchived))
		}
		rows = append(rows, []string{l.Name, cli.OrElse(l.Archived, "archived", shortMargin(l.Data)),
			shortMargin(l.Appends), belowFor(l), fmt.Sprintf("%d/%d", l.Copies, l.N), fmt.Sprint(l.Qw), risk,
			l.Why()})
	}
	err := cli.PrintRows(w, rows)
	if err == nil {
		_, err = fmt.Fprintln(w, "DATA, APPENDS: nodes/zones that may fail without losing data, or stopping appends")
	}
	if rest := len(rep.Under) - FirstLogs; err == nil && rest > 0 && !all {
		_, err = fmt.Fprintf(w, "and %d more; --all lists them\n", rest)
	}
	return err
}

// CheckRelease returns an error for a node whose word on the cluster must not be taken. The reports
// of an unsupported release may have another meaning.
func CheckRelease(id *node.Identity) error {
	if !release.IsTooOld(id.Version) {
		return nil
	}
	return fmt.Errorf("node %s runs release %s, which is older than %s; see docs/UPGRADING.md",
		id.Node, release.Name(id.Version), release.Previous)
}

// checkReleases refuses to judge a cluster whose upgrade has not begun.
func (rep *Report) checkReleases() (err error) {
	for _, n := range rep.Nodes {
		if n.status == nil {
			continue
		}
		if err = CheckRelease(&n.status.Identity); err == nil {
			return nil
		}
	}
	if err != nil {
		return fmt.Errorf("no node that answers is new enough for this command: %w", err)
	}
	return nil
}

// SetVersion records which release a node runs.
func (r *NodeReport) SetVersion(id *node.Identity) {
	r.Version, r.NewestLevel, r.clusterLevel = release.Name(id.Version), id.NewestLevel, id.Level
}

// CompareLevels determines the cluster's format level and flags nodes that do not support it. Such
// nodes were unreachable when the level was raised.
func (rep *Report) CompareLevels() {
	for _, n := range rep.Nodes {
		rep.Level = max(rep.Level, n.clusterLevel)
	}
	for _, n := range rep.Nodes {
		if n.Answers && n.Problem == "" && n.NewestLevel < rep.Level {
			n.Problem = fmt.Sprintf("btrlog %s knows format level %d, the cluster is at %d: upgrade it",
				n.Version, n.NewestLevel, rep.Level)
		}
	}
}

// GlanceTimeout is the longest that 'btrlog nodes' waits for a node that is down.
const GlanceTimeout = 2 * time.Second

// ClusterLevel returns the cluster's format level as the node knows it.
func (r *NodeReport) ClusterLevel() release.Level { return r.clusterLevel }
