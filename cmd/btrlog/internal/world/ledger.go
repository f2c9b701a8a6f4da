package world

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// ledger knows what was acknowledged, and what became of each log's metadata.
type ledger struct {
	world *world

	mu     sync.Mutex
	logs   map[protocol.LogID]*history
	serial uint64 // of the last payload
}

// history is all that is known of one log, in all regions.
type history struct {
	kind    string // of the mark with which it was created
	entries map[protocol.LSN]*entry
	// records has the last metadata in each region, also after a deletion.
	records map[*region]*meta.LogRecord
	deleted map[*region]bool
	// deletedAtHome is when each region has deleted the log while it could be written there.
	deletedAtHome map[*region]time.Time
	// owner is the process that has last completed a takeover in each region, other than a move.
	owner map[*region]*process
	// archived is how far the bucket had the log when its region last lost all disks.
	archived map[*region]protocol.LSN
	// forfeited is when an operator last destroyed some of the log's records, other than those that
	// a promotion has cost.
	forfeited time.Time
	// mayBeLostFrom has, for each process that has begun a promotion, the time from which that may
	// have lost commits. It is zero if the process has not reported one.
	mayBeLostFrom map[*process]time.Time
	// unordered means that this was no command of the mirror, which keeps an order between logs.
	unordered bool
	// altered means that an operator has changed what the log is, and not just where it is.
	altered bool
	// promoted means that the log was promoted once, so two regions may have a writer.
	promoted bool
	// homes has the first region that was the home in each term. If a second one was, the LSNs from
	// contested on may be acknowledged twice, and the ledger keeps no account of them.
	homes     map[uint64]*region
	contested protocol.LSN
	// trimmedBeforeMove is how far a region had trimmed the log, as its home, when another one
	// began to take its place. That one may have kept those records, but no program needs them.
	trimmedBeforeMove protocol.LSN
	// powerLost is when a region last may have lost records of a log with memory durability.
	powerLost map[*region]time.Time
	// unconfirmed is the size of all payloads that the log may have beside its entries.
	unconfirmed int64
	// stamped is when each stamp of a hold first appeared.
	stamped map[string]time.Time
}

// entry is an acknowledged record.
type entry struct {
	payload
	lsn protocol.LSN
	at  time.Time
	// owedBy has the regions that were or have become the log's home since.
	owedBy []*region
	// owedSince has the time for each of them.
	owedSince []time.Time
}

func newEntry(p payload, lsn protocol.LSN, in *region, at time.Time) *entry {
	return &entry{payload: p, lsn: lsn, at: at, owedBy: []*region{in}, owedSince: []time.Time{time.Now()}}
}

func (e *entry) wasOwedBy(r *region, before time.Time) bool {
	i := slices.Index(e.owedBy, r)
	return i >= 0 && e.owedSince[i].Before(before)
}

// payload stands for the bytes of a record, which no other record has.
type payload struct {
	serial uint64
	size   int
}

// A payload begins with a mark and its serial number, by which it can be found on a disk.
const (
	payloadMark = "\xb7wld"
	serialBytes = 4
)

// bytes are zeros behind the serial number, or repeat that number.
func (p payload) bytes() []byte {
	number := binary.BigEndian.AppendUint32([]byte(payloadMark), uint32(p.serial))
	if p.serial%2 == 0 {
		return append(number, make([]byte, max(p.size-len(number), 0))...)
	}
	return bytes.Repeat(number, max(p.size/len(number), 1))
}

// place is the name of a log in a region.
type place struct {
	region *region
	name   string
}

func newLedger(w *world) *ledger { return &ledger{world: w, logs: map[protocol.LogID]*history{}} }

func (l *ledger) newPayload(size int) payload {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.serial++
	return payload{serial: l.serial, size: size}
}

// newRecord returns a payload that a writer is about to append to a log.
func (l *ledger) newRecord(id protocol.LogID, size int) payload {
	p := l.newPayload(size)
	l.with(id, func(h *history) { h.unconfirmed += p.storedSize() })
	return p
}

