package world

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/btrlog/btrlog/integrations/streams/proof"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	groupLog  = "all"
	groupKind = "group"
)

func streamFeatures() []feature {
	group := func(more ...func(*dice) string) func(*dice) string {
		return func(d *dice) string {
			text := groupLog
			for _, part := range more {
				text = words(text, part(d))
			}
			return text
		}
	}
	constant := func(text string) func(*dice) string { return func(*dice) string { return text } }
	before := func(d *dice) string { return words(flag("before", d.lsn()), d.overrides()) }
	const (
		export = "--format=jsonl --to=./lake"
		sign   = "--key=./key --keep=./"
	)
	newKey := "btrlog proof key ./key"
	newGroup := inEast("group create all a")
	return []feature{{
		name:     "groups",
		rare:     true,
		prologue: func(*dice) []string { return []string{newGroup, "merge east"} },
		logs:     []string{groupLog},
		actions: []action{
			{name: "merge", generate: (*dice).region, run: func(w *world, l line) {
				groupsOf(w).merge(w.region(l.word(0)))
			}},
			{name: "kill-mergers", generate: constant(""), run: func(w *world, _ line) { groupsOf(w).killMergers() }},
		},
		commands: []command{
			{path: "group create", generate: group((*dice).log), consent: consentToMembers, inSteps: true},
			{path: "group join", generate: group((*dice).log), consent: consentToMembers, inSteps: true},
			{path: "group leave", generate: group((*dice).log), consent: consentToMembers, inSteps: true},
			{path: "group trim", generate: group(before), consent: consentToGroup(trim), inSteps: true},
			{path: "group delete", generate: group(constant("--yes")), consent: consentToGroup(erase), inSteps: true},
			{path: "group cat", generate: group(constant("--json")), judge: judgeOrder},
			{path: "group merge", consent: consentToMembers},
		},
		sweeps: []sweep{{stage: plainStage("", newGroup), line: inEast("group delete all --yes")}},
	}, {
		name:     "exports",
		prologue: func(*dice) []string { return []string{newKey} },
		commands: []command{
			{path: "export", judge: judgeExport, generate: func(d *dice) string { return words(d.log(), export) }},
			{path: "proof sign", judge: noteSigned, generate: func(d *dice) string { return words(d.log(), sign) }},
			{path: "proof key"},
			{path: "proof verify"},
		},
	}}
}

func consentToGroup(a act) func(line) []consent {
	return func(l line) []consent {
		given := named(l, a)
		given.kind = groupKind
		given.ownHold = "order"
		moves := consent{act: release, store: given.store, log: given.log, hold: given.ownHold}
		return append(consentToMembers(l), given, moves)
	}
}

// consentToMembers lets a command of a group move the holds that groups keep on their members.
func consentToMembers(l line) []consent {
	return []consent{{act: release, store: l.flags["store"], hold: "order.*"}}
}

// groups is the mergers, and the places that readers have seen.
type groups struct {
	world   *world
	mergers []*process

	mu   sync.Mutex
	seen map[protocol.LogID]map[uint64]ordered
}

// ordered is a line of 'group cat'.
type ordered struct {
	Place uint64
	Log   string
	LSN   protocol.LSN
	Data  []byte
}

func groupsOf(w *world) *groups {
	return programOf(w, "groups", func() *groups {
		return &groups{world: w, seen: map[protocol.LogID]map[uint64]ordered{}}
	})
}

func (g *groups) merge(r *region) {
	text := words("group merge", groupLog, "--linger=500ms --takeover=3s", flag("store", storeURL(r.name)))
	g.mergers = append(g.mergers, g.world.runDaemon(mergerDaemon, fmt.Sprint("merger ", len(g.mergers)+1), r, text))
}

func (g *groups) killMergers() {
	for _, p := range g.mergers {
		p.kill()
	}
}

// judgeOrder tests that each member keeps its own order and bytes, and that no place ever changes
// its record.
func judgeOrder(w *world, c *call) {
	w.ledger.mu.Lock()
	id := c.process.meant[place{c.region, c.line.word(2)}]
	w.ledger.mu.Unlock()
	g := groupsOf(w)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.seen[id] == nil {
		g.seen[id] = map[uint64]ordered{}
	}

	last := map[string]protocol.LSN{}
	for _, now := range decodeLines[ordered](c.stdout.Bytes()) {
		if now.LSN <= last[now.Log] && !w.ledger.wasDeleted(now.Log) {
			w.fail(Durability, "%s has LSN %d of %s twice, or too late", c.process.name, now.LSN, now.Log)
		}
		w.judgeOrdered(c, now, last[now.Log])
		last[now.Log] = now.LSN
		old, known := g.seen[id][now.Place]
		if known && (old.Log != now.Log || old.LSN != now.LSN || !bytes.Equal(old.Data, now.Data)) {
			w.fail(Durability, "%s has another record at place %d than before", c.process.name, now.Place)
		}
		g.seen[id][now.Place] = now
	}
}

// judgeOrdered compares a record of the order with what its member has acknowledged since the
// record before, which is 0 for the first. A member that leaves returns where it has left off.
func (w *world) judgeOrdered(c *call, now ordered, before protocol.LSN) {
	member := c.region.bucket.record(now.Log)
	if member == nil || w.ledger.wasDeleted(now.Log) { // The output does not say which log had the name.
		return
	}
	for _, e := range w.ledger.owed(c.region, member.ID) {
		isOmitted := before != 0 && before < e.lsn && e.lsn < now.LSN
		if isOmitted || e.lsn == now.LSN && !bytes.Equal(e.bytes(), now.Data) {
			w.fail(Durability, "%s omits LSN %d of %s, or has other bytes there", c.process.name, e.lsn, now.Log)
		}
	}
}

