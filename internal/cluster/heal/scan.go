package heal

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A scan finds the logs that need a task. It tries the quickest source first, and moves begin with
// the first log that it finds:
//
//  1. The index, as it is.
//  2. The nodes that answer. They name the logs that they share with an unwanted node.
//  3. A listing, which alone shows that no log is left, also of those whose nodes are all silent.
//
// None of these decides a move. Each attempt begins by reading the log's record.

// scan runs the scan with the given number.
func (l *leader) scan(number int) {
	err := l.findTasks()
	if err != nil && l.ctx.Err() == nil {
		l.log.Repeat(slog.LevelWarn, "", "the healer cannot list the logs", "error", err)
		_ = retry.Sleep(l.ctx, storeTimeout/2)
	}
	l.mu.Lock()
	l.scanning = false
	if err == nil {
		l.scanned = number
		l.scanAt = time.Now()
	}
	l.mu.Unlock()
	l.nudge()
	if err == nil {
		l.storeIndex()
	}
}

func (l *leader) findTasks() error {
	if unwanted := l.unwantedDisks(); len(unwanted) > 0 {
		l.considerAll(l.index.Logs())
		if err := l.askSurvivors(unwanted); err != nil {
			return err
		}
	}
	if err := l.refreshIndex(l.ctx); err != nil {
		return err
	}
	changes := l.index.Changes()
	logs := l.index.Logs()
	l.considerAll(logs)
	l.noteChanges(logs, changes)
	l.dropDeleted()
	l.weigh()
	return nil
}

func (h *Healer) refreshIndex(ctx context.Context) error {
	var nodes []meta.NodeRecord
	for _, p := range h.host.Peers() {
		nodes = append(nodes, p.NodeRecord)
	}
	ctx, done := timelimit.WithoutProgress(ctx, storeTimeout, "the listing brought no log")
	defer done()
	return timelimit.WhyAfterRetries(ctx, h.index.Refresh(ctx, index.NewListing(time.Now(), nodes)))
}

// storeIndex saves the next leader, and each 'cluster status', from reading every record.
func (l *leader) storeIndex() {
	if !l.storing.TryLock() {
		return // the next scan stores it
	}
	defer l.storing.Unlock()
	ctx, cancel := timelimit.Transfer(l.ctx, indexTimeout)
	defer cancel()
	if err := l.index.Store(ctx); err != nil && l.ctx.Err() == nil {
		l.log.Repeat(slog.LevelWarn, "", "the healer cannot store the index of logs", "error", err)
	}
}

// currentLogs lists the logs, and returns those that have nodes and usable metadata, by name.
func (h *Healer) currentLogs(ctx context.Context) (logs []logState, _ error) {
	if err := h.refreshIndex(ctx); err != nil {
		return nil, err
	}
	for _, log := range h.index.Logs() {
		if len(log.Members()) > 0 {
			logs = append(logs, stateOf(log))
		}
	}
	slices.SortFunc(logs, func(a, b logState) int { return cmp.Compare(a.name, b.name) })
	return logs, nil
}

// unwantedDisks returns the incarnations that some or all of their logs must leave.
func (l *leader) unwantedDisks() (unwanted []protocol.Incarnation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.peers {
		condition := l.nodes[i].Condition
		if condition == placement.Leaving || condition == placement.Dead || l.cfg.stalledTooLong(&l.peers[i]) {
			unwanted = append(unwanted, l.peers[i].Incarnation)
		}
	}
	return unwanted
}