// of returns a log's history. The caller holds the lock.
func (l *ledger) of(id protocol.LogID) *history {
	if l.logs[id] == nil {
		l.logs[id] = &history{
			entries:   map[protocol.LSN]*entry{},
			records:   map[*region]*meta.LogRecord{},
			deleted:   map[*region]bool{},
			owner:     map[*region]*process{},
			archived:  map[*region]protocol.LSN{},
			homes:     map[uint64]*region{},
			powerLost: map[*region]time.Time{},
			stamped:   map[string]time.Time{},

			deletedAtHome: map[*region]time.Time{},
			mayBeLostFrom: map[*process]time.Time{},
		}
	}
	return l.logs[id]
}

// with lets f look at a log's history.
func (l *ledger) with(id protocol.LogID, f func(*history)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l.of(id))
}

func (l *ledger) acknowledge(r *region, id protocol.LogID, lsn protocol.LSN, p payload) {
	now := time.Now()
	l.with(id, func(h *history) {
		if h.contested != 0 && lsn >= h.contested {
			return
		}
		if h.entries[lsn] != nil {
			l.world.fail(OneWriter, "two records were acknowledged at LSN %d of log %v", lsn, id)
		}
		h.entries[lsn] = newEntry(p, lsn, r, now)
		h.unconfirmed -= p.storedSize()
	})
}

// forgetSince drops the entries that a region has acknowledged since a time. Their LSNs may be used
// again.
func (l *ledger) forgetSince(r *region, id protocol.LogID, since time.Time) {
	l.with(id, func(h *history) {
		h.powerLost[r] = time.Now()
		h.forget(func(e *entry) bool { return e.owedBy[0] == r && e.at.After(since) })
	})
}

// forget drops some entries. The log may still have their records.
func (h *history) forget(which func(*entry) bool) {
	for lsn, e := range h.entries {
		if which(e) {
			delete(h.entries, lsn)
			h.unconfirmed += e.storedSize()
		}
	}
}

// forgetRegion excuses the programs whose logs a region had, which has lost its bucket too.
func (l *ledger) forgetRegion(r *region) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.logs {
		if record := h.records[r]; record != nil && record.Role.Kind != meta.Copy {
			h.promoted = true
			h.altered = true
			h.mayBeLostFrom[nil] = time.Time{}
			h.forgetUnknownTerm(r)
		}
	}
}

// forgetUnknownTerm drops what a lost region has acknowledged after a promotion of which no other
// region has learned. The former home then goes on, and nothing is left that could tell of the
// loss.
func (h *history) forgetUnknownTerm(lost *region) {
	role := h.records[lost].Role
	for r, record := range h.records {
		if r != lost && record.Role.Term >= role.Term {
			return
		}
	}
	if role.Next > role.Shared+1 {
		h.forget(func(e *entry) bool { return e.owedBy[0] == lost && e.lsn >= role.Next })
	}
}

// hasLoss reports whether any region has given up records other than by a trim.
func (h *history) hasLoss() bool {
	for r, record := range h.records {
		if len(record.Lost) > 0 && record.Role.Kind != meta.Copy || h.deleted[r] {
			return true
		}
	}
	return false
}

func (h *history) noteFormerHomes() {
	for _, record := range h.records {
		if record.Role.Kind == meta.Writable || record.Role.Kind == meta.Sealed {
			h.trimmedBeforeMove = max(h.trimmedBeforeMove, record.TrimBefore)
		}
	}
}

// isGone reports whether a region has given up an LSN. The ledger has checked the consent for that.
func (h *history) isGone(r *region, lsn protocol.LSN) bool {
	record := h.records[r]
	if record == nil {
		return false
	}
	_, lost := record.LostRanges().At(lsn)
	return h.deleted[r] || lost || lsn < record.TrimBefore
}

// kept returns the entries that a region has not given up and that pass a test, in their order.
func (l *ledger) kept(r *region, id protocol.LogID, test func(*entry) bool) (entries []entry) {
	l.with(id, func(h *history) {
		for _, lsn := range slices.Sorted(maps.Keys(h.entries)) {
			if e := h.entries[lsn]; !h.isGone(r, lsn) && test(e) {
				entries = append(entries, *e)
			}
		}
	})
	return entries
}

