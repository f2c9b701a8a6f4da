package scale_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/ops/cost"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore/memory"
)

var (
	simulatedLogs  = flag.Int("logs", 6000, "logs of the simulated cluster")
	simulatedNodes = flag.Int("nodes", 16, "nodes of the simulated cluster")
)

const (
	storeDelay = 20 * time.Millisecond
	roundEvery = 10 * time.Minute
	// placedLogs is the number of logs that go through placement. The others copy their ensembles.
	placedLogs = 5000
	// ownObjects is the part of the logs whose record has an object of its own, and is in no pack.
	ownObjects = 10
)

// simulation runs each node's real collector and healer on the clock of package synctest, with a
// store in memory. It has no shards and no network: a node answers unless it is dead, and a move
// only changes the metadata.
type simulation struct {
	t       *testing.T
	store   *proxy
	catalog *meta.Catalog
	logs    [][]collect.Known // of each node

	mu      sync.Mutex
	records []meta.NodeRecord
	dead    protocol.NodeID
	diedAt  time.Time
	healers []*heal.Healer
	moves   atomic.Int64
}

// TestSimulatedCluster counts the requests of an idle hour, and then heals a node. "make bench
// WHAT=million" runs it with a million logs on a hundred nodes.
func TestSimulatedCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		objects := memory.New(memory.Options{Now: time.Now})
		s := &simulation{t: t, store: &proxy{Store: objects}}
		s.catalog = newCatalog(t, s.store, 16)
		s.register(*simulatedNodes)
		s.fill(*simulatedLogs)
		s.store.delay = storeDelay

		var running sync.WaitGroup
		defer running.Wait()
		healing, stopHealing := context.WithCancel(t.Context())
		defer stopHealing()
		collecting, stopCollecting := context.WithCancel(t.Context())
		defer stopCollecting()
		for i := range s.records {
			s.startHealer(healing, &running, i)
		}
		scan := s.await(func(h heal.Status) bool { return !h.Scanning })
		t.Logf("the first scan, without a stored index, took %v", scan)
		for i := range s.records {
			running.Go(func() { s.collect(collecting, i) })
		}
		// After its start, a node reads each of its logs once, as its listing comes to them. With a
		// million logs that takes a week, so those reads are then counted as if they never ended.
		warmUp := 1
		if pages := *simulatedLogs / meta.PageNames; pages < 20 {
			warmUp = pages + 4
		}
		s.pass(time.Duration(warmUp) * roundEvery)
		s.store.take()
		s.pass(time.Hour)
		s.judge(s.store.take())
		stopCollecting()
		s.healOneNode()
	})
}

func (s *simulation) pass(d time.Duration) { cluster.Must(s.t, elapse(s.t.Context(), d)) }

func (s *simulation) register(nodes int) {
	_, err := s.catalog.Cluster(s.t.Context())
	cluster.Must(s.t, err)
	for i := range nodes {
		n, err := s.catalog.RegisterNode(s.t.Context(), meta.Registration{Node: meta.NodeRecord{
			ID: protocol.NodeID(fmt.Sprintf("n%03d", i)), Incarnation: protocol.Incarnation(37*i + 1),
			UDP: fmt.Sprint("127.0.0.1:", i+1), HTTP: fmt.Sprint("127.0.0.1:", i+1), Zone: fmt.Sprint("z", i%3),
			Shards: 1, Start: "start",
		}})
		cluster.Must(s.t, err)
		s.records = append(s.records, n.Record)
	}
	s.logs = make([][]collect.Known, nodes)
}

// model is a log that was placed and opened, and that others are copies of.
type model struct {
	*stencil
	peers []protocol.Incarnation
	nodes []int
}

func (s *simulation) place(i int, nodes []placement.Node) model {
	ctx, name := s.t.Context(), fmt.Sprintf("customer-%07d", i)
	log, err := s.catalog.Create(ctx, name, meta.DefaultOptions())
	cluster.Must(s.t, err)
	layout, err := placement.Choose(log.Record.ID, log.Record.Goal(), nodes)
	cluster.Must(s.t, err)
	cluster.Must(s.t, s.open(ctx, name, layout.Ensemble, meta.Raise{Nonce: s.catalog.Nonce()}))
	m := model{stencil: stencilOf(s.t, s.store, name, log.Record.ID)}
	for _, member := range layout.Ensemble {
		m.peers = append(m.peers, member.Incarnation)
		m.nodes = append(m.nodes, slices.IndexFunc(nodes, func(n placement.Node) bool { return n.Member == member }))
	}
	return m
}

func (s *simulation) open(ctx context.Context, name string, members protocol.Ensemble, r meta.Raise) error {
	log, err := s.catalog.RaiseEpoch(ctx, name, r)
	if err != nil {
		return err
	}
	ensemble, _, err := s.catalog.PutEnsemble(ctx, members)
	if err != nil {
		return err
	}
	start := protocol.LSN(min(log.Record.Epoch, 2))
	_, err = s.catalog.Install(ctx, name,
		meta.Install{Owner: log.Record.Owner(), Ensemble: ensemble, Start: start, Known: &log})
	return err
}