// askSurvivors considers the logs that the nodes share with unwanted ones, and that the index does
// not have at their epoch.
func (l *leader) askSurvivors(unwanted []protocol.Incarnation) error {
	type unknown struct {
		name    string
		urgency int
	}
	var found []unknown
	usage := l.usage(l.ctx, unwanted)
	l.noteSizes(usage)
	for id, u := range usage {
		log := l.index.Find(u.Name)
		known := log != nil && log.ID == id && log.History.Last().Epoch >= u.Activated
		living := 0
		for _, member := range u.Members {
			if !slices.Contains(unwanted, member) {
				living++
			}
		}
		if !known && living < len(u.Members) && meta.CheckName(u.Name) == nil {
			found = append(found, unknown{name: u.Name, urgency: urgencyOf(living, len(u.Members), u.Qw)})
		}
	}
	slices.SortFunc(found, func(a, b unknown) int { return cmp.Compare(a.urgency, b.urgency) })
	names := make([]string, len(found))
	for i, f := range found {
		names[i] = f.name
	}
	ctx, done := timelimit.WithoutProgress(l.ctx, storeTimeout, "the store returned no log")
	defer done()
	return timelimit.WhyAfterRetries(ctx, l.index.ReadAll(ctx, names, l.consider))
}

// shape is what decides whether a log is in the right place, unless something else is going on.
type shape struct {
	ensemble string
	goal     placement.Goal
	qw       int
}

// considerAll considers logs, the most urgent first. It judges each shape only once, so the logs
// that are in the right place cost next to nothing.
func (l *leader) considerAll(logs []*index.Log) {
	const settled = -1
	urgencies := map[shape]int{}
	var byUrgency [leastUrgent + 1][]*index.Log
	for some := range slices.Chunk(logs, tasksPerTurn) {
		l.mu.Lock()
		for _, log := range some {
			key := shape{ensemble: log.Ensemble, goal: log.Goal, qw: log.Qw}
			urgency, judged := urgencies[key]
			if !judged {
				urgency = settled
				if s := stateOf(log); !l.isSettled(&s) {
					urgency = l.urgency(&s)
				}
				urgencies[key] = urgency
			}
			unfinished := log.History.Last().Epoch != log.Epoch
			if urgency == settled && (log.Resizing || unfinished || log.Err() != nil || l.tasks[log.Name] != nil) {
				urgency = leastUrgent
			}
			if urgency != settled {
				byUrgency[urgency] = append(byUrgency[urgency], log)
			}
		}
		l.mu.Unlock()
	}
	for _, log := range slices.Concat(byUrgency[:]...) {
		if l.ctx.Err() == nil {
			l.consider(log)
		}
	}
}

// isSettled reports whether a log's nodes are wanted, serve all their logs, and meet its goal.
// Callers hold mu.
func (l *leader) isSettled(s *logState) bool {
	for _, m := range s.Ensemble {
		i := l.peerIndex(m.Incarnation)
		if i < 0 || l.nodes[i].Condition >= placement.Leaving || l.peers[i].Stalled != nil {
			return false
		}
	}
	return len(s.Ensemble) == 0 ||
		placement.Check(s.goal, s.Ensemble, s.Qw, l.nodes) == nil && !l.changedZone(s.Ensemble)
}

// consider gives a log a task if it needs one.
func (l *leader) consider(log *index.Log) {
	l.mu.Lock()
	defer l.mu.Unlock()
	log = cmp.Or(l.index.Find(log.Name), log) // an attempt may have read a newer version meanwhile
	s := stateOf(log)
	t := cmp.Or(l.tasks[s.name], &task{logState: s, epochAt: time.Now()})
	switch {
	case t.running:
		t.again = true
	case log.Err() != nil:
		l.tasks[s.name] = t
		t.unusable = true
		t.misplaced = true
		t.parked = true
		t.why = log.Err().Error()
		t.retryAt = time.Now().Add(lastRetry)
	default:
		l.tasks[s.name] = t
		l.update(t, s)
	}
	if len(l.tasks) == 1 {
		l.nudge() // the loop may be idle
	}
}

// dropDeleted drops the tasks of the logs that the index has found deleted.
func (l *leader) dropDeleted() {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.tasks, func(name string, t *task) bool {
		return !t.running && !t.unread && l.index.Find(name) == nil
	})
}

// noteChanges tells the members of each log whose record has changed since the last scan. Nobody
// else tells them of a trim or a new setting.
func (l *leader) noteChanges(logs []*index.Log, changes uint64) {
	changed := map[protocol.NodeID][]Change{}
	for _, log := range logs {
		if !log.ChangedAfter(l.told) {
			continue
		}
		for _, m := range log.Members() {
			if len(changed[m.Node]) < maxChanges {
				changed[m.Node] = append(changed[m.Node], Change{Log: log.ID, Version: log.Version})
			}
		}
	}
	l.told = changes
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.Copy(l.changed, changed)
}

