package world

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// The list is the smallest program that owns a log. It is also the example of docs/TESTING.md.
const (
	listLog  = "list"
	listKind = "world-list"
)

func ownerFeatures() []feature {
	nothing := func(*dice) string { return "" }
	return []feature{{
		name:     "own",
		prologue: func(*dice) []string { return []string{"list-start", "list-add"} },
		logs:     []string{listLog},
		actions: []action{
			{name: "list-start", generate: nothing, run: func(w *world, _ line) { listOf(w).start() }},
			{name: "list-kill", generate: nothing, run: func(w *world, _ line) { listOf(w).killOldest() }},
			{name: "list-add", generate: nothing, run: func(w *world, _ line) { _ = listOf(w).add(false) }},
			{name: "list-checkpoint", generate: nothing, run: func(w *world, _ line) { _ = listOf(w).add(true) }},
		},
	}}
}

// list is all hosts of the program, and what they have acknowledged.
type list struct {
	world *world
	hosts []*listHost
	tried int
	acked []acknowledged[int]
}

func listOf(w *world) *list { return programOf(w, "list", func() *list { return &list{world: w} }) }

// listHost is one process of the program. Each of its records has some numbers, or all.
type listHost struct {
	process *process
	numbers []int

	mu  sync.Mutex
	log *own.Log // nil on a standby
}

func (h *listHost) Reset(context.Context) (btrlog.LSN, error) {
	h.numbers = nil
	return 0, nil
}

func (h *listHost) Apply(record btrlog.Record) error {
	var numbers []int
	err := json.Unmarshal(record.Data, &numbers)
	h.numbers = append(h.numbers, numbers...)
	return err
}

func (*listHost) Gap(btrlog.LostRange) error { return nil }

func (h *listHost) serve(ctx context.Context, log *own.Log) error {
	h.setLog(log)
	<-ctx.Done()
	h.setLog(nil)
	return nil
}

func (h *listHost) setLog(log *own.Log) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.log = log
}

func (l *list) start() {
	w, r := l.world, l.world.homeFor(listLog)
	h := &listHost{process: w.newProcess(fmt.Sprint("list host ", len(l.hosts)+1), r)}
	h.process.consents = []consent{{act: trim, log: listLog, kind: listKind}}
	l.hosts = append(l.hosts, h)
	w.supervise(h.process, r, func(client *btrlog.Client) error {
		return own.Run(h.process.ctx, client, own.Config{
			Log:    listLog,
			Mark:   btrlog.Mark{Kind: listKind},
			Create: &btrlog.LogOptions{FlushAge: 5 * time.Second},
			State:  h,
			Logger: h.process.logger(),
		}, h.serve)
	})
	w.sleep(time.Second)
}

func (l *list) killOldest() {
	i := slices.IndexFunc(l.hosts, func(h *listHost) bool { return h.process.ctx.Err() == nil })
	if i >= 0 {
		l.hosts[i].process.kill()
	}
}

// add lets each host that believes to own the log add a number. It fails if none could.
func (l *list) add(checkpoint bool) error {
	err := errors.New("no host owns the log")
	for _, h := range l.hosts {
		h.mu.Lock()
		log, numbers := h.log, []int(nil)
		if log != nil {
			numbers = slices.Clone(h.numbers)
		}
		h.mu.Unlock()
		if log != nil && err != nil {
			err = l.addAt(h, log, numbers, checkpoint)
		}
	}
	return err
}

func (l *list) addAt(h *listHost, log *own.Log, has []int, checkpoint bool) error {
	ctx, cancel := context.WithTimeout(h.process.ctx, userPatience)
	defer cancel()
	l.tried++
	record := []int{l.tried}
	if checkpoint {
		record = append(record, has...)
	}
	lsn, err := log.Append(ctx, parsed(json.Marshal(record)))
	if err == nil {
		err = log.Sync(ctx, lsn)
	}
	if err != nil {
		return err
	}

	// The commit shows that the host was the owner, so it must have had all earlier numbers.
	for _, number := range stillOwed(l.world, l.acked, log.Info().ID) {
		if !slices.Contains(has, number) {
			l.world.fail(Durability, "%s owns the list, but lacks the number %d", h.process.name, number)
		}
	}
	l.acked = append(l.acked, acknowledge(l.tried, log.Info().ID))
	h.mu.Lock()
	if h.log == log {
		h.numbers = append(h.numbers, l.tried)
	}
	h.mu.Unlock()

	if checkpoint && log.Archive(ctx, lsn) == nil {
		_, _ = own.Trim(ctx, log, lsn, nil) // the next checkpoint tries again
	}
	return nil
}

func (l *list) owns(log string) bool { return log == listLog }

func (l *list) verify() {
	for range l.hosts {
		l.killOldest()
	}
	if l.world.isHandedOver(listLog) || l.world.lacksRoom(listLog) {
		return
	}
	l.start()
	defer l.killOldest()
	if err := l.world.eventually(recoveryLimit, func() error { return l.add(false) }); err != nil {
		l.world.fail(Recovery, "the list does not work again: %v", err)
	}
}
