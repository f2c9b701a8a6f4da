package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
)

const clusterStatusLong = `Query all registered nodes concurrently, and report the logs that have too few copies. A
node that does not reply within the timeout is reported as unresponsive. A node whose
wire version is too old is reported as unhealthy, and its copies do not count.

A summary says how many nodes or zones may fail at once without losing data, and how many
without stopping appends. The weakest log decides, and nodes of one host count as one.
--json gives these numbers for each log, and 'btrlog log info' shows them for one log.

A log is under-protected if one of its nodes does not reply or has had its disk replaced.
It is also under-protected if a node lacks committed records that are not archived yet,
or if it is below its profile. BELOW says how long it has been below its profile.
"At risk" is the size of the log's unarchived records, according to the nodes that reply.
Archived records are never at risk.

A log without a write quorum accepts no appends. A log cannot be opened if too few of its
nodes reply.

The report also names credentials that expire soon, and nodes that admit clients without
credentials. On a secure cluster, your credentials must allow the monitor operation.

Without --check, reported problems do not change the exit code.`

// replyTimeout caps the wait for one node's reply, even if --timeout is longer.
const replyTimeout = 5 * time.Second

func clusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Check cluster health, retire nodes, finalize an upgrade",
		Long: `Check the health of a cluster, retire nodes, and finalize an upgrade.

Without --store or --nodes, these commands connect to ` + defaultListen + `,
where 'btrlog dev' listens.`,
	}
	group(cmd)
	var c connection
	c.flags(cmd)
	cmd.AddCommand(clusterStatus(&c), clusterOKToStop(&c), clusterRoll(&c), clusterFinalize(&c))
	cmd.AddCommand(clusterDrain(&c), clusterUndrain(&c), clusterReplace(&c), clusterRetire(&c), clusterRebalance(&c))
	return cmd
}

func clusterStatus(c *connection) *cobra.Command {
	var check, all, asJSON bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show node health and list under-protected logs",
		Long:  clusterStatusLong,
		Example: `  btrlog cluster status
  btrlog cluster status --check > /dev/null    # exit code 1 when something is wrong
  btrlog cluster status --json | jq -r '.under_protected[].log'`,
		Args: noArgs,
	}
	f := cmd.Flags()
	f.BoolVar(&check, "check", false,
		"exit with code 1 if a node is unhealthy, its credentials expire soon, or a log is under-protected or stuck")
	f.BoolVar(&all, "all", false,
		fmt.Sprintf("list all logs that are under-protected, not only the first %d", firstLogs))
	jsonFlag(cmd, &asJSON, "one JSON object, with the protection of all logs")
	cmd.RunE = c.with(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		done := slowNotice(cmd.ErrOrStderr(), "asking the nodes")
		rep, err := c.surveyCluster(ctx, client)
		done()
		if err != nil {
			return err
		}
		if asJSON {
			err = printJSON(cmd.OutOrStdout(), rep)
		} else {
			err = rep.print(cmd.OutOrStdout(), all)
		}
		if wrong := rep.wrong(); err == nil && check && wrong != "" {
			err = &hinted{errors.New(wrong), "see the table for details"}
		}
		return err
	})
	return cmd
}

// clusterReport is the result of 'cluster status' and its JSON output.
type clusterReport struct {
	Cluster string        `json:"cluster_id,omitempty"`   // omitted if no node replied
	Level   release.Level `json:"format_level,omitempty"` // highest level that a node reported
	Nodes   []*nodeReport `json:"nodes"`
	Logs    int           `json:"logs"`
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
	// Own holds a warning for each of the user's own credentials that expires soon.
	Own []string `json:"own_credential_warnings,omitempty"`
	// Healing is the healer's status. It is omitted if no node knows it.
	Healing heal.Status `json:"healing,omitzero"`

	query string // for the nodes' status; empty means all logs
}

// nodeReport is one registered node.
type nodeReport struct {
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
	// FlushError is the last archiving error, and FlushAgo is its age. Archiving may have recovered
	// since.
	FlushError string `json:"flush_error,omitempty"`
	FlushAgo   int64  `json:"flush_error_ago_ms,omitempty"`
	// Damage lists the damaged and the repaired records on the node. Repair is automatic.
	Damage []string `json:"damage,omitempty"`
	nodeSecurity

	clusterLevel release.Level              // as the node knows it
	logs         map[string]*node.LogStatus // by log ID; nil without a valid reply
	status       *node.Status               // nil without a valid reply
}

// damagedMetadata reports whether err means that one log's metadata is permanently unreadable.
func damagedMetadata(err error) bool {
	var e *btrlog.Error
	return errors.As(err, &e) && e.Log != "" && !e.Retryable && !errors.Is(err, btrlog.ErrClosed)
}

