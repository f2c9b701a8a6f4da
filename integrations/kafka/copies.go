package kafka

// This file finds out how safe a topic's logs are, so that clients are shown no more than that. A
// log may have fewer copies than its topic asks for: an operator has resized it, a mirror has
// copied it into a smaller cluster, or a gateway has created it without regard to the topic.

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
)

const (
	// nodesMaxAge is the age at which the states of the nodes are read again. So are the logs of a
	// topic that lacks a copy, and whatever could not be read.
	nodesMaxAge = 10 * time.Second
	// lookupPatience is how long after its start the first read of a value holds up requests.
	lookupPatience = 3 * time.Second
	// probePatience is how long a node may take to show that it works.
	probePatience = 2 * time.Second
)

// lookup is a value that is read in the background. Requests get the last one, so that an outage of
// the object store does not hold them up.
type lookup[T any] struct {
	read func() (T, error)

	mu      sync.Mutex // guards the rest, and is not held during a read
	value   T
	known   bool
	began   time.Time     // of the last read
	reading chan struct{} // nil unless a read is under way, and closed at its end
}

// refresh begins a read if the last one is too old.
func (l *lookup[T]) refresh(maxAge time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.known {
		maxAge = min(maxAge, nodesMaxAge)
	}
	if l.reading != nil || time.Since(l.began) < maxAge {
		return
	}
	l.began = time.Now()
	l.reading = make(chan struct{})
	go func() {
		value, err := l.read()
		l.mu.Lock()
		defer l.mu.Unlock()
		if err == nil {
			l.value, l.known = value, true
		}
		close(l.reading)
		l.reading = nil
	}()
}

// get returns the last value, or zero if there is none in time.
func (l *lookup[T]) get(ctx context.Context, maxAge time.Duration) T {
	l.refresh(maxAge)
	l.mu.Lock()
	defer l.mu.Unlock()
	if reading := l.reading; reading != nil && !l.known {
		ctx, cancel := context.WithDeadline(ctx, l.began.Add(lookupPatience))
		defer cancel()
		l.mu.Unlock()
		select {
		case <-reading:
		case <-ctx.Done():
		}
		l.mu.Lock()
	}
	return l.value
}

// logCopies is what a partition's log has. It gets its nodes when it is first opened.
type logCopies struct {
	catalog.Shape
	nodes []btrlog.NodeInfo
}

// copies has the logs of the topics that ask for more than any log has.
type copies struct {
	working lookup[map[string]uint64] // the incarnation of each node that answers
	reads   chan struct{}             // limits how many topics are being read at once

	mu     sync.Mutex                              // guards topics
	topics map[*catalog.Topic]*lookup[[]logCopies] // a topic that changes is another key
}

func (g *gateway) prepareCopies() {
	g.copies.reads = make(chan struct{}, 8)
	g.copies.topics = map[*catalog.Topic]*lookup[[]logCopies]{}
	g.copies.working.read = g.nodeProbe()
}

// nodeProbe returns a function that asks each node whether it works. It lists the nodes only now
// and then, or when one comes or goes, because the object store charges for that.
func (g *gateway) nodeProbe() func() (map[string]uint64, error) {
	var nodes []btrlog.NodeInfo
	var listed time.Time
	var last map[string]uint64
	return func() (map[string]uint64, error) {
		working := g.askNodes(nodes)
		if time.Since(listed) > g.cfg.MaintainEvery || !maps.Equal(working, last) {
			ctx, cancel := context.WithTimeout(g.ctx, nodesMaxAge)
			defer cancel()
			switch fresh, err := g.client.Nodes(ctx); {
			case err == nil:
				nodes, listed = fresh, time.Now()
				working = g.askNodes(nodes)
			case nodes == nil:
				g.warn("cannot tell which replicas are in sync", err)
				return nil, err
			}
		}
		last = working
		return working, nil
	}
}

// askNodes returns the incarnations of the nodes that answer.
func (g *gateway) askNodes(nodes []btrlog.NodeInfo) map[string]uint64 {
	var mu sync.Mutex
	working := map[string]uint64{}
	atOnce(64, len(nodes), func(i int) {
		n := nodes[i]
		if n.State == "retired" {
			return
		}
		ctx, cancel := context.WithTimeout(g.ctx, probePatience)
		defer cancel()
		if _, err := g.client.Activity(ctx, n.Name, ""); err == nil {
			mu.Lock()
			defer mu.Unlock()
			working[n.Name] = n.Incarnation
		}
	})
	return working
}

