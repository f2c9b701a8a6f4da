package world

import (
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

func logFeatures() []feature {
	create := command{path: "log create", generate: func(d *dice) string { return d.newLog(d.log()) }}
	return []feature{{
		name: "trims",
		commands: []command{
			{path: "log trim", generate: (*dice).trim, consent: consentToTrim},
			{path: "log discard", generate: (*dice).discard, consent: consentToDiscard},
			{path: "log set", generate: (*dice).retention},
		},
		sweeps: append(
			plainSweeps("log trim a --before=5", "log discard a --from=10 --yes", "log set a --retain=64KiB --yes"),
			collectorSweeps()...),
	}, {
		name:    "deletions",
		runbook: startOver,
		commands: []command{
			create,
			{path: "log delete", generate: (*dice).deletion, consent: consentToDelete},
			{path: "archive gc", generate: func(*dice) string { return "--yes" }, inSteps: true},
		},
		sweeps: append(plainSweeps("log delete a --yes", "log create b"), sweep{
			stage: plainStage("", inEast("log trim a --before=10")),
			line:  inEast("archive gc --yes"),
		}),
	}, {
		name:    "guards",
		runbook: outwaitRetention,
		commands: []command{
			{path: "log hold", generate: (*dice).hold, consent: consentToRelease},
			{path: "log release", generate: (*dice).release, consent: consentToRelease},
			{path: "log protect", generate: (*dice).protection, consent: consentToProtection},
			{path: "log mark", generate: (*dice).mark},
		},
		sweeps: plainSweeps("log hold a backup --from=3", "log protect a", "log mark a --kind=shop --yes"),
	}, {
		name: "copies",
		commands: []command{
			{path: "log copy", generate: (*dice).copying, consent: consentToCopy, judge: judgeCopy, inSteps: true},
			{path: "log delete", generate: (*dice).deletion, consent: consentToDelete},
		},
		sweeps: plainSweeps("log copy a b", "log copy a b --delete-source"),
	}, {
		name: "takeovers",
		commands: []command{
			{path: "log fence", generate: (*dice).log},
			{path: "log append", generate: (*dice).log},
			{path: "log recover", generate: (*dice).log},
			{path: "log replace", generate: (*dice).replacement},
			{path: "log info", generate: func(d *dice) string { return words(d.log(), "--json") }, judge: judgeInfo},
		},
		sweeps: append(plainSweeps("log fence a"), sweep{
			stage: plainStage("", "wipe e1"),
			line:  inEast("log recover a"),
		}),
	}}
}

// startOver gives the name of a log to a new one.
func startOver(d *dice) []string {
	log := d.log()
	return []string{
		inEast(words("log delete", log, "--yes")),
		inEast(words("log create", d.newLog(log))),
		words("append bob east", log),
	}
}

// outwaitRetention lets the nodes come back to a held log, which they otherwise seldom do.
func outwaitRetention(d *dice) []string {
	log := d.log()
	return []string{
		inEast(d.pick(words("log hold", log, "audit"), words("log protect", log))),
		inEast(words("log set", log, "--retain-age=20s --yes")),
		words("append alice east", log, "--count=20 --size=8192"),
		"sleep 90s",
	}
}

// collectorSweeps stop the nodes while they apply retention, delete objects and write packs.
func collectorSweeps() []sweep {
	startOver := []string{inEast("log delete a --yes"), inEast("log create a"), "append bob east a --count=20"}
	// Each writer leaves a short range. A node packs only if it has two, which one of three must
	// have.
	manyRanges := []string{words("world", smallPacks), inEast("log create a --flush-age=10s")}
	for range 6 {
		manyRanges = append(manyRanges, "open alice east a", "append alice east a --count=2")
	}

	return []sweep{{
		// The log has three segments and one more record, and retention must keep two of them.
		stage: plainStage("", "append alice east a --count=10 --size=8192", inEast("log set a --retain=100KiB --yes")),
		line:  "node put logs/",
		intrusions: [][]string{
			startOver,
			{inEast("log hold a audit")},
			{inEast("log set a --retain=0")},
			{inEast("log set a --retain=1MiB --yes")},
		},
	}, {
		stage:      plainStage("", inEast("log trim a --before=10")),
		line:       "node delete arch/",
		intrusions: [][]string{startOver},
	}, {
		stage:      manyRanges,
		line:       "node put pack/",
		intrusions: [][]string{startOver, {inEast("log discard a --from=10 --yes"), "append bob east a --count=5"}},
	}}
}

func plainSweeps(lines ...string) (sweeps []sweep) {
	for _, line := range lines {
		sweeps = append(sweeps, sweep{stage: plainStage(""), line: inEast(line)})
	}
	return sweeps
}

func (d *dice) newLog(name string) string {
	step := words(name, flag("segment", d.pick("64KiB", "256KiB", "1MiB")), d.maybe("--flush-age=10s"))
	if d.inMemory && !d.oneIn(3) {
		return words(step, "--durability=memory")
	}
	return step
}

// overrides returns some of the flags that lift a check, or that make the command a dry run.
func (d *dice) overrides(flags ...string) (chosen string) {
	for _, f := range append(flags, "--dry-run") {
		chosen = words(chosen, d.seldom(f))
	}
	return chosen
}

func (d *dice) trim() string {
	return words(d.log(), flag("before", d.lsn()), d.overrides("--as=shop"))
}

func (d *dice) discard() string {
	return words(d.log(), flag("from", d.lsn()), "--yes", d.overrides("--as=shop", "--despite=holds"))
}

func (d *dice) deletion() string {
	return words(d.log(), "--yes", d.overrides(d.pick("--despite=holds", "--despite=role", "--despite=holds,role")))
}

func (d *dice) retention() string {
	return words(d.log(), d.pick("--retain=64KiB --yes", "--retain-age=20s --yes", "--retain=0 --retain-age=0"))
}

func (d *dice) hold() string {
	return words(d.log(), "audit", d.maybe(flag("from", d.lsn())), d.seldom("--expiry=20s"))
}

func (d *dice) release() string { return words(d.log(), "audit") }

func (d *dice) protection() string { return words(d.log(), d.maybe("--remove")) }

func (d *dice) mark() string {
	return words(d.log(), d.pick("--remove", "--kind=shop --yes", "--kind=shop --trimmable --yes"))
}

func (d *dice) copying() string {
	return words(d.log(), d.pick("a", "b", "c"), d.maybe("--delete-source"), d.overrides())
}

func (d *dice) replacement() string {
	return words(d.log(), flag("node", fmt.Sprintf("%s=%s", d.node(), d.node())))
}

// named is the consent of a command line to an act on the log that it names first.
func named(l line, a act) consent {
	despite := l.flags["despite"]
	return consent{
		act:          a,
		store:        l.flags["store"],
		log:          l.word(2),
		pinned:       true,
		kind:         l.flags["as"],
		despiteHolds: despite == "holds" || despite == "holds,role",
		despiteRole:  despite == "role" || despite == "holds,role",
	}
}

func (l line) lsn(flag string) protocol.LSN { return protocol.LSN(l.number(flag, 0)) }

func consentToTrim(l line) []consent {
	given := named(l, trim)
	if l.lsn("before") <= 1 {
		return nil
	}
	given.through = l.lsn("before") - 1
	return []consent{given}
}

func consentToDiscard(l line) []consent {
	given := named(l, discard)
	given.from = l.lsn("from")
	return []consent{given}
}

func consentToDelete(l line) []consent { return withParts(named(l, erase)) }

// withParts adds the parts of a set to a consent for its name.
func withParts(given consent) []consent {
	parts := given
	parts.log += ".*"
	return []consent{given, parts}
}

// consentToCopy lets the command give its own new log the source's gaps, and take that log back.
func consentToCopy(l line) (all []consent) {
	for _, a := range []act{trim, lose, erase} {
		all = append(all, withParts(consent{act: a, log: l.word(3), unused: true})...)
	}
	if l.has("delete-source") {
		all = append(all, consentToDelete(l)...)
	}
	return all
}

// judgeCopy makes a complete copy owe what its source owed. If the source has gone, that is all.
func judgeCopy(w *world, c *call) {
	w.ledger.mu.Lock()
	defer w.ledger.mu.Unlock()
	source := w.ledger.of(c.process.meant[place{c.region, c.line.word(2)}])
	moved := slices.ContainsFunc(c.process.changes, func(made change) bool {
		return made.deletes() && !c.process.created(made.before.ID)
	})
	created := slices.IndexFunc(c.process.changes, func(made change) bool { return made.before == nil })
	if created < 0 || c.code != 0 && !moved {
		return
	}

	made := c.process.changes[created]
	copied := w.ledger.of(made.after.ID)
	last := source.records[c.region]
	copied.unconfirmed += source.unconfirmed
	for lsn, e := range source.entries {
		_, lost := last.LostRanges().At(lsn)
		if slices.Contains(e.owedBy, c.region) && (moved || e.at.Before(c.began)) && !lost && lsn >= last.TrimBefore {
			if copied.entries[lsn] != nil {
				w.fail(Durability, "LSN %d of the copy %s is a user's, and not the source's", lsn, made.name)
			}
			copied.entries[lsn] = newEntry(e.payload, lsn, made.region, c.began)
		} else {
			copied.unconfirmed += e.storedSize()
		}
	}
}

func judgeInfo(w *world, c *call) {
	var info struct {
		ID   string
		Tail *protocol.LSN
	}
	record := c.region.bucket.record(c.line.word(2))
	if !c.printed(&info) || info.Tail == nil || record == nil || record.ID.String() != info.ID {
		return
	}
	for _, e := range w.ledger.owed(c.region, record.ID) {
		if e.lsn > *info.Tail && e.at.Before(c.began) && c.wasAlone() {
			w.fail(Truth, "%s gives the end as LSN %d, but %d was acknowledged", c.process.name, *info.Tail, e.lsn)
		}
	}
}
