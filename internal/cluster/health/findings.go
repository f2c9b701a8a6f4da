package health

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/protection"
)

// logRule is a finding about logs.
type logRule struct {
	kind      Kind
	severity  Severity
	one, many string // the predicates for one log and for several
	applies   func(*Log) bool
}

// logRules is ordered by severity, so the first rule that applies to a log is its worst.
var logRules = []logRule{
	{LogDown, Critical, "accepts no appends", "accept no appends", (*Log).Down},
	{DataUnreachable, Critical, "may have committed records on no node that answers", "",
		func(l *Log) bool { return l.Data.Nodes == protection.Gone && !l.Archived }},
	{DataAtRisk, Warning, "has committed records on less than a quorum of nodes",
		"have committed records on less than a quorum of nodes", func(l *Log) bool { return l.AtRiskBytes > 0 }},
	{CannotOpen, Warning, "cannot be opened by a new writer", "", func(l *Log) bool { return !l.CanOpen && !l.Down() }},
	{OpenUnfinished, Warning, "has no writer, because an open has not finished",
		"have no writer, because an open has not finished", func(l *Log) bool { return l.Opening && !l.Down() }},
	{BelowProfile, Warning, "is below its profile", "are below their profile",
		func(l *Log) bool { return l.Below != "" && !l.Down() }},
	{LacksCopy, Warning, "meets its profile but lacks a copy", "meet their profile but lack a copy",
		func(l *Log) bool { return l.Below == "" && l.Copies < len(l.Members) }},
	{ZoneLossBlocks, Notice, "would stop with a zone", "",
		func(l *Log) bool { return l.BlockedByZoneLoss(l.Goal) && !l.Down() }},
	// An archived log counts too, because its next commit is as exposed.
	{SingleCopy, Notice, "would lose data with one node", "",
		func(l *Log) bool { return l.Below == "" && l.Guaranteed.Nodes == 0 }},
	{HoldStuck, Notice, "has a hold that is stuck", "have a hold that is stuck",
		func(l *Log) bool { return l.HoldStuck }},
}

func (a *Assessment) add(s Severity, k Kind, count int, format string, args ...any) {
	a.Findings = append(a.Findings, Finding{s, k, count, fmt.Sprintf(format, args...)})
}

// addLogs needs the entries of a.ByNode.
func (a *Assessment) addLogs(c *Cluster) {
	names := make([][]string, len(logRules))
	for i := range c.Logs {
		l := &c.Logs[i]
		a.summarize(l)
		var worst *logRule
		for r := range logRules {
			if rule := &logRules[r]; rule.applies(l) {
				names[r] = append(names[r], l.Name)
				worst = cmp.Or(worst, rule)
			}
		}
		if worst != nil {
			why := l.Why()
			if l.Below == "" && worst.kind != LacksCopy {
				why = strings.TrimSuffix(worst.one+"; "+why, "; ")
			}
			a.Worst = append(a.Worst, Trouble{l.Name, worst.severity, l.Down(), why, l.AtRiskBytes})
		}
	}
	slices.SortFunc(a.Worst, func(x, y Trouble) int {
		if x.Down != y.Down {
			return map[bool]int{true: -1, false: 1}[x.Down]
		}
		return cmp.Or(cmp.Compare(x.Severity.rank(), y.Severity.rank()), cmp.Compare(y.AtRiskBytes, x.AtRiskBytes),
			cmp.Compare(x.Log, y.Log))
	})
	a.Worst = slices.Clone(a.Worst[:min(len(a.Worst), WorstLogs)])
	for r, rule := range logRules {
		switch n := len(names[r]); {
		case n == 0:
		case len(c.Logs) == 1:
			a.add(rule.severity, rule.kind, n, "The only log, %s, %s.", names[r][0], rule.one)
		default:
			a.add(rule.severity, rule.kind, n, "%s of %s logs %s: %s.", protection.Grouped(n),
				protection.Grouped(len(c.Logs)), agree(n, rule.one, cmp.Or(rule.many, rule.one)), some(names[r], 3))
		}
	}
	if n := len(c.Unreadable); n > 0 {
		a.add(Warning, LogUnknown, n, "The metadata of %s cannot be read: %s.", logs(n), some(c.Unreadable, 3))
	}
	if n := c.Unjudged; n > 0 {
		a.add(Warning, LogUnknown, n, "The state of %s is unknown, because only the object store can tell it.",
			logs(n))
	}
}