// watchNodes is a background task, so that the first request after a quiet time gets no old answer.
func (g *gateway) watchNodes(context.Context) error {
	for _, t := range g.catalog.View().ByID {
		if t.Replicas > 1 {
			g.copies.working.refresh(0)
			break
		}
	}
	return nil
}

// followCopies begins to read the logs of new and changed topics, and forgets the others.
func (g *gateway) followCopies(v *catalog.View) {
	for _, t := range v.ByID {
		if !catalog.AnyShape.Covers(t.Needs()) {
			g.logsOf(t)
		}
	}
	g.copies.mu.Lock()
	defer g.copies.mu.Unlock()
	for t := range g.copies.topics {
		if g.catalog.View().ByID[t.ID] != t {
			delete(g.copies.topics, t)
		}
	}
}

func (g *gateway) logsOf(t *catalog.Topic) *lookup[[]logCopies] {
	g.copies.mu.Lock()
	defer g.copies.mu.Unlock()
	l := g.copies.topics[t]
	if l == nil {
		l = &lookup[[]logCopies]{read: func() ([]logCopies, error) { return g.readCopies(t) }}
		l.refresh(0)
		g.copies.topics[t] = l
	}
	return l
}

func (g *gateway) readCopies(t *catalog.Topic) ([]logCopies, error) {
	g.copies.reads <- struct{}{}
	defer func() { <-g.copies.reads }()

	// A listing costs less than a call for each log, but may lack the newest ones.
	listed := map[string]btrlog.LogInfo{}
	for log, err := range g.client.Logs(g.ctx, t.Logs) {
		if err != nil {
			break // the calls below report it
		}
		listed[log.Name] = log
	}
	logs := make([]logCopies, t.Partitions)
	for i := range logs {
		log, found := listed[t.Log(i)]
		if !found {
			var err error
			if log, err = g.client.Info(g.ctx, t.Log(i)); err != nil {
				if !errors.Is(err, btrlog.ErrNotFound) { // the topic was deleted, or its leader says so
					g.warn("cannot tell how many replicas a topic has", err)
				}
				return nil, err
			}
		}
		logs[i] = logCopies{Shape: catalog.ShapeOf(log.Options), nodes: log.Nodes}
	}
	return logs, nil
}

// replicaCount is what clients are told about a partition's copies.
type replicaCount struct{ all, inSync int }

// countReplicas returns each partition's replication factor, but no more than its log is known to
// have.
func (g *gateway) countReplicas(ctx context.Context, t *catalog.Topic) []replicaCount {
	counts := slices.Repeat([]replicaCount{{all: 1, inSync: 1}}, int(t.Partitions))
	if t.Replicas <= 1 {
		return counts
	}
	logs := g.logsOf(t)
	working := g.copies.working.get(ctx, nodesMaxAge)
	for i, log := range logs.get(ctx, g.cfg.MaintainEvery) {
		up := min(log.Copies, len(working))
		if len(log.nodes) > 0 {
			up = 0
		}
		for _, n := range log.nodes {
			if working[n.Name] == n.Incarnation {
				up++
			}
		}
		if up < log.Copies {
			logs.refresh(nodesMaxAge) // the log may have moved to other nodes
		}
		all := min(int(t.Replicas), log.Copies)
		counts[i] = replicaCount{all: all, inSync: max(1, min(all, up))}
	}
	return counts
}

// trueQuorum returns a topic's min.insync.replicas, but no more than all its logs have. It returns
// false if that is unknown.
func (g *gateway) trueQuorum(ctx context.Context, t *catalog.Topic) (quorum int, known bool) {
	quorum = t.Settings.Quorum()
	if quorum <= 1 {
		return quorum, true
	}
	logs := g.logsOf(t).get(ctx, g.cfg.MaintainEvery)
	for _, log := range logs {
		quorum = min(quorum, log.Quorum)
	}
	return quorum, logs != nil
}
