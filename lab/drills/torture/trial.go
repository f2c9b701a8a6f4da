//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/drills/torture/history"
)

// window is a period with one fault, or a control period with none.
type window struct {
	Kind  kind
	Start int64 // ns of the histories' clock
	End   int64 // includes the settling time
	Fault int   // number in the plan, from 1; 0 for a control window
	Logs  []*activeLog
}

// activeLog is a log of the workload.
type activeLog struct {
	Name    string
	Profile btrlog.Profile // with which it was created
	wanted  btrlog.Profile // after all resizes so far
	owner   string         // the client that writes it, or is about to
	Stopped int64          // when it was told to end; 0 while it is written
}

// trial is a run of the plan.
type trial struct {
	plan    plan
	cluster *cluster
	out     io.Writer
	members []string
	windows []window
	logs    []*activeLog
	active  []*activeLog
	began   int64
	stalls  []stall
	damaged []string // nodes whose disk was damaged at some time
	tally   tally
	watch   watch
}

const (
	createLimit = 30 * time.Second
	endLimit    = 30 * time.Second
	settleLimit = 60 * time.Second
	verifyLimit = 2 * time.Minute
)

func (t *trial) say(format string, args ...any) {
	fmt.Fprintf(t.out, "%7.1fs  %s\n", time.Duration(history.Now()-t.began).Seconds(), fmt.Sprintf(format, args...))
}

