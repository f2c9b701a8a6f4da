package node

import (
	"context"

	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/node/contested"
	"github.com/btrlog/btrlog/internal/protocol"
)

// task is work that runs on its own goroutine, outside the shards' threads. It returns when its
// context ends, or sooner if it has nothing to do.
type task func(context.Context)

// tasks lists the background tasks of a node. They do not depend on each other's order.
func (n *Node) tasks() []task {
	tasks := []task{
		n.watch,               // sends heartbeats to the other nodes
		n.prober,              // probes the object store
		n.watchIdentity,       // checks that the store and the node's name are still its own
		n.keepRenewing,        // renews the node's record
		n.rollback.watch,      // looks for signs that the data directory is an older copy
		n.tails.run,           // asks other nodes to archive the tails that this one lacks
		n.collectLoop,         // collects garbage
		n.reviewLoop,          // checks that the node still belongs to its logs
		n.checkContested,      // checks the files with records that a later epoch may have replaced
		n.reporter.KeepEvents, // saves the journal of events
		func(ctx context.Context) { n.bucket.run(ctx, n) },
		func(ctx context.Context) { n.limit.run(ctx, n.catalog) },
		func(ctx context.Context) { storecount.WatchCredentials(ctx, n.cfg.Store, n.cfg.Logger.Warn) },
	}
	for _, t := range n.threads {
		tasks = append(tasks, func(ctx context.Context) { n.reclaimer(ctx, t) })
	}
	tasks = append(tasks, n.crews.tasks()...)
	for range repairWorkers {
		tasks = append(tasks, n.repairLoop)
	}
	if n.repairer.forgetful {
		tasks = append(tasks, n.recall)
	}
	if n.security.files != nil {
		tasks = append(tasks, n.watchPolicy, n.keepSecure, n.security.keys.Run)
	}
	return tasks
}

// startTasks starts all background work. The threads must already run. Close ends ctx once they
// have stopped, and waits for Node.background.
func (n *Node) startTasks(ctx context.Context) {
	n.disks.start() // has its own context, because Close needs it until its very end
	for _, run := range n.tasks() {
		n.background.Go(func() { run(ctx) })
	}

	// This waits for a first look at the logs, so the tasks above begin before it.
	n.adoption.start(ctx, n.catalog, n.guard.keeper.Former, n.background.Go)
	n.startHealing(ctx)
	n.balancing.start(&n.cfg, len(n.threads)) // has its own context, because it must end before the threads
	n.reporter.Start(ctx, &n.background, n.cluster, n.catalog, n.index, n.watcher.client)
}

// checkContested runs package contested.
func (n *Node) checkContested(ctx context.Context) {
	n.contests.files.Run(ctx, contested.Cluster{
		Self:     n.dir.Inc,
		Catalog:  n.catalog,
		Archive:  n.archive,
		ReadPeer: n.readPeer,
		Concede: func(r *protocol.Recorded) {
			log := r.Installed.Log
			n.threads[n.owner(log)].notify(recordsReplaced{log, r})
		},
	})
}
