package report

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/protocol"
)

// The shards only count refusals and snapshots, and note takeovers in a short list. Once a second,
// one goroutine turns those into events. So no shard formats or writes an event, and a storm causes
// only a few events.

const (
	// noticeEvery is how often a node looks for new events.
	noticeEvery = time.Second
	// namedTakeovers is how many takeovers per second get their own event. More count as a storm.
	namedTakeovers = 8
	// stormEvery and refusalsEvery are the shortest intervals between two summaries of one kind.
	stormEvery    = 10 * time.Second
	refusalsEvery = 30 * time.Second
	// maxOpens bounds the opens of each kind that a shard remembers until their activation.
	maxOpens = 1 << 14
)

// takeover is the activation of a log by a new writer, after another writer.
type takeover struct {
	log             protocol.LogID
	name, opener    string // the opener is empty if it is unknown
	epoch, previous protocol.Epoch
	start           protocol.LSN
	known           bool // this node held the log before
	closed, moved   bool // the previous writer had closed the log; the ensemble changed
	at              time.Time
}

// takeovers holds the takeovers that are not yet events. Moves have their own count, so that they
// cannot displace a takeover.
type takeovers struct {
	mu    sync.Mutex
	list  []takeover // the first namedTakeovers
	count uint64

	moves uint64 // all activations by maintenance, or by a log's own writer
	moved string // the name of the latest such log
}

// opener is the client that has acquired an epoch.
type opener struct {
	epoch protocol.Epoch
	name  string
}

// NoteRecord remembers who has acquired an epoch, and whether that is the log's previous writer.
// Only the metadata, which the gate reads for each new epoch, says so.
func (t *Shard) NoteRecord(log protocol.LogID, r protocol.OnRecord) {
	switch {
	case r.Reopen:
		remember(&t.reopens, log, r.Epoch)
	case !r.New:
		remember(&t.openers, log, opener{r.Epoch, r.Opener})
	}
}

func remember[T any](opens *map[protocol.LogID]T, log protocol.LogID, value T) {
	if *opens == nil || len(*opens) >= maxOpens { // some opens never activate this node
		*opens = make(map[protocol.LogID]T)
	}
	(*opens)[log] = value
}

// NoteActivation runs before the shard processes an Activate. Call the result afterwards.
func (t *Shard) NoteActivation(now protocol.Time, m *protocol.Activate) func() {
	before, known := t.core.Machine().Glance(m.Log, now)
	moved := known && !slices.Equal(before.Peers, m.Settings.Peers)
	return func() {
		after, _ := t.core.Machine().Glance(m.Log, now)
		by := t.openers[m.Log]
		if by.epoch <= after.Activated {
			delete(t.openers, m.Log)
		}
		if by.epoch != m.Epoch {
			by = opener{}
		}
		if after.Activated != m.Epoch || before.Activated == m.Epoch || !known && len(m.History) < 2 {
			return // refused, retransmitted, or the log's first writer
		}
		move := m.Nonce.Maintenance() || t.reopens[m.Log] == m.Epoch
		unwritten := t.reopens[m.Log] == 1 && m.Start == 1 // see meta.ForReopen
		if t.reopens[m.Log] <= m.Epoch && !(unwritten && move) {
			delete(t.reopens, m.Log)
		}
		if unwritten && !move {
			return // the first writer of a log that was created on named nodes
		}
		l := &t.rep.recorder.takeovers
		l.mu.Lock()
		defer l.mu.Unlock()
		if move {
			l.moves, l.moved = l.moves+1, after.Name
		} else if l.count++; len(l.list) < namedTakeovers {
			l.list = append(l.list, takeover{m.Log, after.Name, by.name, m.Epoch, before.Activated, m.Start, known,
				before.Closed, moved, time.Now()})
		}
	}
}

func (o *takeover) event() events.Event {
	reason := fmt.Sprintf("epoch %d begins at LSN %d", o.epoch, o.start)
	switch {
	case !o.known:
		reason += "; a node joined the log"
	case o.moved:
		reason += "; the log moved to a new set of nodes"
	case o.closed:
		reason += "; the previous writer had closed the log"
	default:
		reason += fmt.Sprintf("; the writer of epoch %d had not closed the log and is fenced", o.previous)
	}
	if o.opener != "" { // it comes last, because the journal cuts a long reason
		reason += "; opened by " + o.opener
	}
	return events.Event{Time: o.at, Kind: events.Takeover, Log: o.name, Reason: reason,
		Key: fmt.Sprintf("%v/%d", o.log, o.epoch)}
}

