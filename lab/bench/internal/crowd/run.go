package crowd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	// notice is the time that the clients get to receive their orders, before they all start.
	notice = 500 * time.Millisecond
	// warmUp is the time from that start to the first figure. Failures count from the start.
	warmUp = 3 * time.Second
)

// plan is one run.
type plan struct {
	clients, logs int // each client has so many logs
	bytes         int
	length        time.Duration
	lone          bool // one more client times small commits
	archived      bool // the time runs from the first append until all are archived
}

// outcome is what a run has measured.
type outcome struct {
	rate       float64 // of all clients, in MB/s
	slowest    float64 // the lowest rate of a client, over the mean
	queued     int64   // bytes that the clients had appended and not yet committed, at the end
	nodePeak   int64   // the highest resident memory of a node
	failed     int64
	firstError string
	lone       timings
	committed  int64
	took       time.Duration
	archiving  archiving
}

func (o outcome) String() string {
	text := fmt.Sprintf("%.0f MB/s, the slowest has %.2f, %d MiB queued, %d MiB in a node",
		o.rate, o.slowest, o.queued>>20, o.nodePeak>>20)
	if len(o.lone.Control) > 0 {
		crowded := stats.At(o.lone.Crowded, 0.5).Round(10 * time.Microsecond)
		control := stats.At(o.lone.Control, 0.5).Round(10 * time.Microsecond)
		text += fmt.Sprintf(", lone commit %v, control %v", crowded, control)
	}
	if o.archiving.uploaded > 0 {
		text += fmt.Sprintf(", archived after %.0f s, each byte read back %.2f times and uploaded %.2f times",
			o.took.Seconds(), o.archiving.readBack, o.archiving.uploaded)
	}
	if o.failed > 0 {
		text += fmt.Sprintf(", %d failed calls: %s", o.failed, o.firstError)
	}
	return text
}

func (p plan) run(ctx context.Context, cfg cluster.Config) (o outcome, err error) {
	if p.archived {
		// If a log's last segment happened to be short, the run would idle for up to 40 seconds.
		cfg.Flags = slices.Concat(cfg.Flags, []string{"--pack-every", "1s"})
	}
	nodes, err := cluster.Start(cfg)
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, nodes.Stop()) }()
	address := nodes.Nodes[0].Address
	var roles []role
	for i := range p.clients {
		roles = append(roles, role{Node: address, Name: fmt.Sprint("bulk", i), Logs: p.logs, Bytes: p.bytes})
	}
	if p.lone {
		var control *cluster.Cluster
		if control, err = cluster.Start(cfg); err != nil {
			return o, err
		}
		defer func() { err = errors.Join(err, control.Stop()) }()
		roles = append(roles, role{Node: address, Name: "lone", Logs: 1, Bytes: 128, Control: control.Nodes[0].Address})
	}
	reports, took, err := p.perform(ctx, roles)
	if err != nil {
		return o, err
	}
	o = p.sumUp(reports, took)
	for _, pid := range nodes.Pids() {
		_, peak, err := load.Memory(pid)
		if err != nil {
			return o, err
		}
		o.nodePeak = max(o.nodePeak, peak)
	}
	if p.archived {
		o.archiving, err = archivingOf(ctx, nodes, o.committed)
	}
	return o, err
}

// perform starts a process for each role. Once all have opened their logs, they append together.
// It also returns the length of the period that counts.
func (p plan) perform(ctx context.Context, roles []role) ([]report, time.Duration, error) {
	clients := make([]*load.Process, len(roles))
	for i := range roles {
		client, err := load.Start(load.Self(ctx, childRole))
		if err != nil {
			return nil, 0, err
		}
		defer client.Kill() // to close the logs in order would only take time
		clients[i] = client
		if err := client.Ask(order{Open: &roles[i]}, new(report)); err != nil {
			return nil, 0, err
		}
	}
	when := schedule{Start: time.Now().Add(notice), Archived: p.archived}
	when.From = when.Start
	if !p.archived {
		when.From = when.Start.Add(warmUp)
	}
	when.Until = when.From.Add(p.length)
	reports := make([]report, len(clients))
	errs := make([]error, len(clients))
	var all sync.WaitGroup
	for i, client := range clients {
		all.Go(func() { errs[i] = client.Ask(order{Run: when}, &reports[i]) })
	}
	all.Wait()
	if p.archived {
		return reports, time.Since(when.Start), errors.Join(errs...)
	}
	return reports, p.length, errors.Join(errs...)
}

// sumUp takes the reports of the bulk clients, and then that of the lone one if there is one.
func (p plan) sumUp(reports []report, took time.Duration) (o outcome) {
	o.took = took
	for _, r := range reports {
		o.failed += r.Failed
		o.firstError = cmp.Or(o.firstError, r.FirstError)
	}
	if p.lone {
		o.lone = reports[p.clients].Lone
	}
	least := int64(math.MaxInt64)
	for _, r := range reports[:p.clients] {
		o.committed += r.Committed
		least = min(least, r.Committed)
		o.queued += r.Queued
	}
	o.rate = float64(o.committed) / 1e6 / took.Seconds()
	o.slowest = float64(least) * float64(p.clients) / float64(max(o.committed, 1))
	return o
}
