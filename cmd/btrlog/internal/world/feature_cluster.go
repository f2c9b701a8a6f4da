package world

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// noticeWithin is the time in which status must know of a node that is down.
const noticeWithin = 15 * time.Second

func clusterFeatures() []feature {
	spare := func(s setup) bool { return s.nodes > 3 }
	return []feature{{
		name:    "status",
		runbook: rollingRestart,
		commands: []command{
			{path: "cluster status", generate: func(*dice) string { return "--json" }, judge: judgeStatus},
			{path: "cluster ok-to-stop"},
		},
		actions: []action{{name: "reboot-if-ok", generate: (*dice).node, run: rebootIfOK}},
	}, {
		name: "drains",
		fits: spare,
		commands: []command{
			{path: "cluster drain", generate: (*dice).node, judge: judgeDrain, inSteps: true},
			{path: "cluster retire", generate: (*dice).node},
			{path: "cluster undrain", generate: (*dice).node},
			{path: "cluster rebalance", generate: func(*dice) string { return "--yes" }, inSteps: true},
			{path: "cluster replace", generate: (*dice).twoNodes, inSteps: true},
		},
		sweeps: []sweep{{stage: plainStage("--nodes=4"), line: inEast("cluster drain e1")}},
	}, {
		name: "resizes",
		fits: spare,
		commands: []command{{
			path:     "log set",
			generate: func(d *dice) string { return words(d.log(), d.pick("--n=3", "--n=4"), "--no-wait") },
		}},
	}, {
		name:    "restores",
		actions: []action{{name: "lose-disks", generate: (*dice).region, run: loseAllDisks}},
		commands: []command{{
			path: "cluster restore", consent: consentToRestore, judge: judgeRestore, inSteps: true, again: true,
			pausedTimeout: time.Minute,
		}},
		sweeps: []sweep{{
			stage: plainStage("", "sleep 10s", "lose-disks east --no-restore"),
			line:  inEast("cluster restore --accept-loss --gone=e1,e2,e3"),
		}},
	}}
}

// rollingRestart asks about the next node while the last one still lacks what it has missed.
func rollingRestart(d *dice) []string {
	log := d.log()
	return []string{strings.Join([]string{
		"stop e1",
		words("append alice east", log, "--count=6"),
		"crash alice east",
		"start e1",
		d.pick("sleep 1s", "sleep 5s"),
		"reboot-if-ok e2",
	}, "\n")}
}

func (d *dice) twoNodes() string { return words(d.node(), d.node()) }

// judgeStatus tests that a report exists, has every log, and calls no dead node alive.
func judgeStatus(w *world, c *call) {
	var report admin.Report
	if c.right != "" || !c.line.has("json") { // A lesser right need not show all logs.
		return
	}
	if !c.printed(&report) {
		if w.spared(place{region: c.region}, c.began, 1) {
			w.fail(Isolation, "no fault has touched the cluster as a whole, but %v", c.err())
		}
		return
	}

	for _, record := range c.region.bucket.logs() {
		listed := slices.ContainsFunc(report.Each, func(l *survey.Log) bool { return l.Name == record.Name })
		named := strings.Contains(fmt.Sprint(report.Unreadable), record.Name)
		old := record.Ensemble != "" && record.Updated.Before(c.began)
		if old && !listed && !named && c.code == 0 {
			w.fail(Truth, "%s succeeds, but omits the log %s", c.process.name, record.Name)
		}
	}
	for _, fault := range w.troubles.present() {
		if fault.kind != halted || fault.region != c.region || c.began.Sub(fault.began) < noticeWithin {
			continue
		}
		answers := func(n *admin.NodeReport) bool { return n.Name == fault.machine.name && n.Answers }
		if slices.ContainsFunc(report.Nodes, answers) {
			w.fail(Truth, "%s says that %s answers, which is down", c.process.name, fault.machine.name)
		}
	}
}

// rebootIfOK believes 'cluster ok-to-stop', and then tests that each log works without the node,
// and has its copies.
func rebootIfOK(w *world, l line) {
	m := w.machine(l.word(0))
	if !m.isBooted() || w.commandsRun() {
		return
	}
	asked := w.operate(m.region, "cluster ok-to-stop", m.name)
	if asked.code != 0 {
		return
	}
	// It vouches for the nodes, and not for the store's answers to other machines.
	unforeseen := slices.ContainsFunc(w.troubles.present(), func(fault trouble) bool {
		return fault.kind != halted && fault.kind != forgetful && fault.kind != isolated
	})
	w.halt(m, inOrder)
	w.wantCopies(m, asked)
	for _, record := range m.region.bucket.logs() {
		if unforeseen || !w.isPlain(record) || !m.countsFor(record) {
			continue
		}
		// A first open may meet one of the healer, or a node that has yet to notice the stop.
		if err := w.eventually(time.Minute, func() error { return w.probe(m.region, record) }); err != nil {
			w.fail(Truth, "'cluster ok-to-stop %s' has said yes, but then: %v", m.name, err)
		}
	}
	w.boot(m)
}

