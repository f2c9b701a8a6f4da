package world

import (
	"path"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
)

// The other oracles take a log's holds from its record. They can, because this one demands a
// consent whenever a hold in that record goes or keeps less.

// judgeHolds fails the run if a change weakens a hold that its process was not asked to.
func (l *ledger) judgeHolds(p *process, c change) {
	if c.before == nil || c.deletes() { // A deletion needs its own consent to pass the holds.
		return
	}
	h := l.of(c.before.ID)
	for _, old := range c.before.Holds {
		weakens, successor := c.weakens(old)
		hasExpired := old.ExpiryMS > 0 && time.Since(h.stamped[old.Stamp]).Milliseconds() >= old.ExpiryMS
		// A copy takes over the holds of its home, in which their changes are judged.
		imitates := c.before.Role.Kind != meta.Writable && (old.IsMirrored() || successor.IsMirrored())
		isAsked := slices.ContainsFunc(p.consents, func(given consent) bool {
			matches, _ := path.Match(given.hold, old.Name) // a malformed pattern matches nothing
			return given.act == release && given.names(c.place) && matches
		})

		if weakens && !hasExpired && !imitates && !isAsked {
			l.world.fail(Durability, "%s has released or weakened the hold %s of %s in %s, but nobody has asked",
				p.name, old.Name, c.name, c.region.name)
		}
	}
}

// weakens reports whether a hold keeps fewer records after a change, or keeps them less long. It
// also returns what has the hold's name then.
func (c change) weakens(old meta.Hold) (bool, meta.Hold) {
	i := slices.IndexFunc(c.after.Holds, func(now meta.Hold) bool { return now.Name == old.Name })
	if i < 0 {
		return true, meta.Hold{}
	}
	now := c.after.Holds[i]
	endsSooner := now.ExpiryMS > 0 && (old.ExpiryMS == 0 || now.ExpiryMS < old.ExpiryMS)
	return now.From > old.From || endsSooner, now
}

func (c change) addsHold() bool {
	return c.before != nil && c.after != nil && len(c.after.Holds) > len(c.before.Holds)
}

// noteStamps remembers when each hold was last set.
func (h *history) noteStamps(record *meta.LogRecord) {
	for _, hold := range record.Holds {
		if _, known := h.stamped[hold.Stamp]; !known {
			h.stamped[hold.Stamp] = time.Now()
		}
	}
}

// consentToRelease is for the commands that name a log and then a hold. One that sets a hold anew
// may move it.
func consentToRelease(l line) []consent {
	return forWhole(consent{act: release, store: l.flags["store"], log: l.word(2), hold: l.word(3)})
}

func consentToProtection(l line) []consent {
	if !l.has("remove") {
		return nil
	}
	return forWhole(consent{act: release, store: l.flags["store"], log: l.word(2), hold: "protect"})
}

// forWhole is withParts for a command that also takes a part's name for the set.
func forWhole(given consent) []consent {
	if slices.Contains(tallyLogs, given.log) {
		given.log = tallySet
	}
	return withParts(given)
}
