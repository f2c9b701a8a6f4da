package world

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/btrlog/btrlog/internal/archive/export"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file says again, and without the product's gate, who may destroy what. Its source is
// docs/OPERATIONS.md.

// act is a way to destroy records.
type act string

const (
	trim    act = "trimmed"
	discard act = "discarded"
	lose    act = "given up"
	erase   act = "deleted"
	// release takes a hold, or a part of it.
	release act = "released"
)

// consent is what somebody has asked a process to destroy.
type consent struct {
	act act
	// store and log limit the consent if they are not empty. The log may be a pattern.
	store, log string
	// pinned limits it to the log that the process has first found under a name.
	pinned bool
	// from and through limit the LSNs. Zero is no limit.
	from, through protocol.LSN
	// kind passes that mark, and despiteHolds and despiteRole lift those checks.
	kind                      string
	despiteHolds, despiteRole bool
	// ownHold is the name of a hold that does not count.
	ownHold string
	// hold is a pattern for the holds that may be released.
	hold string

	// byRetention limits the consent to what the log's retention allows at that moment.
	byRetention bool
	// unused limits it to a log that the process has created, and to which no user has appended.
	unused bool
	// atHome limits it to a log that can be written.
	atHome bool
	// onCopies limits it to read-only logs, and lifts all checks there.
	onCopies bool
	// following limits it to records that another region has given up.
	following bool
	// savedIn, if not empty, limits it to records that the region never had, or that a file in this
	// directory has.
	savedIn string
	// unarchived limits it to records that the bucket lacked when the nodes were lost.
	unarchived bool
	// promotion means that the former home may keep its writer.
	promotion bool
}

// change is one write of a log's metadata. Either side is nil if no log has the name then.
type change struct {
	place
	before, after *meta.LogRecord
}

func (c change) isEmpty() bool {
	if c.before == nil || c.after == nil {
		return c.before == c.after
	}
	return c.before.Write == c.after.Write
}

func (c change) deletes() bool {
	return c.before != nil && (c.after == nil || c.after.ID != c.before.ID)
}

// takesOver reports whether a change completes an open by a user. It has then fenced all others.
func (c change) takesOver() bool {
	opened := c.after.History.Last().Epoch
	return c.before != nil && opened != c.before.History.Last().Epoch && opened == c.after.UserEpoch()
}

func (c change) makesWritable() bool {
	if c.before == nil || c.after == nil {
		return false
	}
	return c.before.Role.Kind != meta.Writable && c.after.Role.Kind == meta.Writable
}

func (c change) beginsPromotion() bool {
	return c.before != nil && c.after != nil && c.before.Role.Kind != meta.Promoting &&
		c.after.Role.Kind == meta.Promoting
}

// visible describes what a user can see of a change, other than new epochs and nodes.
func (c change) visible() string {
	switch {
	case c.before == nil:
		return "created it"
	case c.deletes():
		return "deleted it"
	}
	view := func(r *meta.LogRecord) []any {
		return []any{r.TrimBefore, r.LostRanges(), r.Holds, r.Mark, r.Role.Kind, r.Options, r.Wanted}
	}
	before, after := view(c.before), view(c.after)
	for i := range before {
		if !reflect.DeepEqual(before[i], after[i]) && fmt.Sprint(before[i]) != fmt.Sprint(after[i]) {
			return fmt.Sprintf("changed %+v to %+v", before[i], after[i])
		}
	}
	return ""
}

// destruction is a range of LSNs that a change takes.
type destruction struct {
	acts          []act // it counts as any of these
	from, through protocol.LSN
}

func (c change) destructions() (all []destruction) {
	switch {
	case c.before == nil:
		return nil
	case c.deletes():
		return []destruction{{acts: []act{erase}, from: c.before.TrimBefore, through: protocol.MaxLSN}}
	case c.after.TrimBefore > c.before.TrimBefore:
		all = append(all, destruction{acts: []act{trim}, from: c.before.TrimBefore, through: c.after.TrimBefore - 1})
	}
	for _, lost := range c.after.LostRanges() {
		if old, known := c.before.LostRanges().At(lost.From); !known || old.To < lost.To {
			all = append(all, destruction{acts: []act{lose, discard}, from: lost.From, through: lost.To})
		}
	}
	return all
}

// judge fails the run if a change destroys more than its process was asked to.
func (l *ledger) judge(p *process, c change) {
	for _, d := range c.destructions() {
		objection := "nobody has asked for that"
		for _, given := range p.consents {
			if !slices.Contains(d.acts, given.act) || !given.names(c.place) {
				continue
			}
			objection = l.objection(p, given, c, d)
			if objection == "" {
				h := l.of(c.before.ID)
				h.promoted = h.promoted || given.promotion
				break
			}
		}
		if objection != "" {
			l.world.fail(Durability, "%s has %s LSNs %d to %d of %s in %s, but "+objection,
				p.name, d.acts[0], d.from, d.through, c.name, c.region.name)
		}
	}
}