// fill makes logs that have one archived record each.
func (s *simulation) fill(logs int) {
	var nodes []placement.Node
	for i := range s.records {
		nodes = append(nodes, s.records[i].Placement())
	}
	a, err := archive.New(s.store, archive.Options{})
	cluster.Must(s.t, err)
	record := func(yield func(archive.Record, error) bool) {
		yield(archive.Record{LSN: 1, Label: 1, Data: []byte("the only record")}, nil)
	}
	defaults := meta.LogRecord{Options: meta.DefaultOptions()}
	var models []model
	var packed []archive.PackPlan
	for i := range logs {
		if i < min(placedLogs, logs/10) {
			models = append(models, s.place(i, nodes))
		}
		m := models[i%len(models)]
		l := collect.Known{ID: m.id, Name: m.name, Peers: m.peers, Promised: 1, Activated: 1, Archived: 1,
			FlushAgeMS: defaults.Settings().FlushAgeMS}
		if i >= len(models) {
			l.ID = protocol.LogID(rand.Uint64())
			l.Name = fmt.Sprintf("customer-%07d", i)
			m.copyTo(s.t, s.store.Store, l.Name, l.ID)
		}
		for _, node := range m.nodes {
			s.logs[node] = append(s.logs[node], l)
		}
		plan := protocol.Segment{Log: l.ID, Label: 1, SegStart: 1, First: 1, Last: 1, CLSN: 1}
		if i%ownObjects != 0 {
			packed = append(packed, archive.PackPlan{Plan: plan, Source: record})
			continue
		}
		_, err := a.Flush(s.t.Context(), plan, record)
		cluster.Must(s.t, err)
	}
	for _, r := range a.FlushPack(s.t.Context(), packed) {
		cluster.Must(s.t, r.Err)
	}
}

// collect runs the rounds of one node, as package node does.
func (s *simulation) collect(ctx context.Context, node int) {
	began := time.Now()
	elapsed := func() time.Duration { return time.Since(began) }
	a, err := archive.New(s.store, archive.Options{Elapsed: elapsed, Settled: 5 * time.Minute, KeepAhead: 16})
	if err != nil {
		s.t.Error(err)
		return
	}
	unexpected := func(l collect.Known) { s.t.Errorf("the shard is told to drop log %s", l.Name) }
	c := collect.New(collect.Config{
		Incarnation: s.records[node].Incarnation, Catalog: s.catalog, Archive: a, Elapsed: elapsed,
		Settled: 5 * time.Minute, Notes: meta.NewNotes(s.store, "", s.records[node].ID), Parallel: 16,
		Bound: context.WithCancel, Forget: unexpected, Deleted: unexpected,
		Leave:    func(l collect.Known, _ *protocol.Activate) { unexpected(l) },
		FlushAge: func(l collect.Known, _ uint32) { unexpected(l) },
		Failed:   func(id protocol.LogID, err error) { s.t.Errorf("log %v: %v", id, err) },
	})
	next := began.Add(roundEvery * time.Duration(node) / time.Duration(len(s.records)+1))
	for round := uint64(1_000_000); elapse(ctx, time.Until(next)) == nil; round++ {
		next = next.Add(roundEvery)
		if c.Round(ctx, round, s.logs[node]) == nil {
			_, err := c.MergePacks(ctx)
			_ = c.Note(ctx, 0, err) // it calls Failed
		}
	}
}

func (s *simulation) judge(hour map[string]float64) {
	prices, _ := cost.Default()
	counted := sum(hour)
	dollars := counted.Price(prices.Objects) * prices.Hours
	s.t.Logf("an idle hour of %d logs on %d nodes: %v", *simulatedLogs, *simulatedNodes, hour)
	s.t.Logf("a month: %.3g PUT, %.3g GET and %.3g LIST, for $%.2f", counted.Puts*prices.Hours,
		counted.Gets*prices.Hours, counted.Lists*prices.Hours, dollars)
	w := cost.Workload{Logs: float64(*simulatedLogs), Nodes: *simulatedNodes, N: 3}
	estimated := w.LogRequests().Price(prices.Objects) * float64(time.Hour/roundEvery) * prices.Hours
	ofLogs := sum(hour, "logs", "ids", "arch", "index", "ensembles").Price(prices.Objects) * prices.Hours
	// Whether a walk through the archive falls into this hour is a matter of chance in a small
	// cluster.
	near(s.t, "cents a month for the logs", 100*ofLogs, 100*estimated, 0.75)
	if limit := float64(*simulatedNodes); dollars > limit {
		s.t.Errorf("an idle month costs $%.2f, more than a dollar for each node", dollars)
	}
}