// weigh notes the size of each task's log.
func (l *leader) weigh() {
	members := map[protocol.Incarnation]bool{}
	l.mu.Lock()
	for _, t := range l.tasks {
		if t.misplaced && len(t.Ensemble) > 0 {
			members[t.Ensemble[0].Incarnation] = true
		}
	}
	l.mu.Unlock()
	if len(members) == 0 {
		return
	}
	l.noteSizes(l.usage(l.ctx, slices.Collect(maps.Keys(members))))
}

func (l *leader) noteSizes(usage map[protocol.LogID]Usage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range l.tasks {
		if u, reported := usage[t.id]; reported {
			t.bytes = u.Bytes
			t.empty = u.Bytes == 0
		}
	}
}

// usage is like usageByNode. For each log, the node that has the most records counts.
func (h *Healer) usage(ctx context.Context, with []protocol.Incarnation) map[protocol.LogID]Usage {
	all := map[protocol.LogID]Usage{}
	for _, logs := range h.usageByNode(ctx, with) {
		for id, u := range logs {
			best, known := all[id]
			newer := cmp.Or(cmp.Compare(u.Highest, best.Highest), cmp.Compare(u.Bytes, best.Bytes),
				cmp.Compare(u.Activated, best.Activated))
			if !known || newer > 0 {
				all[id] = u
			}
		}
	}
	return all
}

// usageByNode asks all nodes about their logs; see Host.Usage. A node that does not answer reports
// none.
func (h *Healer) usageByNode(
	ctx context.Context, with []protocol.Incarnation,
) map[protocol.Incarnation]map[protocol.LogID]Usage {
	ctx, cancel := context.WithTimeout(ctx, 2*callTimeout)
	defer cancel()
	all := map[protocol.Incarnation]map[protocol.LogID]Usage{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, p := range h.host.Peers() {
		if !p.Answers {
			continue
		}
		wg.Go(func() {
			logs, _ := h.host.Usage(ctx, p.HTTP, with)
			mu.Lock()
			defer mu.Unlock()
			all[p.Incarnation] = logs
		})
	}
	wg.Wait()
	return all
}

// startScan starts a scan if one is due. Callers hold mu.
func (l *leader) startScan() {
	since := time.Since(l.scanAt)
	// While a node was silent, a writer may have left it, and died before it could tell the healer.
	soon := l.returned && since > l.cfg.term()
	// Clients may put new logs on a disk that hangs, and no notice tells of that.
	stalled := slices.ContainsFunc(l.peers, func(p Peer) bool { return l.cfg.stalledTooLong(&p) })
	soon = soon || stalled && since > max(l.cfg.ReplaceAfter, l.cfg.term())
	// Each 'cluster status' must read the records that have changed since the index was stored.
	outdated := l.running == 0 && l.opensSinceScan > uint64(max(leastOpens, l.index.Names()/namesPerOpen))
	soon = soon || outdated && since > l.cfg.term()
	if l.scanned == l.wantedScan && (soon || since > l.cfg.ScanEvery) {
		l.wantedScan++
		l.returned = false
	}
	if number := l.wantedScan; l.scanned < number && !l.scanning && len(l.peers) > 0 {
		l.scanning = true
		l.opensSinceScan = 0
		l.work.Go(func() { l.scan(number) })
	}
}

const (
	// A scan is due when the nodes together have counted leastOpens opens, and one for each
	// namesPerOpen names. Each member of a log counts its opens, so that is about 1 % of the logs.
	leastOpens   = 3000
	namesPerOpen = 30
	// maxChanges keeps an update within maxBodyBytes. A node finds the other changes by itself.
	maxChanges = 50_000
	// indexTimeout bounds a stall in the upload of the index.
	indexTimeout = 5 * time.Minute
)