// ask queries every node that is not retired. It fails if some nodes refuse the user and no node
// returns its status. Otherwise the report would describe a healthy cluster as down.
func (rep *clusterReport) ask(ctx context.Context, l *login, registered []btrlog.NodeInfo, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	rep.Nodes = make([]*nodeReport, len(registered))
	clusters, errs := make([]string, len(registered)), make([]error, len(registered))
	var wg sync.WaitGroup
	for i, n := range registered {
		r := &nodeReport{
			Name:        n.Name,
			Zone:        n.Zone,
			Address:     httpAddress(n),
			Incarnation: incarnation(n.Incarnation),
			State:       n.State,
			Shards:      n.Shards,
		}
		rep.Nodes[i] = r
		if n.State == "retired" {
			continue
		}
		wg.Go(func() {
			s := &node.Status{Identity: node.Identity{ListingLagMS: notSent}}
			err := l.getJSON(ctx, r.Address, node.StatusPath+rep.query, s)
			if err == nil {
				clusters[i] = s.Cluster
				r.setStatus(s)
				return
			}
			errs[i], r.Problem = err, oneLine(err.Error())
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
	rep.compareLevels()
	rep.Healing = healingOf(rep.Nodes)
	for _, err := range errs {
		if rep.Cluster == "" && errors.Is(err, btrlog.ErrDenied) {
			return fmt.Errorf("cannot query the nodes: %w", err)
		}
	}
	return nil
}

// httpAddress falls back to the node's UDP address, which has the same port number.
func httpAddress(n btrlog.NodeInfo) string { return cmp.Or(n.HTTP, n.UDP) }

func (l *login) askStatus(ctx context.Context, address string) (*node.Status, error) {
	s := new(node.Status)
	return s, l.getJSON(ctx, address, node.StatusPath, s)
}

// getJSON decodes a node's reply into v.
func (l *login) getJSON(ctx context.Context, address, path string, v any) error {
	resp, err := l.get(ctx, address, path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, node.MaxStatusBytes)).Decode(v); err != nil {
		return fmt.Errorf("%s sent an invalid status: %w", address, err)
	}
	return nil
}

// notSent stands in Identity.ListingLagMS if the reply lacks that key. Only the nodes of wire
// version 1 do not send it, and their status has no other sign of their version.
const notSent = -1

// setStatus fills in the report from a node's reply.
func (r *nodeReport) setStatus(s *node.Status) {
	if string(s.Node) != r.Name || s.Incarnation != r.Incarnation {
		r.Problem = fmt.Sprintf("node %s with incarnation %s answers at its address", s.Node, s.Incarnation)
		return
	}
	r.Answers, r.Shards, r.Budget, r.FlushError = true, s.Shards, s.DiskBudget, s.Flush.LastError
	r.setVersion(&s.Identity)
	if s.ListingLagMS == notSent { // its copies protect no log, so its status does not count
		r.Problem = "it speaks wire version 1, so this release cannot exchange records with it; upgrade it"
		return
	}
	r.status = s
	r.nodeSecurity = securityOf(s)
	if at := s.Flush.LastErrorAt; at != nil {
		r.FlushAgo = time.Since(*at).Milliseconds()
	}
	var problems []string
	if s.Ready != "ready" {
		problems = append(problems, s.Ready)
	}
	r.logs = map[string]*node.LogStatus{}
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
		for j := range d.Logs {
			l := &d.Logs[j]
			if !l.Deleted {
				r.logs[l.Log] = l
				r.Logs++
				r.Unarchived += l.Unarchived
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
					"they are being repaired", orElse(l.Name != "", l.Name, l.Log), max(l.DoubtFrom, 1)))
			default:
				lines = append(lines, fmt.Sprintf("%s of log %s damaged, being repaired",
					plural(int64(records), "record"), l.Name))
			}
		}
	}
	if more > 0 {
		lines = append(lines, fmt.Sprintf("%s more damaged", plural(int64(more), "log")))
	}
	for _, r := range s.Repairs[max(0, len(s.Repairs)-maxDamageLines):] {
		lines = append(lines, fmt.Sprintf("%s of log %s damaged, repaired from %s",
			plural(int64(r.Records), "record"), r.Log, r.From))
	}
	return lines
}