func (s *simulation) healOneNode() {
	leader := s.status().Leader
	node := slices.IndexFunc(s.records, func(r meta.NodeRecord) bool { return r.ID != leader })
	s.mu.Lock()
	s.dead = s.records[node].ID
	s.diedAt = time.Now()
	s.mu.Unlock()
	s.store.take()
	s.pass(heal.DefaultReplaceAfter)
	first := s.await(func(h heal.Status) bool { return h.Moves > 0 })
	rest := s.await(func(h heal.Status) bool { return len(h.Emptying) == 1 && h.Emptying[0].Done })
	s.t.Logf("after its replacement time, the first of a node's %d logs moved in %v, and all in %v: %v",
		len(s.logs[node]), first, first+rest, s.store.take())
	if moved := int(s.moves.Load()); moved != len(s.logs[node]) || first > 3*time.Second {
		s.t.Errorf("%d of %d logs have moved, the first after %v", moved, len(s.logs[node]), first)
	}
}

// status returns that of the leader.
func (s *simulation) status() heal.Status {
	for _, h := range s.healers {
		if _, leads := h.Leader(); leads {
			return h.Status()
		}
	}
	return heal.Status{Scanning: true}
}

// await returns how long the leader's status took to meet a condition, to within a twentieth.
func (s *simulation) await(met func(heal.Status) bool) time.Duration {
	began := time.Now()
	for !met(s.status()) {
		if time.Since(began) > 2*time.Hour {
			s.t.Fatalf("the healer is still at %+v", s.status())
		}
		s.pass(max(time.Since(began)/20, 100*time.Millisecond))
	}
	return time.Since(began).Round(100 * time.Millisecond)
}

func (s *simulation) startHealer(ctx context.Context, running *sync.WaitGroup, node int) {
	cfg := heal.Config{Connect: func(context.Context) (heal.Client, error) { return s, nil }}
	cluster.Must(s.t, cfg.Fill())
	r := s.records[node]
	h := heal.New(ctx, cfg, s, s.catalog, index.New(s.catalog.WithAhead(64), ""), r.ID, r.HTTP,
		sparselog.New(slog.New(slog.DiscardHandler)))
	s.healers = append(s.healers, h)
	running.Go(h.Run)
	running.Go(func() { // a leader reads the nodes' records every minute
		for elapse(ctx, time.Minute) == nil {
			if _, leads := h.Leader(); leads {
				_ = s.Refresh(ctx) // it fails only when the test ends
			}
		}
	})
}

// The simulation is the heal.Host of every node, and their heal.Client.

func (s *simulation) Peers() []heal.Peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	peers := make([]heal.Peer, len(s.records))
	for i := range s.records {
		p := &peers[i]
		p.NodeRecord = s.records[i]
		if p.Answers = p.ID != s.dead; !p.Answers {
			p.Silence = time.Since(s.diedAt)
			p.Unrenewed = p.Silence
		}
	}
	return peers
}

func (s *simulation) Refresh(ctx context.Context) error {
	for n, err := range s.catalog.Nodes(ctx) {
		if err != nil {
			return err
		}
		s.mu.Lock()
		i := slices.IndexFunc(s.records, func(r meta.NodeRecord) bool { return r.ID == n.Record.ID })
		if n.Record.Revision > s.records[i].Revision {
			s.records[i].NodeNotes = n.Record.NodeNotes
			s.records[i].Revision = n.Record.Revision
		}
		s.mu.Unlock()
	}
	return nil
}

func (s *simulation) Silence(protocol.Incarnation) (time.Duration, bool) { return 0, true }
func (s *simulation) Record(events.Event)                                {}
func (s *simulation) ReviewLogs(...protocol.LogID)                       {}
func (s *simulation) LogChanged(heal.Change)                             {}
func (s *simulation) Close() error                                       { return nil }

// Call answers only the question whether another node has heard the dead one.
func (s *simulation) Call(_ context.Context, _, _ string, _, out any) error {
	if ago, asked := out.(*[]time.Duration); asked {
		*ago = []time.Duration{-1}
	}
	return nil
}

// Usage reports the logs that the node had at the start. Their records are all archived.
func (s *simulation) Usage(
	_ context.Context, address string, with []protocol.Incarnation,
) (map[protocol.LogID]heal.Usage, error) {
	node := slices.IndexFunc(s.Peers(), func(p heal.Peer) bool { return p.HTTP == address })
	logs := map[protocol.LogID]heal.Usage{}
	for _, l := range s.logs[node] {
		if slices.ContainsFunc(l.Peers, func(p protocol.Incarnation) bool { return slices.Contains(with, p) }) {
			logs[l.ID] = heal.Usage{Name: l.Name, Activated: l.Activated, Members: l.Peers, Qw: 2}
		}
	}
	return logs, nil
}

func (s *simulation) RetireNode(context.Context, string) error { return errors.ErrUnsupported }

// Move makes the requests of a maintenance open, one after the other.
func (s *simulation) Move(ctx context.Context, log string, nodes []string, _ int, _ time.Duration) error {
	var members protocol.Ensemble
	for _, name := range nodes {
		n, err := s.catalog.LoadNode(ctx, protocol.NodeID(name))
		if err != nil {
			return err
		}
		members = append(members, n.Record.Placement().Member)
	}
	s.moves.Add(1)
	nonce := meta.ForMaintenance.Nonce(s.catalog.Nonce())
	return s.open(ctx, log, members, meta.Raise{Nonce: nonce, Maintenance: true})
}