// owed returns the entries that a region must have.
func (l *ledger) owed(r *region, id protocol.LogID) []entry {
	return l.kept(r, id, func(e *entry) bool { return slices.Contains(e.owedBy, r) })
}

// observe runs a request to a region's bucket. If that touches the metadata of a log, it notes
// which log the process has seen, and judges the change.
func (l *ledger) observe(p *process, r *region, key string, request func() error) error {
	name, isLog := logOfKey(key)
	if !isLog || name == "" {
		return request()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c := change{place: place{r, name}, before: r.bucket.record(name)}
	err := request()
	c.after = r.bucket.record(name)

	if _, known := p.meant[c.place]; !known && c.after != nil {
		p.meant[c.place] = c.after.ID
	}
	if c.isEmpty() {
		return err
	}
	l.judge(p, c)
	l.judgeHolds(p, c)
	l.judgeRejoined(p, c)
	l.apply(p, c)
	l.noteOperator(p, c)
	p.changes = append(p.changes, c)
	if len(c.destructions()) > 0 || c.addsHold() {
		p.noteDecisive()
	}
	return err
}

func (l *ledger) noteDecisive(p *process) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p.noteDecisive()
}

// noteOperator remembers what excuses a program: it cannot know what an operator does to its log.
func (l *ledger) noteOperator(p *process, c change) {
	if c.before == nil {
		h := l.of(c.after.ID)
		h.kind = c.after.Mark.Kind
		h.altered = h.altered || p.leavesParts && c.after.Role.Kind == meta.Writable
		return
	}
	h := l.of(c.before.ID)
	// A gateway's membership log has retention from the start, and nothing that could be lost.
	if strings.HasPrefix(c.name, "kafka-gateway-") && !c.deletes() && c.before.Mark == c.after.Mark {
		return
	}
	destroys := len(c.destructions()) > 0
	restores := slices.ContainsFunc(p.consents, func(given consent) bool { return given.act == lose })
	if destroys && (p.isOperator || c.before.Options.Retention != meta.Retention{}) {
		h.altered = h.altered || !restores
		byMirror := func(given consent) bool { return given.onCopies || given.savedIn != "" }
		if !slices.ContainsFunc(p.consents, byMirror) {
			h.forfeited = time.Now()
			h.unordered = true
		}
	}
	if p.isOperator && c.after != nil {
		h.altered = h.altered || c.before.Mark != c.after.Mark || c.after.Options.Retention != meta.Retention{}
	}
}

func (l *ledger) apply(p *process, c change) {
	if c.deletes() {
		l.of(c.before.ID).deleted[c.region] = true
	}
	if c.deletes() && c.before.Role.Kind == meta.Writable {
		l.of(c.before.ID).deletedAtHome[c.region] = time.Now()
	}
	if c.after == nil {
		return
	}
	h := l.of(c.after.ID)
	h.records[c.region] = c.after
	h.noteStamps(c.after)
	if c.takesOver() {
		h.owner[c.region] = p
	}
	if c.beginsPromotion() {
		h.noteFormerHomes()
		h.mayBeLostFrom[p] = time.Time{}
	}
	if c.beginsPromotion() && c.before.Role.Broken != "" {
		// The promotion has warned that the program may refuse this log, and so its relatives.
		for _, other := range l.logs {
			other.altered = other.altered || other == h || other.kind == h.kind && h.kind != ""
		}
	}
	if !c.makesWritable() {
		return
	}

	role := c.after.Role
	if first := h.homes[role.Term]; first == nil {
		h.homes[role.Term] = c.region
	} else if first != c.region && role.Next > role.Shared+1 {
		h.contested = min(cmp.Or(h.contested, role.Next), role.Shared+protocol.LossSkip)
		h.forget(func(e *entry) bool { return e.lsn >= h.contested })
	}

	// A new home owes all that was acknowledged, except what a promotion has declared lost. A
	// promoted copy may still have the records whose LSNs were used again after a power failure.
	for _, e := range h.entries {
		mayDiffer := role.Next > role.Shared+1 && !h.powerLost[e.owedBy[0]].IsZero()
		if !mayDiffer {
			e.owedBy = append(e.owedBy, c.region)
			e.owedSince = append(e.owedSince, time.Now())
		}
	}
}
