package sim

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// The pager keeps running the real survey and the real assessment on the nodes and the store of a
// night. They are judged only by when the logs' writers were told of commits:
//
//  1. Never better than the truth. From noticeWithin after the last change and the last commit, the
//     log is reported as down. For a log without a writer, the failure of the store will also do.
//  2. No false page. A log that has committed for wellFor, is neither critical nor at risk, unless
//     it is about to stop. A node that has just become full still takes a few records.

const (
	noticeWithin = 15 * second
	wellFor      = 60 * second
	// wellGap is the longest pause between two commits of a log that counts as committing.
	wellGap = 2500 * millisecond
	// stopsWithin is how long after a true page a log may still commit a few records.
	stopsWithin = 5 * second

	// surveyPause separates two surveys. The other times are those of a real node.
	surveyPause   = 3 * second
	askTimeout    = 5 * second
	storePatience = 5 * second
	storeNoticed  = 3 * second
	// peerDown is how long a node may ignore heartbeats before a survey no longer waits for it.
	peerDown = 5 * second
)

// pager is the process that assesses the cluster.
type pager struct {
	*world
	memory survey.Memory
	known  []meta.NodeRecord // as last listed
	fences map[fenceKey]protocol.Time
	shown  []shown // oldest first
}

// fenceKey identifies an epoch that a process has seen fenced.
type fenceKey struct {
	node      *node
	life      int
	log       protocol.LogID
	activated protocol.Epoch
}

// shown is an assessment, and the time from which the operator saw it.
type shown struct {
	*health.Assessment
	at protocol.Time
}

func (w *world) startPager() *pager {
	g := &pager{world: w, fences: map[fenceKey]protocol.Time{}}
	w.spawn("pager", func(p *proc) {
		var patience protocol.Time
		cfg := meta.Config{Root: "sim", Random: w.ids.Uint64, Now: w.wall,
			Sleep: func(ctx context.Context, d time.Duration) error {
				if w.now >= patience {
					return context.DeadlineExceeded
				}
				return sleepSeam(ctx, min(d, time.Duration(patience-w.now)))
			}}
		cat, err := meta.New(w.store, cfg)
		if err != nil {
			panic(err)
		}
		p.sleep(second)
		for ; !w.healed; p.sleep(surveyPause) {
			if w.mutant.FormerMembers && len(g.shown) == 0 {
				cat = w.catalogOn(w.copied())
			}
			patience = w.now
			if w.store.down == 0 || !g.shown[len(g.shown)-1].FromNodes {
				patience += storePatience // a node does not wait for a store that it knows to be down
			}
			a := g.assess(p.context(forever), cat)
			g.shown = append(g.shown, shown{a, w.now})
			w.tracef("assessment: %+v %+v", a.Findings, a.Worst)
		}
	})
	w.spawn("heartbeats", func(p *proc) {
		for ; !w.healed; p.sleep(second) {
			for _, n := range w.nodes {
				for _, l := range w.logs {
					g.fencedFor(n, l.id)
				}
			}
		}
	})
	return g
}

// assess surveys the cluster, if need be without the store.
func (g *pager) assess(ctx context.Context, cat *meta.Catalog) *health.Assessment {
	// The survey's own limit runs on the real clock, so the catalog enforces storePatience instead.
	cfg := survey.Config{Catalog: cat, Ask: g.ask, Sleep: sleepSeam, Timeout: 24 * time.Hour, Memory: &g.memory}
	s, err := survey.Take(ctx, cfg)
	if err != nil {
		s, err = survey.FromNodes(ctx, cfg, g.known, health.Store{Fault: health.StoreDown, Why: err.Error()})
	}
	if err != nil {
		panic(err) // ask does not fail
	}
	g.known = s.Nodes
	if g.mutant.FromSurvivors {
		s.Logs = slices.DeleteFunc(slices.Clone(s.Logs), func(l *survey.Log) bool { return l.Answering == 0 })
	}
	return s.Health()
}

// ask queries the nodes. A node that has just begun to hang costs the whole timeout.
func (g *pager) ask(ctx context.Context, nodes []meta.NodeRecord) (survey.Answers, error) {
	answers := survey.Answers{}
	wait := g.params.netDelay
	for _, r := range nodes {
		if n := g.byID[r.ID]; n.hung && g.now < n.hungAt+peerDown {
			wait = askTimeout
		} else if !n.hung && n.state == nodeUp && n.inc == r.Incarnation {
			answers[r.ID] = g.answer(n)
		}
	}
	return answers, sleepSeam(ctx, time.Duration(wait))
}

// answer returns what a real node's status would say.
func (g *pager) answer(n *node) *survey.Answer {
	a := &survey.Answer{Logs: map[protocol.LogID]survey.Copy{}, Left: map[protocol.LogID]survey.Copy{},
		Other: n.report(0, nil)}
	a.Other.Full = a.Other.Full && !g.mutant.IgnoreFull
	if n.noticesRefusals() {
		a.Store = health.Store{Fault: health.StoreReadOnly, Why: "access denied"}
	}
	for _, l := range n.core.Logs() {
		c := survey.Copy{Report: n.report(l.Log, nil), Activated: l.Activated, Promised: l.Promised,
			FencedFor: time.Duration(g.fencedFor(n, l.Log)), Name: l.Settings.Name, Start: l.Start,
			Peers: slices.Clone(l.Settings.Peers), Qw: int(l.Settings.Qw), Profile: l.Settings.Survive}
		c.Bytes = l.Unarchived
		c.Full = a.Other.Full
		if g.mutant.IgnoreFences {
			c.Promised = c.Activated
		}
		if !l.Left {
			a.Logs[l.Log] = c
		} else if g.store.down != 0 || n.noticesRefusals() {
			a.Left[l.Log] = c
		}
	}
	return a
}