// judgeDrain tests that a node which is called empty has no log, and that a drain moves the logs
// that no fault touches.
func judgeDrain(w *world, c *call) {
	if !c.wasAlone() && c.code == 0 || c.right != "" {
		return
	}
	name := c.line.word(2)
	for _, record := range c.region.bucket.logs() {
		if !slices.Contains(c.region.membersOf(record), name) || !record.Updated.Before(c.began) {
			continue
		}
		if c.code == 0 {
			w.fail(Truth, "%s succeeds, but the log %s is still there", c.process.name, record.Name)
		}
		if w.spared(place{c.region, record.Name}, c.began, 0) && strings.Contains(c.stderr.String(), "AccessDenied") {
			w.fail(Isolation, "no fault has touched the log %s, but %v", record.Name, c.err())
		}
	}
}

// membersOf returns the names of a log's nodes.
func (r *region) membersOf(record *meta.LogRecord) (names []string) {
	ctx, cancel := r.within(userPatience)
	defer cancel()
	info, _ := r.auditor.Info(ctx, record.Name) // a log that has gone has no nodes
	for _, n := range info.Nodes {
		names = append(names, n.Name)
	}
	return names
}

// loseAllDisks is the disaster after which only the bucket is left, and the runbook for it.
func loseAllDisks(w *world, l line) {
	r := w.region(l.word(0))
	w.heal()
	for _, c := range w.calls {
		w.finish(c)
	}
	for _, m := range r.machines {
		w.halt(m, powerCut)
		m.replaceDisks()
	}
	w.ledger.noteArchived(r)
	for _, m := range r.machines {
		w.boot(m)
	}

	w.disasters = append(w.disasters, r)
	w.troubles.begin(trouble{kind: diskless, region: r})
	if !l.has("no-restore") {
		w.restore()
	}
}

// restore follows the runbook in each region that has lost its disks.
func (w *world) restore() {
	for _, r := range w.disasters {
		w.restoreRegion(r)
	}
	w.disasters = nil
	w.troubles.end(func(fault trouble) bool { return fault.kind == diskless })
}

func (w *world) restoreRegion(r *region) {
	var gone []string
	for _, m := range r.machines {
		gone = append(gone, m.name)
	}
	command := words("cluster restore", flag("gone", strings.Join(gone, ",")))
	defer w.judgeForecast(w.operate(r, command, "--dry-run --json"), r.bucket.logs())
	restore := func() error { return w.operate(r, command, "--accept-loss").err() }
	if err := w.eventually(recoveryLimit, restore); err != nil {
		w.fail(Recovery, "the cluster cannot be restored: %v", err)
	}
}

// judgeForecast tests that a restore has given up nothing that its dry run has called archived. The
// logs are those from before the restore.
func (w *world) judgeForecast(c *call, logs []*meta.LogRecord) {
	safe := map[string]protocol.LSN{}
	for text := range bytes.Lines(c.stdout.Bytes()) {
		var plan struct {
			Log      string
			Archived protocol.LSN `json:"archived_through"`
		}
		if json.Unmarshal(text, &plan) == nil {
			safe[plan.Log] = plan.Archived
		}
	}
	for _, before := range logs {
		after := c.region.bucket.record(before.Name)
		if after == nil || after.ID != before.ID {
			continue
		}
		for _, lost := range after.LostRanges() {
			if _, earlier := before.LostRanges().At(lost.From); !earlier && lost.From <= safe[before.Name] {
				w.fail(Truth, "by %s, the bucket has the log %s up to LSN %d, but the restore has given up LSN %d",
					c.process.name, before.Name, safe[before.Name], lost.From)
			}
		}
	}
}

// noteArchived remembers how far a user can read each log from the bucket alone.
func (l *ledger) noteArchived(r *region) {
	for _, record := range r.bucket.logs() {
		last := r.archivedOf(record.Name)
		l.with(record.ID, func(h *history) { h.archived[r] = last })
	}
}

// archivedOf returns how far a user can read a log from the bucket alone.
func (r *region) archivedOf(name string) (last protocol.LSN) {
	ctx, cancel := r.within(userPatience)
	defer cancel()
	reader, err := r.auditor.OpenArchiveReader(ctx, name)
	if err != nil {
		return 0
	}
	// Nodes upload in any order, so the scan may end at a hole.
	for found, err := range reader.CrossingGaps(acceptGap).Scan(ctx, 0, 0) {
		if err == nil {
			last = protocol.LSN(found.LSN)
		}
	}
	return last
}

func consentToRestore(l line) []consent {
	return []consent{{act: lose, store: l.flags["store"], unarchived: true}}
}
