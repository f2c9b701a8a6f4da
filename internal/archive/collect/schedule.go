package collect

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A round visits only the logs that are due. A log becomes due at this node's next turn when
//
//   - it is new to the node, or the shard has seen it opened or deleted;
//   - it has archived more, and has retention by size or was ever trimmed;
//   - some of its records reach the age of its retention, or a hold reaches its expiry;
//   - its record has a version that the node has not read. Each round lists one page of the logs to
//     find out, and the healer tells of the changes that its scans find.
//
// Otherwise one of its nodes visits it once in idleRounds. A log stays due until a visit succeeds,
// and those that have waited longest go first. So none starves when rounds overrun or fail.
//
// The schedule decides only when a record is read. Each visit begins by reading it.

const (
	// idleRounds is a day at the default interval.
	idleRounds = 144
	// blankRounds applies to a bare promise, as a failed open leaves one. It counts towards the
	// node's limit, and the node knows no name by which a listing could show the log's deletion.
	blankRounds = 6
	// forgetRounds is how long the collector remembers a log that the shards no longer report. One
	// of them may merely have been too slow.
	forgetRounds = 6
	// maxNoticed bounds the changes that wait for the next round.
	maxNoticed = 1 << 18
)

// agenda is what the collector remembers of one log. During a round, only the log's visit uses it.
type agenda struct {
	due  uint64 // the round from which the log is due
	seen uint64 // the last round in which a shard reported it
	// shard is what that shard reported then.
	shard shardView

	// These describe the record at the last visit.
	version   meta.Version
	retention meta.Retention
	trim      protocol.LSN // zero before the first visit
	held      protocol.LSN
	// holds has the time at which this process first saw each stamp of a hold, and holdsEnd is the
	// earliest time at which one expires, or zero.
	holds    map[string]time.Duration
	holdsEnd time.Duration

	// expiring means that retention may allow a higher trim point.
	expiring bool
	// tried is the last LSN that had reached the retention's age when retention was last applied.
	// That happened at triedAt.
	tried   protocol.LSN
	triedAt time.Duration
	// collected is the trim point up to which the objects were deleted.
	collected protocol.LSN
	// searched is the state of the log at the last thorough pass.
	searched extent
	// thorough stays set until such a pass succeeds and leaves no duplicate for later. Deleting a
	// duplicate takes two passes by the same process (AD2).
	thorough bool
}

// shardView is the part of a Known whose change can make a log due.
type shardView struct {
	promised, activated  protocol.Epoch
	archived             protocol.LSN
	blank, deleted, left bool
}

// extent is the part of a log that is in the archive. Its zero value means none.
type extent struct{ trimmed, archived protocol.LSN }

func (a *agenda) extent() extent {
	return extent{trimmed: max(a.trim, 1) - 1, archived: a.shard.archived}
}

// nextRound returns the first round, from the given one on, that is this node's in a cycle in which
// each member of the log has the given number of rounds. A node outside the log's ensemble has a
// cycle of its own. The log's id shifts the cycle, so that the visits are spread evenly.
func (c *Collector) nextRound(l *Known, from, each uint64) uint64 {
	members, own := uint64(1), uint64(0)
	if i := slices.Index(l.Peers, c.cfg.Incarnation); i >= 0 {
		members = uint64(len(l.Peers))
		own = uint64(i)
	}
	cycle := members * each
	return from + (own*each+cycle-(from+uint64(l.ID)%cycle)%cycle)%cycle
}

// plan updates the agendas, and returns the logs that are due, the longest waiting first.
func (c *Collector) plan(logs []Known, last uint64, page listing) (due []visit) {
	// The logs of a node that starts with very many are as good as new to it. But if it read them
	// all at once, a rolling restart would read every record three times.
	spread := c.agendas == nil && len(logs) > meta.PageNames
	if c.agendas == nil {
		c.agendas = make(map[protocol.LogID]*agenda, len(logs))
		c.orphans.begin(c, spread)
		c.folderWalk.begin(c)
	}
	noticed := c.takeNoticed()
	now := c.cfg.Elapsed()
	for i := range logs {
		l := &logs[i]
		a := c.agendas[l.ID]
		if a == nil {
			a = c.newAgenda(l, spread)
			c.agendas[l.ID] = a
		}
		version := cmp.Or(page[l.Name], noticed[l.ID])
		changed := version != 0 && version != a.version
		if c.observe(a, l, last, now) || changed {
			a.due = min(a.due, c.nextRound(l, c.round, 1))
		}
		if a.due <= c.round {
			due = append(due, visit{Collector: c, Known: *l, agenda: a})
		}
	}
	c.forgetUnseen()
	slices.SortStableFunc(due, func(x, y visit) int { return cmp.Compare(x.agenda.due, y.agenda.due) })
	return due
}

func viewOf(l *Known) shardView {
	return shardView{promised: l.Promised, activated: l.Activated, archived: l.Archived, blank: l.Blank,
		deleted: l.Deleted, left: l.Left}
}