// frailNames lists some of the logs that can spare no node.
func frailNames(all []Log) string {
	var names []string
	for i := range all {
		if all[i].Frail() {
			names = append(names, all[i].Name)
		}
	}
	return some(names, 3)
}

// UnopenedSentence counts the logs that no margin covers, or returns "" if there are none.
func (a *Assessment) UnopenedSentence() string {
	if a.Unopened == 0 {
		return ""
	}
	count := protection.Grouped(a.Unopened)
	if a.Protection.Logs > 0 {
		count += " more"
	}
	return count + agree(a.Unopened, " log was never opened, and has", " logs were never opened, and have") +
		" no nodes yet."
}

func (a *Assessment) summarize(l *Log) {
	a.Protection.Add(l.Goal, l.Result, 1)
	a.BelowForMS = max(a.BelowForMS, l.BelowFor.Milliseconds())
	if l.Answering == 0 {
		for _, s := range a.ByNode {
			s.Add(l.Goal, l.Result, 1)
		}
		return
	}
	for _, name := range l.Members {
		if s := a.ByNode[name]; s != nil {
			s.Add(l.Goal, l.Result, 1)
		}
	}
}

func (a *Assessment) addNodes(c *Cluster) {
	nodes := c.Nodes
	var unready, warned, draining, lost, replaced, full []string
	var whyUnready, warning string // of the first node
	for i := range nodes {
		n := &nodes[i]
		if n.Absent != "" {
			continue
		}
		a.ByNode[n.Name] = new(protection.Summary)
		if n.NotReady != "" {
			unready = append(unready, n.Name)
			whyUnready = cmp.Or(whyUnready, n.NotReady)
		}
		if len(n.Warnings) > 0 {
			warned = append(warned, n.Name)
			warning = cmp.Or(warning, n.Warnings[0])
		}
		for _, disk := range n.LostDisks {
			lost = append(lost, disk+" of "+n.Name)
		}
		for _, file := range n.ReplacedFiles {
			replaced = append(replaced, file+" on "+n.Name)
		}
		if n.AtLimit {
			full = append(full, n.Name)
		}
		if n.Draining {
			draining = append(draining, n.Name)
		}
		if !n.Expires.IsZero() && (a.CredentialsExpire.IsZero() || n.Expires.Before(a.CredentialsExpire)) {
			a.CredentialsExpire = n.Expires
		}
	}
	a.addAbsent(c)
	if len(unready) > 0 {
		a.add(Warning, NodeNotReady, len(unready), "%s%s.", nodesThat(unready, "is not ready"),
			because(unready, whyUnready))
	}
	if len(lost) > 0 {
		a.add(Warning, DiskLost, len(lost), "%s lost: %s.", agree(len(lost), "A disk is", "Disks are"), some(lost, 3))
	}
	if len(replaced) > 0 {
		a.add(Critical, RecordsReplaced, len(replaced),
			"Committed records were replaced after a disk had lost writes. They are saved in %s.", some(replaced, 3))
	}
	if len(warned) > 0 {
		a.add(Warning, Credentials, len(warned), "%s%s.", nodesThat(warned, "has credentials that need attention"),
			because(warned, warning))
	}
	if len(full) > 0 {
		a.add(Warning, NodeAtLimit, len(full), "%s, so no new log goes there.",
			nodesThat(full, "has reached --max-logs"))
	}
	if len(draining) > 0 {
		a.add(Notice, NodeDraining, len(draining), "%s. %s", nodesThat(draining, "is draining"),
			afterLeaving(c, draining, "Stop %s, and run 'btrlog cluster retire %s'; "+
				"'btrlog cluster undrain %[2]s' uses it again."))
	}
}