// decodeLines ignores a last line that is cut off.
func decodeLines[T any](text []byte) (all []T) {
	for line := range bytes.Lines(text) {
		var value T
		if json.Unmarshal(line, &value) == nil {
			all = append(all, value)
		}
	}
	return all
}

func (*groups) owns(log string) bool { return log == groupLog }

// verify waits until a new merger has ordered all records.
func (g *groups) verify() {
	w, r := g.world, g.world.homeFor(groupLog)
	g.killMergers()
	defer g.killMergers()
	record := r.bucket.record(groupLog)
	// A creation that was cut short has left no hold.
	if record == nil || record.Mark.Kind != groupKind || len(record.Holds) == 0 || w.ledger.wasTampered(record.ID) {
		return
	}
	if w.lacksRoom(groupLog) {
		return
	}

	switch source := w.sourceOf(record); {
	case record.Role.Cluster == "":
	case record.Role.Orphan, source != nil && source.bucket.record(groupLog) == nil:
		return // an operator has deleted it in its home
	case source == nil: // its home was rebuilt
		w.operate(r, "mirror promote --accept-loss", groupLog)
	case source.bucket.record(groupLog).ID == record.ID: // it was created there, and has never moved
		r = source
	}

	g.merge(r)
	// A member such as a mount never stops appending, so only what it had at first is due.
	due := map[string]uint64{}
	allOrdered := func() error {
		var report struct {
			Members []struct {
				ID      string
				Ordered uint64 `json:"ordered_through"`
				Waiting uint64
			}
		}
		if c := w.operate(r, "group info", groupLog, "--json"); !c.printed(&report) {
			return c.err()
		}
		for _, m := range report.Members {
			due[m.ID] = cmp.Or(due[m.ID], m.Ordered+m.Waiting)
			if m.Waiting > 0 && m.Ordered < due[m.ID] {
				return fmt.Errorf("%d records have no place", m.Waiting)
			}
		}
		return nil
	}
	if err := w.eventually(recoveryLimit, allOrdered); err != nil {
		w.fail(Recovery, "the group does not work again: %v", err)
	}
	// What it prints is judged. It may end early, because operators may have deleted a member.
	w.operate(r, "group cat", groupLog, "--json")
}

// exported is a line of an export.
type exported struct {
	LSN    protocol.LSN
	Text   string
	Base64 []byte
}

// judgeExport tests that the files have each record once, from where they begin.
func judgeExport(w *world, c *call) {
	name := c.line.word(1)
	record := c.region.bucket.record(name)
	if c.code != 0 || record == nil || !c.wasAlone() {
		return
	}
	has := map[protocol.LSN][]byte{}
	for _, file := range parsed(filepath.Glob(w.path("lake", name, "*.jsonl"))) {
		for _, row := range decodeLines[exported](parsed(os.ReadFile(file))) {
			if has[row.LSN] != nil {
				w.fail(Truth, "the export of %s has LSN %d twice", name, row.LSN)
			}
			has[row.LSN] = append([]byte(row.Text), row.Base64...)
		}
	}
	for _, e := range w.ledger.owed(c.region, record.ID) {
		if e.at.Before(c.began) && record.Role.Kind == meta.Writable && !bytes.Equal(has[e.lsn], e.bytes()) {
			w.fail(Truth, "%s succeeds, but its files lack LSN %d or have other bytes", c.process.name, e.lsn)
		}
	}
}

// proofs is the auditor who has the signer's checkpoints.
type proofs struct{ world *world }

func noteSigned(w *world, _ *call) { programOf(w, "proofs", func() proofs { return proofs{w} }) }

func (proofs) owns(string) bool { return false }

// verify checks each checkpoint in its log's home, unless some of that log was given up.
func (p proofs) verify() {
	w := p.world
	for _, file := range parsed(filepath.Glob(w.path("*.checkpoint"))) {
		signed := parsed(proof.Parse(parsed(os.ReadFile(file))))
		r := w.homeFor(signed.Log)
		record := r.bucket.record(signed.Log)
		if record == nil || record.ID != protocol.LogID(signed.ID) || len(record.LostRanges()) > 0 {
			continue
		}
		if record.Role.Kind == meta.Copy && w.ledger.wasDeleted(signed.Log) { // it has no home any more
			continue
		}
		// Retention may trim at any moment, and the command rightly misses what is gone.
		if record.TrimBefore > protocol.LSN(signed.First) || record.Options.Retention != (meta.Retention{}) {
			continue
		}
		verifies := func() error {
			c := w.operate(r, "proof verify --public-key=./key.pub --checkpoint=./"+filepath.Base(file))
			if strings.Contains(c.stderr.String(), proof.ErrMismatch.Error()) {
				w.fail(Truth, "nobody has touched the records of %s, but %v", signed.Log, c.err())
			}
			return c.err()
		}
		if err := w.eventually(recoveryLimit, verifies); err != nil {
			w.fail(Truth, "the signed checkpoint of %s does not verify: %v", signed.Log, err)
		}
	}
}

// wasDeleted reports whether any log of a name was.
func (l *ledger) wasDeleted(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.logs {
		for r := range h.deleted {
			if h.records[r].Name == name {
				return true
			}
		}
	}
	return false
}

// wasTampered reports whether anybody but the group's own commands may have written to its log.
func (l *ledger) wasTampered(id protocol.LogID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.of(id).entries) > 0 || slices.ContainsFunc(l.world.calls, func(c *call) bool {
		return c.line.word(0) == "log" && slices.ContainsFunc(c.process.changes, func(made change) bool {
			return made.name == groupLog && made.visible() != ""
		})
	})
}