func (c *Collector) newAgenda(l *Known, spread bool) *agenda {
	a := &agenda{due: c.nextRound(l, c.round, 1), shard: viewOf(l)}
	switch {
	case l.Blank:
		a.due = c.round + 1 // see visit.forget
	case l.Left, spread && !l.Deleted && len(c.ages[l.ID]) == 0:
		a.due = c.nextRound(l, c.round, c.restOf(l))
		a.searched.archived = l.Archived
	}
	return a
}

// restOf returns the number of rounds between two visits of a log that gives no reason for one.
func (c *Collector) restOf(l *Known) uint64 {
	switch {
	case l.Left: // the log's nodes collect it; this one only needs to learn of a deletion some day
		return c.cfg.Orphans
	case l.Blank:
		return blankRounds
	}
	return idleRounds
}

// observe notes what the shard reports, and returns whether the log needs a visit for that, or for
// the time that has passed. The previous round had the number last.
func (c *Collector) observe(a *agenda, l *Known, last uint64, now time.Duration) bool {
	before := a.shard
	a.shard = viewOf(l)
	a.seen = c.round
	grew := before.archived != l.Archived
	before.archived = l.Archived
	opened := before != a.shard
	switch {
	case l.Left:
		return false
	case l.Blank:
		if opened {
			a.due = c.round + 1
		}
		return false
	}
	a.expiring = a.expiring || grew && a.retention.Bytes > 0
	a.expiring = a.expiring || c.hasAged(a, l, now)
	if a.searched != a.extent() && c.nextRound(l, last+1, c.cfg.Thorough) <= c.round {
		a.thorough = true
	}

	// New objects can be garbage only below a trim point. Before the first visit, that is unknown.
	mayBeTrimmed := a.trim == 0 || a.trim > 1
	mayHaveNewGarbage := grew && mayBeTrimmed
	holdMayExpire := a.holdsEnd != 0 && now >= a.holdsEnd
	return opened || a.expiring || a.thorough || mayHaveNewGarbage || holdMayExpire
}

// hasAged reports whether untrimmed records of a log have reached the age of its retention. It
// takes a sighting from the shard's report, which costs no request.
func (c *Collector) hasAged(a *agenda, l *Known, now time.Duration) bool {
	if a.retention.Age == 0 {
		return false
	}
	untrimmed := l.Archived
	if untrimmed < a.trim {
		untrimmed = 0
	}
	aged := c.aged(l.ID, untrimmed, a.retention.Age, now)
	// Old records stay if they share an object with young ones, or if the store's clock disagrees.
	worthATry := aged > a.tried || now-a.triedAt >= a.retention.Age/sightings
	// The end of a hold changes the record, so the records that it keeps need no visits until then.
	return aged >= a.trim && a.trim < a.held && worthATry
}

// forgetUnseen forgets the logs that no shard has reported for a while.
func (c *Collector) forgetUnseen() {
	maps.DeleteFunc(c.agendas, func(_ protocol.LogID, a *agenda) bool { return a.seen+forgetRounds < c.round })
	if c.rounds.Load() >= forgetRounds {
		maps.DeleteFunc(c.ages, func(id protocol.LogID, _ []sighting) bool { return c.agendas[id] == nil })
	}
}

// reschedule sets the time of the next visit after one that has ended with the given error.
func (v *visit) reschedule(err error) {
	a := v.agenda
	each := v.restOf(&v.Known)
	if err != nil || v.Deleted {
		each = 1 // it goes to the back of the queue, so that it cannot hold up the others
	}
	a.due = v.nextRound(&v.Known, v.round+1, each)
}

// listing has the versions of some records, by name.
type listing map[string]meta.Version

// listPage returns the next page of the listing of the logs. After the last one, it begins again.
func (c *Collector) listPage(ctx context.Context, logs []Known) (listing, error) {
	if len(logs) == 0 {
		return nil, nil
	}
	if c.agendas == nil && len(logs) > meta.PageNames {
		// Each node begins elsewhere, so that together they get round sooner.
		c.cursor = meta.CursorAfter(logs[(uint64(c.cfg.Incarnation)+c.round)%uint64(len(logs))].Name)
	}
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	listed, next, err := c.cfg.Catalog.ListLogs(ctx, "", c.cursor)
	if err != nil {
		return nil, err
	}
	c.cursor = next
	page := make(listing, len(listed))
	for _, l := range listed {
		page[l.Name] = l.Version
	}
	return page, nil
}

// Changed tells the collector that a log's record has had the given version. It is safe for
// concurrent use.
func (c *Collector) Changed(log protocol.LogID, version meta.Version) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.noticed == nil {
		c.noticed = map[protocol.LogID]meta.Version{}
	}
	if len(c.noticed) < maxNoticed {
		c.noticed[log] = version
	}
}

func (c *Collector) takeNoticed() map[protocol.LogID]meta.Version {
	c.mu.Lock()
	defer c.mu.Unlock()
	noticed := c.noticed
	c.noticed = nil
	return noticed
}
