package node

import (
	"context"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/node/contested"
	"github.com/btrlog/btrlog/internal/protocol"
)

// connectParts gives each part of the node the few things that it may see. It needs the threads,
// and starts nothing. The catalog and the archive do not exist yet, so a part gets those later.
func (n *Node) connectParts() {
	n.journal.node = n.cfg.ID
	n.contests.files = contested.NewFileSet(n.cfg.Logger)

	n.balancing.Host = shardHost{n}
	n.balancing.Owners = &n.owners
	n.balancing.Logger = n.cfg.Logger
	n.balancing.active = n.active

	n.disks = diskWatch{cfg: &n.cfg, dir: n.dir, logsOf: n.balancing.logsOf, reviewLogs: n.ReviewLogs}
	for _, t := range n.threads {
		n.disks.shards = append(n.disks.shards, &t.vitals)
	}

	n.urgency.now = n.now
	n.tails = tailAsker{watcher: &n.watcher, reporter: &n.reporter, lacking: make(chan protocol.LogID, maxLacking)}
	n.crews = crewPool{
		host:         n,
		cfg:          &n.cfg,
		log:          n.log,
		flusher:      &n.flusher,
		storeLatency: n.guard.latency,
		spawn:        n.background.Go,
		byDisk:       newCrews(n.dir.Disks()),
	}

	n.stores = storeOpener{host: n, cfg: &n.cfg, dir: n.dir, crews: n.crews.byDisk, shards: len(n.threads)}
	n.changes = diskChanges{
		cfg:    &n.cfg,
		log:    n.log,
		stores: &n.stores,
		renew:  n.renew,
		startRecall: func(ctx context.Context) {
			n.background.Go(func() { n.recall(ctx) })
		},
	}

	n.hazards = hazardCheck{cfg: &n.cfg, dir: n.dir}
	n.adoption = adoption{cfg: &n.cfg, dir: n.dir, storeContext: n.storeContext}

	n.limit = limitMarker{
		cfg:          &n.cfg,
		log:          n.log,
		watcher:      &n.watcher,
		storeProblem: n.guard.problem,
		storeContext: n.storeContext,
	}
	for _, t := range n.threads[:n.active] {
		n.limit.shards = append(n.limit.shards, &t.metrics)
	}

	n.neighbours = neighbourhood{
		host:      n,
		cfg:       &n.cfg,
		watcher:   &n.watcher,
		noteHeard: n.healing.noteHeard,
		noteWell:  n.reporter.NoteWell,
	}
	n.packs = packExchange{
		cfg:     &n.cfg,
		watcher: &n.watcher,
		sharing: n.reporter.Neighbours,
		written: func() []archive.PackRef { return n.archive.WrittenPacks() },
		call:    n.Call,
	}
}
