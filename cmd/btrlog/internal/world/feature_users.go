package world

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	userPatience = 15 * time.Second
	// promptCommit is far more than a commit takes, whatever happens to other logs.
	promptCommit = 100 * time.Millisecond
	floodRecord  = 32 << 10
)

// userFeatures has the steps of plain programs. Most begin with USER REGION LOG.
func userFeatures() []feature {
	return []feature{{
		name:     "writers",
		prologue: createLogs,
		actions: []action{
			{name: "append", generate: (*dice).appendStep, run: appendRecords},
			{name: "open", generate: (*dice).user, run: func(w *world, l line) { w.open(l) }},
			{name: "confirm", generate: (*dice).log, run: confirmAll, probes: true},
			{name: "sleep", generate: func(d *dice) string { return d.pick("1s", "5s", "30s", "90s") }, run: sleep},
		},
	}, {
		name: "imports",
		actions: []action{{
			name:     "flood",
			generate: func(d *dice) string { return words(d.user(), flag("mib", d.pick("1", "1", "10"))) },
			run:      flood,
			probes:   true,
		}},
	}, {
		name:    "crashes",
		actions: []action{{name: "crash", generate: (*dice).user, run: crashUser}},
	}}
}

func createLogs(d *dice) (steps []string) {
	home := regionNames[0]
	for _, log := range d.logs {
		steps = append(steps,
			words("btrlog log create", d.newLog(log), flag("store", storeURL(home))),
			words("append alice", home, log, flag("count", d.lsn())))
	}
	return steps
}

func (d *dice) user() string {
	return words(d.pick("alice", "alice", "alice", "bob"), d.region(), d.log())
}

func (d *dice) appendStep() string {
	count := d.pick("1", "6", "6", "20")
	return words(d.user(), flag("count", count), flag("size", d.pick("8", "100", "8192", "40000")))
}

func sleep(w *world, l line) { w.rest(parsed(time.ParseDuration(l.word(0)))) }

// user is a plain program with one client.
type user struct {
	process *process
	client  *btrlog.Client
	writers map[string]*writer
}

type writer struct {
	*btrlog.Writer
	place
	user *user
	id   protocol.LogID
	// replaced means that a later open has returned.
	replaced bool
	flooding <-chan struct{} // nil before the first flood
}

// user returns the user of a step, or nil if that cannot connect.
func (w *world) user(l line) *user {
	name := l.word(0) + " in " + l.word(1)
	if w.users[name] == nil {
		r := w.region(l.word(1))
		p := w.newProcess(name, r)
		client, err := p.connect(r)
		if err != nil {
			w.note("  %s: %v", name, err)
			p.kill()
			return nil
		}
		w.users[name] = &user{process: p, client: client, writers: map[string]*writer{}}
	}
	return w.users[name]
}

func crashUser(w *world, l line) {
	if u := w.user(l); u != nil {
		w.crash(u)
	}
}

func (w *world) crash(u *user) {
	u.process.kill()
	if w.users[u.process.name] == u {
		delete(w.users, u.process.name)
	}
}

// open takes a log over, and returns nil if that fails. Earlier writers stay, and do not know.
func (w *world) open(l line) *writer {
	u := w.user(l)
	if u == nil {
		return nil
	}
	at := place{w.region(l.word(1)), l.word(2)}
	began := time.Now()
	ctx, cancel := context.WithTimeout(u.process.ctx, userPatience)
	defer cancel()
	opened, err := u.client.OpenWriter(ctx, at.name, btrlog.WriterOptions{})
	if err != nil {
		w.judgeOutage(u, at, began, err)
		return nil
	}
	return w.noteOpened(u, at, opened)
}

func (w *world) noteOpened(u *user, at place, opened *btrlog.Writer) *writer {
	fresh := &writer{Writer: opened, place: at, user: u, id: protocol.LogID(opened.Info().ID)}
	w.ledger.with(fresh.id, func(h *history) {
		for _, old := range w.writers {
			old.replaced = old.replaced || old.id == fresh.id && (old.region == at.region || !h.promoted)
		}
	})
	w.writers = append(w.writers, fresh)
	u.writers[at.name] = fresh
	return fresh
}

// writer returns the one that a user believes to have, or else a new one, or nil.
func (w *world) writer(l line) *writer {
	u := w.user(l)
	if u == nil {
		return nil
	}
	if old := u.writers[l.word(2)]; old != nil && old.Err() == nil {
		return old
	}
	return w.open(l)
}

