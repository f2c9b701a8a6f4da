package node

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/objstore"
)

// startContext limits a part of the start. The limit restarts with each answer of a slow store,
// because a start takes a dozen requests in turn, and a node that was let stop must be able to
// return.
func (n *Node) startContext(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return timelimit.Patient(ctx, limit, func(request, work time.Duration) {
		n.cfg.Logger.Warn("the object store is slow, but it answers, so the start goes on",
			"last_request", request.Round(time.Millisecond), "so_far", work.Round(time.Second))
	})
}

// probeAndJoin lets no write reach a store that has not passed the self-test. A node that finds its
// records as it has left them need only read, so it does that meanwhile.
func (n *Node) probeAndJoin(ctx context.Context) error {
	probed := make(chan error, 1)
	go func() { probed <- n.probe(ctx) }()
	keeper := &n.guard.keeper
	isAtHome := keeper.IsAtHome(ctx)
	if err := <-probed; err != nil {
		return err
	}
	if err := n.hazards.checkStore(); err != nil {
		return err
	}

	if !isAtHome {
		if err := keeper.Join(ctx); err != nil {
			return fmt.Errorf("node: object store %s: %w", n.cfg.Store, err)
		}
		if err := keeper.Check(ctx); err != nil {
			return fmt.Errorf("node: %w", err)
		}
	}
	n.cluster = n.dir.Cluster
	id := n.cluster.String()
	n.guard.cluster.Store(&id)
	return nil
}

// probe verifies that the store enforces conditional writes. Without them, the loser of a race
// could overwrite the cluster's metadata. It tests the store's other properties too.
func (n *Node) probe(ctx context.Context) error {
	pause := 100 * time.Millisecond
	for {
		lacks, err := objstore.SelfTest(ctx, n.requests.probe.Wrap(n.cfg.Store), n.cfg.Root)
		if err == nil {
			err = n.tolerate(lacks)
		}
		if r := &n.requests; err == nil {
			r.startPuts.Store(r.probe.Sent("put"))
			r.startGets.Store(r.probe.Sent("get") + r.probe.Sent("head"))
			r.startLists.Store(r.probe.Sent("list"))
			return nil
		}
		// Reject a misbehaving store immediately, but retry an unreachable one.
		if !objstore.Retryable(err) && !errors.Is(err, objstore.ErrUnknown) && ctx.Err() == nil {
			return fmt.Errorf("node: %w", err)
		}
		if retry.Sleep(ctx, pause) != nil {
			return fmt.Errorf("node: object store %s did not answer within %v: %w",
				n.cfg.Store, n.cfg.StartTimeout, err)
		}
		pause = min(2*pause, 2*time.Second)
	}
}

// tolerate decides whether the node starts on a store that lacks some properties. A node that has
// served before always does, because it may hold records that exist nowhere else.
func (n *Node) tolerate(lacks []*objstore.Lack) error {
	for _, l := range lacks {
		if l.Needed && n.dir.Cluster == 0 {
			return fmt.Errorf("objstore %s: start-up self-test: %w", n.cfg.Store, l)
		}
	}
	for _, l := range lacks {
		n.cfg.Logger.Warn("the object store failed a part of the start-up self-test; check it with 'btrlog doctor'",
			"store", n.cfg.Store.String(), "error", l)
	}
	return nil
}

// register writes the node's record, by which clients and other nodes find it. It has its own
// deadline, because recovering the shards may take longer than Config.StartTimeout. The deadline
// includes extra time to wait for another process.
func (n *Node) register(ctx context.Context) error {
	ctx, cancel := n.startContext(ctx, n.cfg.StartTimeout+aliveTimeout+n.guard.keeper.Settle)
	defer cancel()
	err := n.guard.keeper.Register(ctx, meta.NodeRecord{ID: n.cfg.ID, Incarnation: n.dir.Inc, UDP: n.advertise,
		HTTP: n.advertise, Zone: n.cfg.Zone, NodeNotes: meta.NodeNotes{Host: n.cfg.Host},
		Shards: len(n.threads)}, n.alive)
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	if old := n.guard.keeper.Former; old != nil && old.Zone != n.cfg.Zone {
		n.log.Warn("the node has started in another zone; logs whose profile this breaks will move off it. "+
			"If that is a mistake, restart it with its former --zone", "zone", n.cfg.Zone, "former_zone", old.Zone)
	}
	n.registered.Store(true)
	return nil
}

// aliveTimeout bounds the check for another process running under this node's name.
const aliveTimeout = 2 * time.Second

// checkStart tries what a start needs: a disk that takes node.json, an object store that is the
// cluster's and takes writes, and credentials, as they are on disk now, that the cluster accepts.
func (n *Node) checkStart(ctx context.Context) (c report.StartCheck) {
	if err := n.dir.CheckSpace(); err != nil {
		c.Disks = fmt.Sprintf("a start must write to its data directory: %v", err)
	}
	var policy meta.PolicyRecord
	err := n.writeScratch(ctx)
	if err == nil {
		policy, err = n.catalog.LoadPolicy(ctx)
	}
	if err == nil {
		err = n.freshProblem()
	}
	if err == nil {
		err = storecount.WaitingCredentials(n.cfg.Store) // a start would have only the file
	}
	if err == nil {
		err = tryFreshStore(ctx, n.cfg.Store, n.cfg.Root)
	}
	if err != nil {
		c.Store = fmt.Sprintf("a start must write to the object store %s: %v", n.cfg.Store, err)
	}
	if n.security.files == nil {
		return c
	}
	var id *auth.Identity
	files, err := auth.OpenNodeFiles(n.security.files.Dir(), string(n.cfg.ID))
	if err == nil {
		err = n.security.checkOwnCertificate(files.Current())
	}
	if err == nil {
		id, err = auth.IdentityOf(files.Current().Certificate.Leaf)
	}
	if err == nil {
		err = policy.Admits(id, time.Now())
	}
	if err != nil {
		c.Credentials = fmt.Sprintf("a start needs valid credentials: %v", err)
	}
	return c
}

// writeScratch creates and deletes an object. It is the least that the self-test of a start does.
func (n *Node) writeScratch(ctx context.Context) error {
	store := n.requests.probe.Wrap(n.cfg.Store)
	return repeatBriefly(ctx, func() error {
		key := path.Join(n.cfg.Root, fmt.Sprintf("probe-%016x", random64()))
		_, err := objstore.Write(ctx, store, key, []byte("start"), nil, objstore.IfAbsent())
		if err == nil || errors.Is(err, objstore.ErrUnknown) {
			cleanup, done := context.WithTimeout(context.WithoutCancel(ctx), aliveTimeout)
			_ = store.Delete(cleanup, key) // a node also starts on a store that does not delete
			done()
		}
		return err
	})
}

// repeatBriefly repeats a write a few times, while it fails in a way that may pass.
func repeatBriefly(ctx context.Context, write func() error) error {
	const tries = 3
	for try := 1; ; try++ {
		err := write()
		mayPass := errors.Is(err, objstore.ErrUnknown) || objstore.Retryable(err)
		if !mayPass || try == tries || retry.Sleep(ctx, 100*time.Millisecond) != nil {
			return err
		}
	}
}