// noticesRefusals reports whether the node knows that the store is read-only.
func (n *node) noticesRefusals() bool {
	return !n.hung && n.refusedAt != 0 && n.world.now > n.refusedAt+storeNoticed
}

// fencedFor returns how long a node has seen a promise that no activation has followed.
func (g *pager) fencedFor(n *node, log protocol.LogID) protocol.Time {
	if n.state != nodeUp || n.hung {
		return 0
	}
	activated, fenced := n.core.Machine().Fenced(log)
	if !fenced {
		return 0
	}
	k := fenceKey{n, n.life, log, activated}
	if g.fences[k] == 0 {
		g.fences[k] = g.now
	}
	return g.now - g.fences[k]
}

// judge checks the assessments that were shown since its last call. The faults have been the same
// since the given time.
func (g *pager) judge(changed protocol.Time) {
	for _, l := range g.logs {
		down := false
		well := false
		for i, s := range g.shown {
			until := g.now
			if i+1 < len(g.shown) {
				until = g.shown[i+1].at
			}
			var said health.Trouble
			if j := slices.IndexFunc(s.Worst, func(t health.Trouble) bool { return t.Log == l.name }); j >= 0 {
				said = s.Worst[j]
			}
			if since := max(changed, l.lastCommit(until)); until > since+noticeWithin {
				down = true
				if !said.Down && (l.held || s.Count(health.StoreFailing) == 0 && !g.hiddenRefusals(s)) {
					g.fail("health", "log %s has committed nothing from %s to %s, but the assessment of %s says: %s",
						l.name, ms(since), ms(until), ms(s.at), s.Headline())
				}
			}
			if l.committedAround(s.at-wellFor, s.at+stopsWithin) {
				well = true
				if said.Severity == health.Critical || said.AtRiskBytes > 0 {
					g.fail("health", "log %s has committed for a minute, but the assessment of %s pages for it: %+v",
						l.name, ms(s.at), said)
				}
			}
		}
		g.count(l, down, well)
	}
	for len(g.shown) > 1 && g.shown[1].at+stopsWithin+wellGap < g.now { // the later ones may be judged well yet
		g.shown = g.shown[1:]
	}
}

// hiddenRefusals reports whether the store was read-only for an assessment, and no node could know.
// Nodes learn it only from their own writes.
func (g *pager) hiddenRefusals(s shown) bool {
	return g.store.readOnly && !slices.ContainsFunc(g.nodes, func(n *node) bool {
		return n.noticesRefusals() && n.refusedAt+storeNoticed+askTimeout+second < s.at
	})
}

// lastCommit returns the time of the last commit before t, or zero.
func (l *simLog) lastCommit(t protocol.Time) protocol.Time {
	if i, _ := slices.BinarySearch(l.commits, t); i > 0 {
		return l.commits[i-1]
	}
	return 0
}

// committedAround reports whether the log has committed without a pause, from before the first time
// until after the second.
func (l *simLog) committedAround(from, to protocol.Time) bool {
	i, _ := slices.BinarySearch(l.commits, from)
	for ; i > 0 && i < len(l.commits) && l.commits[i]-l.commits[i-1] <= wellGap; i++ {
		if l.commits[i] > to {
			return true
		}
	}
	return false
}

// count notes which rules applied to a log, and under which faults.
func (g *pager) count(l *simLog, down, well bool) {
	e, _, err := g.recorded(l)
	if err != nil {
		panic(err)
	}
	var dead, hung, wiped, full, fenced int
	for _, m := range e {
		switch n := g.byID[m.Node]; {
		case n.inc != m.Incarnation:
			wiped++
		case n.state != nodeUp:
			dead++
		case n.hung:
			hung++
		case n.core.Stats().Full:
			full++
		default:
			if s, _ := n.core.Log(l.id); s.Promised > s.Activated {
				fenced++
			}
		}
	}
	c := &g.counters
	absent := dead + hung + wiped
	storeless := g.store.down != 0 || g.store.readOnly
	for counter, applies := range map[*int]bool{
		&c.JudgedDown: down, &c.DownDark: down && dead == len(e), &c.DownHung: down && hung > 0,
		&c.DownWiped: down && wiped > 0, &c.DownFull: down && l.held && absent == 0 && full > 0,
		&c.DownMoving: down && l.held && fenced == len(e), &c.DownUnopened: down && !l.held && storeless,
		&c.JudgedWell: well, &c.WellDegraded: well && absent > 0, &c.WellStoreless: well && storeless,
		&c.WellMoved: well && slices.ContainsFunc(l.former, func(n *node) bool { return n.state != nodeUp }),
	} {
		if applies {
			c.add(counter)
		}
	}
}