// darkZones names the zones in which all nodes are absent, and one of them for the given reason. It
// returns a sentence with a leading space, or "".
func darkZones(nodes []Node, why string) string {
	dark := map[string]bool{}
	for i := range nodes {
		if n := &nodes[i]; n.Absent == why && n.Zone != "" {
			dark[n.Zone] = true
		}
	}
	for i := range nodes {
		if nodes[i].Absent == "" {
			delete(dark, nodes[i].Zone)
		}
	}
	if len(dark) == 0 {
		return ""
	}
	return fmt.Sprintf(" %s %s %s no working node.", agree(len(dark), "Zone", "Zones"),
		some(slices.Sorted(maps.Keys(dark)), 6), agree(len(dark), "has", "have"))
}

// storeWords holds each fault's predicate and consequence, the worst first.
var storeWords = []struct {
	fault      StoreFault
	is, effect string
}{
	{StoreLost, "does not hold this cluster", noOpens},
	{StoreDown, "is down", noOpens},
	{StoreDamaged, "has unreadable metadata", ""},
	{StoreReadOnly, "refuses writes", noOpens},
	{NotArchiving, "takes no archives", " The nodes' disks are filling up."},
}

const (
	noOpens   = " No log can be opened, and nothing is archived."
	noRestart = " Restore access to it, and do not restart nodes or writers."
	// A store in a directory stops for good after a failed sync. Its error then has these words.
	needsRestart = "restart the process"
	doRestart    = " Repair its disk, and then restart the nodes, one at a time."
)

// request matches the part of a store's error that names the request, which changes all the time.
var request = regexp.MustCompile(`\b(get|head|put|list|delete) "[^"]*": `)

// StoreNotes returns the sentences that add to the finding about a fault of the object store,
// except for its cause. The finding itself stays short, because it says what to do.
func (a *Assessment) StoreNotes() (notes []string) {
	stopsOpens := a.Store.Fault == StoreLost || a.Store.Fault == StoreDown || a.Store.Fault == StoreReadOnly
	if stopsOpens && a.Count(LogDown) == 0 {
		notes = append(notes, "Open writers continue until the disks are full.")
	}
	if a.FromNodes {
		notes = append(notes, "Without the store, a log is not shown if none of its nodes answers.")
	}
	return notes
}

// StoreDetails returns the cause of the store's fault and the StoreNotes, or "" if it has none.
func (a *Assessment) StoreDetails() string {
	if a.Store.Fault == "" {
		return ""
	}
	return strings.Join(append([]string{"The cause: " + a.Store.Why + "."}, a.StoreNotes()...), " ")
}

// Sentence names the fault and its cause.
func (s Store) Sentence() string {
	for _, w := range storeWords {
		if w.fault == s.Fault {
			return fmt.Sprintf("The object store %s: %s.", w.is, Brief(s.Why))
		}
	}
	return "The object store works."
}