// tally coalesces a rising count into occasional events.
type tally struct {
	reported uint64
	at       time.Time
}

// due returns the occurrences that are not reported yet, or 0 if the last report is too recent.
func (t *tally) due(total uint64, now time.Time, every time.Duration) uint64 {
	n := total - t.reported
	if n == 0 || now.Sub(t.at) < every {
		return 0
	}
	t.reported, t.at = total, now
	return n
}

// noticer is the state of the goroutine that turns counts into events.
type noticer struct {
	refused          [protocol.StatusEnd]tally
	denied           [auth.ReasonEnd]tally
	snapshots, storm tally
	moves            tally
	stormTotal       uint64
	stormExample     string
}

// refusalReasons explains the refusals that deserve an event. The others are steps of the protocol.
var refusalReasons = [protocol.StatusEnd]string{
	protocol.StatusFenced:           "the sender used an old epoch, after a takeover or a move",
	protocol.StatusWrongIncarnation: "they were meant for another disk or node at this address",
	protocol.StatusOverloaded:       "a queue was full, or a tenant was over its quota",
	protocol.StatusNoSpace:          "the disk budget is used up, or the disk is full",
	protocol.StatusDeleted:          "the log was deleted",
	protocol.StatusBad:              "they contradict the node's state",
	protocol.StatusUnavailable:      "the node could not serve the log",
	protocol.StatusNotOnRecord:      "the client uses another object store",
	protocol.StatusConflict:         "two processes write with one token",
}

// refusals returns how many requests the node has refused with a status.
func (rep *Reporter) refusals(s protocol.Status) (total uint64) {
	for _, t := range rep.shards {
		for k := range protocol.KindEnd {
			total += t.metrics.refused[k][s].Load()
		}
	}
	return total
}

// noticeEvents records the shards' events until ctx ends.
func (rep *Reporter) noticeEvents(ctx context.Context) {
	var s noticer
	for retry.Sleep(ctx, noticeEvery) == nil {
		rep.notice(&s, time.Now())
	}
	rep.notice(&s, time.Now().Add(refusalsEvery)) // report what was held back
}

func (rep *Reporter) notice(s *noticer, now time.Time) {
	rep.noticeTakeovers(s, now)
	v := rep.host.Snapshot(Watch)
	if !v.Serving() {
		return
	}
	refused := func(count uint64, why string) {
		e := events.Event{Kind: events.Refusal, Node: string(rep.cfg.ID), Count: count,
			Reason: "refused requests: " + why}
		if why == refusalReasons[protocol.StatusFenced] { // all nodes of a log refuse the same writer
			e.Node, e.Key = "", "fenced"
		}
		if count > 0 {
			rep.Record(e)
		}
	}
	for status, why := range refusalReasons {
		if why != "" {
			refused(s.refused[status].due(rep.refusals(protocol.Status(status)), now, refusalsEvery), why)
		}
	}
	for r := range auth.ReasonEnd {
		refused(s.denied[r].due(v.Denied[r], now, refusalsEvery), "access denied ("+r.String()+")")
	}
	if count := s.snapshots.due(v.FailureSnapshots, now, stormEvery); count > 0 {
		why := "a node asked for it, or was down" // a node that is short of space asks
		var down []string
		for _, p := range v.Peers {
			if p.Down {
				down = append(down, string(p.ID))
			}
		}
		if len(down) > 0 {
			why = "there is no reply from " + strings.Join(down, ", ")
		}
		rep.Record(events.Event{Kind: events.Snapshot, Key: why, Count: count,
			Reason: "log tails were archived early, because " + why})
	}
}

func (rep *Reporter) noticeTakeovers(s *noticer, now time.Time) {
	l := &rep.recorder.takeovers
	l.mu.Lock()
	list, count, moves, moved := l.list, l.count, l.moves, l.moved
	l.list, l.count = nil, 0
	l.mu.Unlock()
	if count > namedTakeovers {
		s.stormTotal, s.stormExample, list = s.stormTotal+count, list[0].name, nil
	}
	for i := range list {
		rep.Record(list[i].event())
	}
	if count := s.storm.due(s.stormTotal, now, stormEvery); count > 0 {
		rep.Record(events.Event{Kind: events.Takeover, Count: count, Key: "many",
			Reason: "many logs were taken over at once, such as " + s.stormExample})
	}
	if count := s.moves.due(moves, now, stormEvery); count > 0 {
		rep.Record(events.Event{Kind: events.Move, Count: count, Key: "moves",
			Reason: "logs such as " + moved + " were moved or reopened, with no change of writer"})
	}
}