// wrong summarizes the problems that make --check fail. It returns "" if there are none.
func (rep *clusterReport) wrong() string {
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
		parts = append(parts, fmt.Sprintf("%d of %s unhealthy", unhealthy, plural(int64(len(rep.Nodes)), "node")))
	}
	if expiring > 0 {
		parts = append(parts, "the credentials of "+plural(expiring, "node")+" need attention")
	}
	if n := int64(len(rep.Under)); n > 0 {
		parts = append(parts,
			fmt.Sprintf("%s under-protected, %s at risk", plural(n, "log"), humanBytes(int64(rep.AtRisk))))
	}
	if n := int64(len(rep.Unreadable)); n > 0 {
		parts = append(parts, plural(n, "log")+" cannot be read")
	}
	if n := int64(len(rep.Crowded)); n > 0 {
		parts = append(parts, plural(n, "log")+" with too many takeovers since their records were last archived")
	}
	if n := int64(rep.Healing.Stuck); n > 0 {
		parts = append(parts, "the healer has no place for "+plural(n, "log"))
	}
	return strings.Join(parts, "; ")
}

// firstLogs is the number of under-protected logs shown without --all.
const firstLogs = 20

func (rep *clusterReport) print(w io.Writer, all bool) error {
	rows := [][]string{{"NODE", "ZONE", "ADDRESS", "STATE", "ANSWERS", "VERSION", "SHARDS", "LOGS", "DISK", "BUDGET",
		"UNARCHIVED"}}
	for _, n := range rep.Nodes {
		address := printable(n.Address)
		row := []string{n.Name, orDash(n.Zone), address, n.State, "no", "-", fmt.Sprint(n.Shards), "-", "-", "-", "-"}
		if n.Answers {
			row = []string{n.Name, orDash(n.Zone), address, n.State, "yes", n.Version, fmt.Sprint(n.Shards),
				fmt.Sprint(n.Logs), humanBytes(n.Disk),
				orElse(n.Budget > 0, humanBytes(n.Budget), "the disk"), humanBytes(int64(n.Unarchived))}
		}
		rows = append(rows, row)
	}
	if err := printRows(w, rows); err != nil {
		return err
	}
	var b strings.Builder
	for _, n := range rep.Nodes {
		if n.Problem != "" {
			fmt.Fprintf(&b, "%s: %s\n", n.Name, n.Problem)
		}
		for _, d := range slices.Concat(n.Damage, n.notes()) {
			fmt.Fprintf(&b, "%s: %s\n", n.Name, d)
		}
		if n.FlushError != "" {
			fmt.Fprintf(&b, "%s: archiving failed %v ago, and may have succeeded since: %s\n",
				n.Name, (time.Duration(n.FlushAgo) * time.Millisecond).Round(time.Second), n.FlushError)
		}
	}
	for _, u := range slices.Concat(rep.Unreadable, rep.Crowded, rep.Own) {
		fmt.Fprintln(&b, u)
	}
	fmt.Fprintf(&b, "\n%s\n\n", rep.Sentence)
	printHealing(&b, &rep.Healing)
	if rep.Level != 0 {
		fmt.Fprintf(&b, "format level %d\n", rep.Level)
	}
	if len(rep.Under) == 0 {
		fmt.Fprintf(&b, "%s, none under-protected\n", plural(int64(rep.Logs), "log"))
	} else {
		fmt.Fprintf(&b, "%s, %d under-protected, %s at risk\n", plural(int64(rep.Logs), "log"), len(rep.Under),
			humanBytes(int64(rep.AtRisk)))
	}
	if _, err := io.WriteString(escaping{w}, b.String()); err != nil || len(rep.Under) == 0 {
		return err
	}
	return rep.printUnder(w, all)
}

func (rep *clusterReport) printUnder(w io.Writer, all bool) error {
	rows := [][]string{{"LOG", "DATA", "APPENDS", "BELOW", "COPIES", "QUORUM", "AT RISK", "WHY"}}
	for i, l := range rep.Under {
		if i == firstLogs && !all {
			break
		}
		risk := "unknown"
		if l.Unarchived != nil {
			risk = humanBytes(int64(*l.Unarchived))
		}
		rows = append(rows, []string{l.Name, orElse(l.Archived, "archived", shortMargin(l.Data)),
			shortMargin(l.Appends), belowFor(l), fmt.Sprintf("%d/%d", l.Copies, l.N), fmt.Sprint(l.Qw), risk,
			whyUnder(l)})
	}
	err := printRows(w, rows)
	if err == nil {
		_, err = fmt.Fprintln(w, "DATA, APPENDS: nodes/zones that may fail without losing data, or stopping appends")
	}
	if rest := len(rep.Under) - firstLogs; err == nil && rest > 0 && !all {
		_, err = fmt.Fprintf(w, "and %d more; --all lists them\n", rest)
	}
	return err
}

// logID formats a log's ID as it appears in a node's status.
func logID(info *btrlog.LogInfo) string { return protocol.LogID(info.ID).String() }