func (given consent) names(at place) bool {
	matches, _ := path.Match(given.log, at.name) // a malformed pattern matches nothing
	return (given.store == "" || given.store == storeURL(at.region.name)) && (given.log == "" || matches)
}

// objection says why a consent does not cover a destruction, or returns "".
func (l *ledger) objection(p *process, given consent, c change, d destruction) string {
	old := c.before
	h := l.of(old.ID)
	var taken []*entry
	for lsn, e := range h.entries {
		if d.from <= lsn && lsn <= d.through && !h.isGone(c.region, lsn) {
			taken = append(taken, e)
		}
	}
	archived := func(e *entry) bool { return e.lsn <= h.archived[c.region] }
	needed := func(e *entry) bool {
		return !slices.ContainsFunc(l.world.regions, func(r *region) bool { return h.isGone(r, e.lsn) })
	}
	saved := l.world.savedRecords(given.savedIn, old)
	unsaved := func(e *entry) bool {
		isOwed := slices.Contains(e.owedBy, c.region)
		// After a power failure, a copy may have the record that had this LSN before.
		mayDiffer := !isOwed && !h.powerLost[e.owedBy[0]].IsZero()
		isSaved := slices.Contains(saved[e.lsn], string(e.bytes())) || mayDiffer && len(saved[e.lsn]) > 0
		return (isOwed || needed(e)) && !isSaved
	}
	retained := h.retentionKeeps(old.Options.Retention, d, taken)

	switch {
	case given.pinned && p.meant[c.place] != old.ID:
		return "it was asked about an earlier log of that name"
	case d.from < given.from, given.through != 0 && d.through > given.through:
		return "it was asked about other records"
	case given.byRetention && retained != "":
		return retained
	case given.unused && !p.created(old.ID):
		return "it has not created that log"
	case given.unused && len(taken) > 0:
		return "a user has appended to that log"
	case given.unarchived && slices.ContainsFunc(taken, archived):
		return "the bucket has some of them"
	case given.following && slices.ContainsFunc(taken, needed):
		return "no other region has given them up"
	case given.savedIn != "" && old.Role.Kind == meta.Writable:
		return "that region still lets the log be written"
	case given.savedIn != "" && slices.ContainsFunc(taken, unsaved):
		return "it has not saved them"
	case given.atHome && old.Role.Kind != meta.Writable:
		return "it was asked about the log's home, and that is only a copy"
	case given.onCopies && old.Role.Kind == meta.Writable:
		return "that region is the log's home"
	case given.onCopies, given.act == lose, given.unused && given.act == trim:
		return ""
	}
	return given.checks(old, d, taken)
}

// checks returns the objection of a log's role, mark or holds, or "".
func (given consent) checks(old *meta.LogRecord, d destruction, taken []*entry) string {
	held := func(hold meta.Hold) bool {
		if hold.Name == given.ownHold {
			return false
		}
		if given.act == discard { // its range may reach beyond the end of the log
			return slices.ContainsFunc(taken, func(e *entry) bool { return hold.From <= e.lsn })
		}
		return given.act == erase || hold.From <= d.through
	}
	foreign := old.Mark.Kind != "" && old.Mark.Kind != given.kind
	deletesOrphan := given.act == erase && old.Role.Orphan && old.Role.Kind == meta.Copy

	switch {
	case old.Role.Kind != meta.Writable && !given.despiteRole && !deletesOrphan:
		return "the log is read-only"
	case foreign && (given.act == discard || given.act == trim && !old.Mark.Trimmable && !given.byRetention):
		return "the log has another program's mark"
	case !given.despiteHolds && slices.ContainsFunc(old.Holds, held):
		return "a hold keeps them"
	}
	return ""
}

// savedRecords reads the files that rejoins have left of a log in a directory, which may be "".
// Several regions may have had a record at one LSN.
func (w *world) savedRecords(dir string, log *meta.LogRecord) map[protocol.LSN][]string {
	saved := map[protocol.LSN][]string{}
	if dir == "" {
		return saved
	}
	for _, name := range parsed(filepath.Glob(w.path(dir, fmt.Sprintf("%s-%v-*.export", log.Name, log.ID)))) {
		content := parsed(os.ReadFile(name))
		scan, err := export.Read(bytes.NewReader(content), func(_ *export.Scan, record export.Record) error {
			saved[record.LSN] = append(saved[record.LSN], string(record.Data))
			return nil
		})
		if err != nil || !scan.Whole || scan.ID != log.ID {
			w.fail(Durability, "%s is no whole export of its log: %v", name, cmp.Or(err, scan.LastGood))
		}
	}
	return saved
}
