package world

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
)

const anywhere = "anywhere"

// homeFeatures has the users and operators that list all regions, and let the client choose.
func homeFeatures() []feature {
	deleteA := func(from string) string { return words(anywhere, from, "log delete a --yes") }
	return []feature{{
		name:    "homes",
		fits:    func(s setup) bool { return s.regions > 1 },
		runbook: deletionInAnotherHome,
		actions: []action{
			{name: "roam", generate: (*dice).roamStep, run: roam, probes: true},
			{name: anywhere, generate: (*dice).commandAnywhere, run: runAnywhere},
		},
		sweeps: []sweep{{
			stage: mirroredStage("cut-off east", promote, "append alice east a", deleteA("west"), "heal"),
			line:  rejoin,
			intrusions: [][]string{
				{"append alice east a", "roam east a"},
				{"mirror west east", "sleep 40s"},
				{words(anywhere, "west log create a"), "roam east a"},
			},
		}},
	}}
}

func (d *dice) roamStep() string { return words(d.region(), d.log()) }

func (d *dice) commandAnywhere() string {
	return words(d.region(), d.pick("log delete --yes", "log create", "log create"), d.log())
}

// deletionInAnotherHome repeats a deletion while its copy waits, or brings a former home back after
// one.
func deletionInAnotherHome(d *dice) []string {
	log := d.log()
	deletion := words(anywhere, "west log delete --yes", log)
	if d.oneIn(2) {
		twice := strings.Join([]string{"sleep 5s", deletion, "sleep 12s", deletion}, "\n")
		return []string{"sleep 8s", switchWest, twice}
	}

	reuse := d.pick("sleep 1s", words(anywhere, "west log create", log))
	return []string{
		"sleep 8s", "cut-off east", promote, words("append alice east", log), deletion, reuse,
		"heal\n" + words("roam east", log), rejoin,
	}
}

// runAnywhere is "anywhere REGION COMMAND...". The operator is in that region, and has a context
// for each.
func runAnywhere(w *world, l line) {
	var names []string
	var config strings.Builder
	for _, r := range w.regions {
		names = append(names, r.name)
		fmt.Fprintf(&config, "context.%s.store = %s\n", r.name, storeURL(r.name))
		if w.secure {
			fmt.Fprintf(&config, "context.%s.credentials = %s\n", r.name, w.credentials("admin"))
		}
	}

	c := w.newCall(parseLine(words(l.after(1), flag("store", storeURL(l.word(0))))))
	c.line = parseLine(words(l.after(1), flag("context", strings.Join(names, ","))))
	c.config = w.path("contexts")
	parsed(0, os.WriteFile(c.config, []byte(config.String()), 0o600))

	// The command's own judge would look at one region.
	c.judge = nil
	if asked := c.consent; asked != nil {
		c.consent = func(l line) []consent {
			all := asked(l)
			for i := range all {
				all[i].atHome = true
			}
			return all
		}
	}
	w.await(c.start(), operatorPatience)
}

// roam is "roam REGION LOG". A new program in that region finds the log's home, and commits there.
func roam(w *world, l line) {
	name := l.word(1)
	p := w.newProcess("a roaming user", w.region(l.word(0)))
	defer p.kill()
	ctx, cancel := context.WithTimeout(p.ctx, userPatience)
	defer cancel()
	before := map[string]*meta.LogRecord{}
	for _, r := range w.regions {
		before[r.name] = r.bucket.record(name)
	}

	client, err := p.connectToAll()
	if err == nil {
		client, err = client.Home(ctx, name)
	}
	if err != nil {
		w.note("  %s: %v", p.name, err)
		return
	}
	at := place{w.region(client.Cluster().Name), name}
	w.judgeHome(p, at, before[at.region.name])

	opened, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
	if err == nil {
		u := &user{process: p, client: client, writers: map[string]*writer{}}
		err = w.commit(w.noteOpened(u, at, opened), 100)
	}
	w.note("  %s has found %s in %s: %v", p.name, name, at.region.name, err)
}

// judgeHome tests a process's choice. The region had the given record when the process began.
func (w *world) judgeHome(p *process, at place, before *meta.LogRecord) {
	now := at.region.bucket.record(at.name)
	if before == nil || now == nil || now.ID != before.ID || now.Role != before.Role {
		return
	}
	if now.Role.Kind != meta.Writable {
		w.fail(Truth, "%s takes the read-only %s in %s for the home", p.name, at.name, at.region.name)
	}

	// A client inside a cut cannot know.
	deleter, when := w.deleterOf(now)
	if deleter != nil && !when.After(p.began) && w.couldHear(p, deleter) {
		w.fail(Durability, "%s finds %s in %s, although its newer home %s has deleted it",
			p.name, at.name, at.region.name, deleter.name)
	}
}

// couldHear reports whether no fault has lain between a process and a region's bucket.
func (w *world) couldHear(p *process, r *region) bool {
	for _, fault := range w.troubles.since(p.began) {
		wasOver := !fault.ended.IsZero() && !fault.ended.After(p.began)
		if !wasOver && (fault.region == nil || fault.region == r || fault.kind == cutOffRegion) {
			return false
		}
	}
	return true
}