// judgeOutage fails the run if a call has found a log unavailable that no fault explains.
func (w *world) judgeOutage(u *user, at place, began time.Time, err error) {
	w.note("  %s: %v", u.process.name, err)
	record := at.region.bucket.record(at.name)
	unavailable := errors.Is(err, btrlog.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded)
	if !unavailable || record == nil || record.Ensemble == "" || w.commandsRanSince(began) {
		return
	}
	// A flood may fill the queues of a slow node for longer than a user waits.
	if w.spared(at, began, record.Options.N-record.Options.Qw) && !w.isFlooded(record) {
		w.fail(Isolation, "no fault has touched a quorum of %s, but: %v", at.name, err)
	}
}

func (w *world) isFlooded(record *meta.LogRecord) bool {
	return slices.ContainsFunc(w.writers, func(other *writer) bool {
		return other.id == record.ID && other.flooding != nil && !isClosed(other.flooding)
	})
}

// isStale reports whether a writer must fail at whatever it begins now.
func (w *world) isStale(wr *writer) (stale bool) {
	w.ledger.with(wr.id, func(h *history) {
		stale = wr.replaced || h.deleted[wr.region] || h.owner[wr.region] != wr.user.process
	})
	return stale
}

// appendRecords commits one record after the other.
func appendRecords(w *world, l line) {
	wr := w.writer(l)
	if wr == nil {
		return
	}
	var took []time.Duration
	for range l.number("count", 1) {
		began := time.Now()
		if err := w.commit(wr, l.number("size", 100)); err != nil {
			w.judgeOutage(wr.user, wr.place, began, err)
			return
		}
		took = append(took, time.Since(began))
	}

	// A log that commits at all has a quorum that works, and only a dead connection slows it down.
	slices.Sort(took)
	if len(took) >= 5 && took[len(took)/2] > promptCommit && !w.outlastsSilence(wr, l.number("size", 100)) {
		w.fail(Isolation, "the log %s has a quorum, but its median commit took %v", wr.name, took[len(took)/2])
	}
}

func (w *world) commit(wr *writer, size int) error {
	ctx, cancel := context.WithTimeout(wr.user.process.ctx, userPatience)
	defer cancel()
	stale := w.isStale(wr)
	p := w.ledger.newRecord(wr.id, size)
	lsn, err := wr.Append(ctx, p.bytes())
	if err == nil {
		err = wr.Sync(ctx, lsn)
	}
	if err != nil {
		return err
	}

	if stale {
		w.fail(OneWriter, "%s has lost the log %s, but commits LSN %d", wr.user.process.name, wr.name, lsn)
	}
	w.ledger.acknowledge(wr.region, wr.id, protocol.LSN(lsn), p)
	return nil
}

// flood appends without waiting for commits, and goes on beside the steps.
func flood(w *world, l line) {
	wr := w.writer(l)
	if wr == nil {
		return
	}
	ctx := wr.user.process.ctx
	wr.flooding = w.aside(func() {
		var sent []entry
		for range l.number("mib", 1) << 20 / floodRecord {
			p := w.ledger.newRecord(wr.id, floodRecord)
			lsn, err := wr.Append(ctx, p.bytes())
			if err != nil {
				break
			}
			sent = append(sent, entry{payload: p, lsn: protocol.LSN(lsn)})
		}
		for _, e := range sent {
			if wr.Sync(ctx, btrlog.LSN(e.lsn)) != nil {
				return
			}
			w.ledger.acknowledge(wr.region, wr.id, e.lsn, e.payload)
		}
	})
	awaits(wr.flooding, 5*time.Second)
}

// confirmAll makes every writer that a log has ever had ask whether it still owns it.
func confirmAll(w *world, l line) {
	var asked []<-chan struct{}
	for _, wr := range w.writers {
		if wr.name != l.word(0) {
			continue
		}
		stale := w.isStale(wr)
		asked = append(asked, w.aside(func() {
			if wr.Confirm(wr.user.process.ctx) == nil && stale {
				w.fail(OneWriter, "%s has lost the log %s, but Confirm succeeds", wr.user.process.name, wr.name)
			}
		}))
	}
	for _, done := range asked {
		<-done
	}
}