// addStore reports the worst fault. Nodes write seldom, so one that cannot write speaks for all.
func (a *Assessment) addStore(c *Cluster) {
	for _, w := range storeWords {
		var seenBy []string
		found := Store{}
		for i := range c.Nodes {
			if n := &c.Nodes[i]; n.Absent == "" && n.Store.Fault == w.fault {
				seenBy = append(seenBy, n.Name)
				found = cmp.Or(found, n.Store)
			}
		}
		if c.Store.Fault == w.fault {
			found = cmp.Or(found, c.Store)
		}
		if found.Fault == "" {
			continue
		}
		severity := Critical
		where := ""
		effect := w.effect
		if c.Store.Fault == "" && w.fault != StoreReadOnly && len(seenBy) < len(a.ByNode) {
			where = " for " + agree(len(seenBy), "node ", "nodes ") + some(seenBy, 6)
		}
		if w.fault == NotArchiving {
			severity = Warning
		} else if where != "" {
			severity = Warning
			effect = ""
		}
		next := ""
		if strings.Contains(found.Why, needsRestart) {
			next = doRestart
		} else if w.effect == noOpens {
			next = noRestart
		}
		a.Store = Store{Fault: found.Fault, Why: Brief(request.ReplaceAllString(found.Why, ""))}
		if where != "" && w.fault == StoreDown {
			a.add(severity, StoreFailing, len(seenBy), "%s %s cannot reach the object store.%s",
				agree(len(seenBy), "Node", "Nodes"), some(seenBy, 6), next)
			return
		}
		a.add(severity, StoreFailing, max(1, len(seenBy)), "The object store %s%s.%s%s", w.is, where, effect, next)
		return
	}
	a.addSlowStore(c)
}

// addSlowStore names the nodes that wait long for the store. If all do, no node is at fault.
func (a *Assessment) addSlowStore(c *Cluster) {
	var slow []string
	var longest time.Duration
	present := 0
	for i := range c.Nodes {
		n := &c.Nodes[i]
		if n.Absent != "" {
			continue
		}
		present++
		if n.Store.SlowMS > 0 {
			slow = append(slow, n.Name)
			longest = max(longest, time.Duration(n.Store.SlowMS)*time.Millisecond)
		}
	}
	longest = longest.Round(100 * time.Millisecond)
	switch len(slow) {
	case 0:
	case present:
		a.add(Notice, StoreFailing, len(slow), "The object store is slow: a read takes %v. "+
			"Starts and takeovers take several times as long.", longest)
	default:
		a.add(Warning, StoreFailing, len(slow), "The object store is slow for %s %s: a read takes %v.",
			agree(len(slow), "node", "nodes"), some(slow, 6), longest)
	}
}

func (a *Assessment) addHealer(h *Healer) {
	if h.Waiting != "" {
		a.add(Warning, HealerWaiting, 1, "The healer waits: %s.", h.Waiting)
	}
	if h.Stuck > 0 {
		a.add(Warning, HealerBlocked, h.Blocked, "The healer has no place for %s (%s).", logs(h.Stuck),
			Brief(h.Blocker))
	} else if h.Blocked > 0 {
		a.add(Notice, HealerBlocked, h.Blocked, "The healer has failed to move %s (%s).", logs(h.Blocked),
			Brief(h.Blocker))
	}
}

func agree(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

func logs(n int) string { return protection.Grouped(n) + agree(n, " log", " logs") }

// some lists the first few names.
func some(names []string, most int) string {
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %s more", strings.Join(names[:most], ", "), protection.Grouped(len(names)-most))
}

// plurals holds the verbs with which a predicate about a node begins.
var plurals = map[string]string{"is": "are", "has": "have", "does": "do"}

// nodesThat joins names and a predicate in the singular, such as "does not answer".
func nodesThat(names []string, predicate string) string {
	if len(names) == 1 {
		return "Node " + names[0] + " " + predicate
	}
	verb, rest, _ := strings.Cut(predicate, " ")
	return fmt.Sprintf("Nodes %s %s %s", some(names, 6), cmp.Or(plurals[verb], verb), rest)
}

// because gives the reason of the first of some nodes.
func because(names []string, why string) string {
	return agree(len(names), ": ", ". On "+names[0]+": ") + Brief(why)
}

// Brief makes one bounded line of an error's text. It shortens the middle, because the text begins
// with what was tried and ends with the cause.
func Brief(text string) string {
	const head, tail = 100, 197
	r := []rune(strings.Join(strings.Fields(text), " "))
	if len(r) <= head+tail+3 {
		return string(r)
	}
	return string(r[:head]) + " … " + string(r[len(r)-tail:])
}