func (t *trial) wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// run executes the plan, stops the workload, and has both clients read every log in full.
func (t *trial) run(ctx context.Context) error {
	t.began = history.Now()
	t.members = slices.Clone(allNodes[:3])
	pr, err := startProbe(filepath.Join(t.cluster.dir, "probe"))
	if err != nil {
		return err
	}
	defer func() { t.stalls = pr.close() }()
	defer t.observe(ctx)
	defer t.keepScraping(ctx)()
	t.watch.hold("")
	if err := t.rotate(ctx); err != nil {
		return err
	}
	if err := t.wait(ctx, time.Second); err != nil { // keep startup out of the first window
		return err
	}
	for i, f := range t.plan.Faults {
		if err := t.prepareFor(ctx, f); err != nil {
			return fmt.Errorf("before fault %d, %s: %w", i+1, f.Kind, err)
		}
		if err := t.window(control, 0, func() error { return t.wait(ctx, controlTime) }); err != nil {
			return err
		}
		t.observe(ctx)
		t.say("fault %d: %v", i+1, f)
		err := t.window(f.Kind, i+1, func() error {
			over := time.Now().Add(f.For)
			began := time.Now()
			t.watch.change()
			heal, err := t.inject(ctx, f)
			if err != nil {
				return err
			}
			hit := time.Since(began)
			if t.watch.hold(f.cutOff()); f.Kind.outage() {
				over = time.Now().Add(f.For)
			}
			if err := t.wait(ctx, time.Until(over)); err != nil {
				return err
			}
			if err := t.look(ctx); err != nil {
				return err
			}
			began = time.Now()
			t.watch.change()
			if err := heal(); err != nil {
				return err
			}
			t.watch.hold("")
			// After all nodes were killed or a disk was wiped, the first duration is the recovery
			// time. For other faults, the second duration is the recovery time.
			t.say("fault %d: took %v to inject, %v to heal",
				i+1, hit.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
			return t.wait(ctx, settleTime)
		})
		if err != nil {
			return fmt.Errorf("fault %d, %s: %w", i+1, f.Kind, err)
		}
		if err := t.refresh(ctx, f.Rotate); err != nil {
			return err
		}
	}
	if err := t.window(control, 0, func() error { return t.wait(ctx, controlTime) }); err != nil {
		return err
	}
	if err := t.repaired(ctx); err != nil {
		return err
	}
	t.say("the workload ends; every log is read whole by both clients")
	if err := t.finish(ctx); err != nil {
		return err
	}
	if err := t.atProfiles(ctx); err != nil {
		return err
	}
	t.tally.atProfile = len(t.logs)
	return nil
}

// prepareFor keeps a fault within what the logs promise to survive. A log promises that only while
// it is at its profile, and while its disks are whole.
func (t *trial) prepareFor(ctx context.Context, f fault) error {
	if !f.Kind.losesData() && !f.Kind.moves() {
		return nil
	}
	if err := t.atProfiles(ctx); err != nil {
		return err
	}
	return t.repaired(ctx)
}

// refresh switches to new logs if the plan says so, or if the next fault would miss the old ones.
func (t *trial) refresh(ctx context.Context, planned bool) error {
	strayed, err := t.strayed(ctx)
	if err != nil || !planned && !strayed {
		return err
	}
	return t.rotate(ctx)
}

func (t *trial) window(k kind, number int, body func() error) error {
	w := window{Kind: k, Start: history.Now(), Fault: number, Logs: slices.Clone(t.active)}
	err := body()
	w.End = history.Now()
	t.windows = append(t.windows, w)
	return err
}

// profiles lists the profiles of the active logs.
var profiles = []btrlog.Profile{"", "", btrlog.SurviveZone, btrlog.SurviveZoneAndNode, btrlog.SurviveZoneAndNodeCheap}

// rotate replaces the active logs with new ones. Each client reads all of them. It writes two or
// three, so that its packets carry messages of several logs.
func (t *trial) rotate(ctx context.Context) error {
	old := t.active
	t.active = nil
	var names []string
	for i, p := range profiles {
		l := &activeLog{Name: fmt.Sprintf("%s.log-%03d", tenant, len(t.logs)+1), Profile: p, wanted: p,
			owner: clients[len(t.logs)%len(clients)]}
		if i == 1 {
			l.Name += trimmedSuffix
		}
		t.logs, t.active, names = append(t.logs, l), append(t.active, l), append(names, l.Name)
	}
	err := t.cluster.each(names, func(name string) error {
		l := t.active[slices.Index(names, name)]
		owner := t.cluster.clients[l.owner]
		create := command{Do: "create", Log: name, Survive: l.Profile}
		create.Nodes = nodesFor(l.Profile, t.members, len(t.logs))
		if err := owner.call(ctx, createLimit, create); err != nil {
			return err
		}
		return owner.call(ctx, createLimit, command{Do: "write", Log: name})
	})
	if err != nil {
		return err
	}
	if err := t.cluster.each(clients, func(client string) error { return t.readAll(ctx, client) }); err != nil {
		return err
	}
	return t.end(ctx, old)
}

func (t *trial) readAll(ctx context.Context, client string) error {
	for _, l := range t.active {
		if err := t.cluster.clients[client].call(ctx, createLimit, command{Do: "read", Log: l.Name}); err != nil {
			return err
		}
	}
	return nil
}

func (t *trial) end(ctx context.Context, logs []*activeLog) error {
	for _, l := range logs {
		l.Stopped = history.Now()
	}
	return t.cluster.each(clients, func(client string) error {
		for _, l := range logs {
			if err := t.cluster.clients[client].call(ctx, endLimit, command{Do: "end", Log: l.Name}); err != nil {
				return err
			}
		}
		return nil
	})
}

// finish ends the workload and reads all logs.
func (t *trial) finish(ctx context.Context) error {
	if err := t.end(ctx, t.active); err != nil {
		return err
	}
	if !slices.ContainsFunc(clients, func(client string) bool {
		return t.cluster.clients[client].call(ctx, createLimit, command{Do: "shared"}) == nil
	}) {
		return errNothingShared
	}
	slots := make(chan struct{}, 4)
	names := make([]string, len(t.logs))
	for i, l := range t.logs {
		names[i] = l.Name
	}
	err := t.cluster.each(names, func(log string) error {
		slots <- struct{}{}
		defer func() { <-slots }()
		if err := t.cluster.clients[clients[0]].call(ctx, settleLimit, command{Do: "settle", Log: log}); err != nil {
			return err
		}
		for _, client := range clients {
			if err := t.cluster.clients[client].call(ctx, verifyLimit, command{Do: "verify", Log: log}); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.cluster.each(clients, func(client string) error {
		return t.cluster.clients[client].call(ctx, 10*time.Second, command{Do: "check"})
	})
}
