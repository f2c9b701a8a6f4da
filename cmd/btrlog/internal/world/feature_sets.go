package world

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// The tally is the smallest program that owns a set of logs. It spreads numbers over its members.
const (
	tallySet     = "tally"
	tallyKind    = "world-tally"
	tallyMembers = 3
)

var tallyLogs = []string{tallySet, "tally.0", "tally.1", "tally.2", "tally.checkpoints"}

func setFeatures() []feature {
	nothing := func(*dice) string { return "" }
	return []feature{{
		name:     "sets",
		prologue: func(*dice) []string { return []string{"set-start", "set-add", "set-start"} },
		snag:     func(d *dice) string { return d.snagStep(setDaemon, "put logs/", "get logs/", "put objects/") },
		logs:     []string{tallySet, "tally.1", "tally.checkpoints"},
		actions: []action{
			{name: "set-start", generate: nothing, run: func(w *world, _ line) { tallyOf(w).start() }},
			{name: "set-kill", generate: nothing, run: func(w *world, _ line) { tallyOf(w).killOldest() }},
			{name: "set-add", generate: nothing, probes: true, run: func(w *world, _ line) { _ = tallyOf(w).add() }},
			{name: "set-checkpoint", generate: nothing, run: func(w *world, _ line) { tallyOf(w).checkpoint() }},
		},
	}}
}

// tally is all hosts of the program, and what they have acknowledged.
type tally struct {
	world *world
	hosts []*tallyHost
	tried int
	acked []acknowledged[int]
}

func tallyOf(w *world) *tally {
	return programOf(w, "tally", func() *tally { return &tally{world: w} })
}

// tallyHost is one process of the program.
type tallyHost struct {
	process *process
	numbers []int // of the replay

	mu   sync.Mutex
	term *tallyTerm // nil on a standby
}

// tallyTerm is the time for which a host owns the set. Only the steps use it.
type tallyTerm struct {
	set     *own.Set
	numbers []int
}

// tallyRecord names the number before its own, so that the replay notices a hole or a wrong order.
type tallyRecord struct{ Previous, Number int }

func lastOf(numbers []int) int {
	if len(numbers) == 0 {
		return 0
	}
	return numbers[len(numbers)-1]
}

func (h *tallyHost) Reset(_ context.Context, snapshot []byte) error {
	h.numbers = nil
	if len(snapshot) == 0 {
		return nil
	}
	return json.Unmarshal(snapshot, &h.numbers)
}

func (h *tallyHost) Apply(_ int, record btrlog.Record) error {
	var r tallyRecord
	if err := json.Unmarshal(record.Data, &r); err != nil {
		return err
	}
	if last := lastOf(h.numbers); r.Previous != last {
		h.process.world.fail(Durability, "%s gets the number %d after %d, but that was added after %d",
			h.process.name, r.Number, last, r.Previous)
	}
	h.numbers = append(h.numbers, r.Number)
	return nil
}

func (h *tallyHost) serve(ctx context.Context, set *own.Set) error {
	h.setTerm(&tallyTerm{set: set, numbers: slices.Clone(h.numbers)})
	<-ctx.Done()
	h.setTerm(nil)
	return nil
}

func (h *tallyHost) setTerm(term *tallyTerm) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.term = term
}

func (h *tallyHost) presentTerm() *tallyTerm {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.term
}

func (t *tally) start() {
	w, r := t.world, t.world.homeFor(tallySet)
	h := &tallyHost{process: w.newProcess(fmt.Sprint("set host ", len(t.hosts)+1), r)}
	h.process.daemon = setDaemon
	h.process.consents = []consent{{act: trim, log: tallySet + ".*", kind: tallyKind}}
	t.hosts = append(t.hosts, h)
	cfg := own.Config{
		Log:    tallySet,
		Mark:   btrlog.Mark{Kind: tallyKind},
		Create: &btrlog.LogOptions{FlushAge: 5 * time.Second},
		Logger: h.process.logger(),
	}
	w.supervise(h.process, r, func(client *btrlog.Client) error {
		return own.RunSet(h.process.ctx, client, own.SetConfig{Config: cfg, Members: tallyMembers, State: h}, h.serve)
	})
	w.sleep(2 * time.Second)
}

func (t *tally) killOldest() {
	i := slices.IndexFunc(t.hosts, func(h *tallyHost) bool { return h.process.ctx.Err() == nil })
	if i >= 0 {
		t.hosts[i].process.kill()
	}
}

// add lets each host that believes to own the set add some numbers. It fails if none could.
func (t *tally) add() error {
	err := errors.New("no host owns the set")
	for _, h := range t.hosts {
		if term := h.presentTerm(); term != nil && err != nil {
			err = t.addAt(h, term)
		}
	}
	return err
}

func (t *tally) addAt(h *tallyHost, term *tallyTerm) error {
	ctx, cancel := context.WithTimeout(h.process.ctx, userPatience)
	defer cancel()
	for range tallyMembers + 1 {
		t.tried++
		record := parsed(json.Marshal(tallyRecord{Previous: lastOf(term.numbers), Number: t.tried}))
		if _, err := term.set.Append(ctx, t.tried%tallyMembers, record); err != nil {
			return err
		}
		term.numbers = append(term.numbers, t.tried)
	}
	if err := term.set.Sync(ctx, term.set.Last()); err != nil {
		return err
	}

	// The commit shows that the host was the owner, so it must have had all earlier numbers.
	owed, altered := t.world.debtOf(tallyKind)
	for _, a := range t.acked {
		if !altered && owed.covers(a.at) && !slices.Contains(term.numbers, a.what) {
			t.world.fail(Durability, "%s owns the set, but lacks the number %d", h.process.name, a.what)
		}
	}
	t.acked = append(t.acked, acknowledge(t.tried, 0))
	t.world.note("  %s has added the numbers up to %d in generation %d", h.process.name, t.tried, term.set.Generation())
	return nil
}

func (t *tally) checkpoint() {
	for _, h := range t.hosts {
		if term := h.presentTerm(); term != nil {
			ctx, cancel := context.WithTimeout(h.process.ctx, userPatience)
			err := term.set.Checkpoint(ctx, term.set.Last(), parsed(json.Marshal(term.numbers)))
			cancel()
			t.world.note("  the checkpoint of %s has ended: %v", h.process.name, err)
		}
	}
}

func (t *tally) owns(log string) bool { return log == tallySet || strings.HasPrefix(log, tallySet+".") }

func (t *tally) verify() {
	for range t.hosts {
		t.killOldest()
	}
	w := t.world
	_, altered := w.debtOf(tallyKind)
	if altered || slices.ContainsFunc(tallyLogs, w.isHandedOver) || slices.ContainsFunc(tallyLogs, w.lacksRoom) {
		w.note("the set is excused, because operators have altered its logs, or it lacks room")
		return
	}
	t.start()
	defer t.killOldest()
	if err := w.eventually(recoveryLimit, t.add); err != nil {
		w.fail(Recovery, "the set does not work again: %v", err)
	}
}
