// Package identity checks that a log node's data directory, process and object store belong
// together. It decides whether a directory may create a cluster and whether a process may serve. It
// also detects a replaced object store and a copied data directory. Both the node and the simulator
// use this package.
//
// # Invariants
//
//   - Only a new directory creates a cluster, and only in a store without cluster metadata (ID1).
//     Otherwise an emptied bucket would get a second cluster, which would reject the directories
//     that hold the data.
//   - A node does not trust a store whose cluster record is missing or different (ID2). Until the
//     right store is back, the node promises no epochs, archives no records and deletes nothing.
//     Otherwise it would drop records that it wrongly believes to be archived.
//   - Each incarnation has only one running process (ID3). A starting process first checks whether
//     the registered process is still running. Otherwise the original process could acknowledge
//     records while a second process, running on a copy of the directory, reports them as absent
//     (P4).
//   - A running node periodically records a new start nonce, first in its directory and then in its
//     metadata record (ID4). After that, every earlier copy of the directory can be detected. It
//     also does so when it stops, after its last acknowledgement.
//   - If two processes have run with the same incarnation anyway, both exit (ID5). Neither process
//     has all the acknowledged records. The conflict is recorded, and neither directory ever serves
//     again.
package identity

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Directory is the identity that a data directory stores.
type Directory struct {
	Path        string // for messages
	Node        protocol.NodeID
	Incarnation protocol.Incarnation
	Cluster     uint64 // 0 until the directory joins a cluster
	// Start and Previous are the nonces of the last two starts or renewals. The node's metadata
	// record contains one of them. Revision is the record's revision as of the last write by this
	// directory's process.
	Start, Previous string
	Revision        int64
}

// Sign is the result of contacting a node's registered address.
type Sign uint8

const (
	// Gone means that the connection was refused, or that another node replied.
	Gone Sign = iota
	// Alive means that a process with this incarnation replied.
	Alive
	// Silent means that no reply arrived, so the process may still be running.
	Silent
)

// Rules holds switches for the simulator. Each switch makes the code violate one of the invariants.
type Rules struct {
	// FoundAgain breaks ID1.
	FoundAgain bool
	// BesideTwin breaks ID3 and ID5: a node neither contacts the registered process nor rereads its
	// own metadata record.
	BesideTwin bool
}

// Keeper applies the rules to one directory. Only one goroutine may use it at a time, except that
// any number may call Verify and VerifyStore after Register. Neither waits for a Renew.
type Keeper struct {
	Catalog *meta.Catalog
	Dir     Directory
	// Save makes the directory's new state durable before it returns.
	Save func(Directory) error
	// Ask checks whether the process described by a node's record is running. It returns Gone if
	// the calling process now owns the registered address.
	Ask func(context.Context, meta.NodeRecord) Sign
	// Sleep works like meta.Config.Sleep.
	Sleep func(context.Context, time.Duration) error
	// Settle is how long a new process waits before it starts serving. It waits only if Ask
	// returned Silent for the previous process. The wait must be longer than the interval at which
	// running nodes call Verify.
	Settle time.Duration
	Rules  Rules
	// Former is set by Register. It is the record that the node had before, or nil for a new node.
	Former *meta.NodeRecord
	// Founded is set by Join and IsAtHome. It is when the cluster's record was written.
	Founded time.Time

	record meta.NodeRecord // what Register wrote
	mu     sync.Mutex      // guards the parts of Dir that a renewal changes; never held across I/O
}

// directory returns a copy of Dir.
func (k *Keeper) directory() Directory {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.Dir
}

// save changes Dir, and then makes it durable.
func (k *Keeper) save(change func(*Directory)) error {
	k.mu.Lock()
	change(&k.Dir)
	k.mu.Unlock()
	return k.Save(k.directory())
}

// Errors from a Keeper may wrap these values.
var (
	// ErrStoreLost means that the object store does not belong to the directory's cluster. The
	// error clears when the right store is back.
	ErrStoreLost = errors.New("the object store does not belong to this node's cluster")
	// ErrTwin means that another process has started with a copy of the directory. The process that
	// gets this error must exit.
	ErrTwin = errors.New("the data directory was copied")
	// ErrDisplaced means that another directory has registered under the node's name. No client
	// finds this process any more. It may go on, because quorums count incarnations, not names.
	ErrDisplaced = errors.New("another data directory has taken the node's name")
)

// Join reads the cluster's ID and stores it in the directory. If there is no cluster yet and the
// directory is new, Join creates the cluster (ID1).
func (k *Keeper) Join(ctx context.Context) error {
	d := &k.Dir
	c, err := k.Catalog.LoadCluster(ctx)
	if errors.Is(err, meta.ErrNotFound) {
		c, err = k.found(ctx)
	}
	k.Founded = c.Created
	switch {
	case err != nil:
		return err
	case d.Cluster == 0:
		d.Cluster = c.ID
		return k.Save(*d)
	case d.Cluster != c.ID:
		return fmt.Errorf("%w: data directory %s belongs to cluster %016x, the object store to cluster %016x. Correct "+
			"the node's store and root, or give it another directory", ErrStoreLost, d.Path, d.Cluster, c.ID)
	}
	return nil
}

// IsAtHome reports whether Join and Check would succeed without a write. It writes nothing.
func (k *Keeper) IsAtHome(ctx context.Context) bool {
	if k.Dir.Cluster == 0 {
		return false
	}
	c, err := k.Catalog.LoadCluster(ctx)
	k.Founded = c.Created
	return err == nil && c.ID == k.Dir.Cluster && k.Check(ctx) == nil
}

func (k *Keeper) found(ctx context.Context) (meta.ClusterRecord, error) {
	if protocol.Mutated(k.Rules.FoundAgain) {
		return k.Catalog.Cluster(ctx)
	}
	if k.Dir.Cluster != 0 {
		return k.restored(ctx)
	}
	used, err := k.Catalog.HasRecords(ctx)
	if err != nil {
		return meta.ClusterRecord{}, err
	}
	if !used {
		return k.Catalog.Cluster(ctx)
	}
	// Another node may have founded the cluster since the first read, and then written its own
	// record.
	c, err := k.Catalog.LoadCluster(ctx)
	if errors.Is(err, meta.ErrNotFound) {
		err = fmt.Errorf("%w: it has records of nodes or logs, but no cluster.json. Start a node of their cluster "+
			"first: it writes the file again", ErrStoreLost)
	}
	return c, err
}

// restored writes the cluster's record again if that record is missing but the node's own record is
// present. The node's record proves that the store belongs to the cluster.
func (k *Keeper) restored(ctx context.Context) (meta.ClusterRecord, error) {
	r, err := k.Catalog.LoadNode(ctx, k.Dir.Node)
	if err == nil && r.Record.Incarnation == k.Dir.Incarnation {
		return k.Catalog.RestoreCluster(ctx, k.Dir.Cluster)
	}
	if err == nil || errors.Is(err, meta.ErrNotFound) {
		err = k.emptied("cluster.json")
	}
	return meta.ClusterRecord{}, err
}

// emptied returns the error for a store that lacks a record of the cluster.
func (k *Keeper) emptied(what string) error {
	return fmt.Errorf("%w: data directory %s belongs to cluster %016x, and the object store has no %s. First check "+
		"the store's URL, and the root, which is %q. If the bucket was emptied, restore all its objects from a backup "+
		"or from their earlier versions: only the bucket has the metadata (logs/, ids/, ensembles/, nodes/) and the "+
		"archived records (arch/). Nothing on this node is lost",
		ErrStoreLost, k.Dir.Path, k.Dir.Cluster, what, strings.TrimSuffix(k.Catalog.Root(), "/"))
}

// Check compares the directory with the node's metadata record. Call it before the node opens its
// stores.
func (k *Keeper) Check(ctx context.Context) error {
	old, err := k.Catalog.LoadNode(ctx, k.Dir.Node)
	switch {
	case errors.Is(err, meta.ErrNotFound) && k.Dir.Start != "":
		return k.emptied("nodes/" + string(k.Dir.Node) + ".json")
	case errors.Is(err, meta.ErrNotFound):
		return nil // it has never served
	case err != nil:
		return err
	}
	return k.check(k.directory(), &old.Record)
}

// StartAnew is the advice for a data directory that must not serve. It destroys nothing, because
// the directory may hold the last copy of a record.
const StartAnew = "Start the node on a new, empty directory, and let the logs adopt it. " +
	"Keep the old data until 'btrlog cluster status --check' succeeds"

// check returns an error if directory d must not serve, given its node's record r.
func (k *Keeper) check(d Directory, r *meta.NodeRecord) error {
	switch {
	case r.Incarnation != d.Incarnation || protocol.Mutated(k.Rules.BesideTwin):
		return nil // another directory had the name; RegisterNode checks whether its process runs
	case r.Split:
		return fmt.Errorf("%w: two processes have run with copies of data directory %s (incarnation %v), and neither "+
			"copy has all acknowledged records. %s", ErrTwin, d.Path, d.Incarnation, StartAnew)
	case r.Start == d.Start || r.Start == d.Previous:
		return nil
	case r.Revision <= d.Revision:
		return nil // the store was restored from an older backup, so the record is outdated
	}
	return fmt.Errorf("%w: data directory %s is an older copy: the node's record names a later start of incarnation "+
		"%v, at %s. The copy lacks the records acknowledged since. Use the original if it exists. "+
		"If it is lost, the node needs a new incarnation. %s",
		ErrTwin, d.Path, d.Incarnation, r.UDP, StartAnew)
}

// Register writes the metadata record through which clients and other nodes find this node. It
// first checks that the previously registered process is no longer running (ID3).
func (k *Keeper) Register(ctx context.Context, n meta.NodeRecord,
	alive func(context.Context, meta.NodeRecord) bool) error {
	sign, recorded := Gone, ""
	old, err := k.Catalog.LoadNode(ctx, k.Dir.Node)
	var known *meta.Node
	if err == nil {
		known = &old
		k.Former = &old.Record
	}
	switch {
	case errors.Is(err, meta.ErrNotFound):
	case err != nil:
		return err
	case old.Record.Incarnation == k.Dir.Incarnation:
		if err := k.check(k.directory(), &old.Record); err != nil {
			return err
		}
		recorded = old.Record.Start
		if !protocol.Mutated(k.Rules.BesideTwin) {
			sign = k.Ask(ctx, old.Record)
		}
	}
	if sign == Alive {
		return fmt.Errorf("%w: node %s already runs at %s with a copy of data directory %s. If this directory is the "+
			"copy, give this machine a new directory and a node id of its own; otherwise stop the other process first",
			ErrTwin, k.Dir.Node, old.Record.HTTP, k.Dir.Path)
	}
	if err := k.write(ctx, n, known, recorded, alive, k.check); err != nil {
		return err
	}
	if sign != Silent {
		return nil
	}
	// The other process may still be running behind a network partition. Give it time to see this
	// start, record the conflict and exit (ID5). If this process served sooner, it could report
	// records as absent that the other process has acknowledged.
	if err := k.Sleep(ctx, k.Settle); err != nil {
		return fmt.Errorf("node %s may still run at %s, which does not answer: %w", k.Dir.Node, old.Record.HTTP, err)
	}
	return k.Verify(ctx)
}

// write stores a new start nonce in the directory and then in the node's metadata record.
func (k *Keeper) write(ctx context.Context, n meta.NodeRecord, known *meta.Node, recorded string,
	alive func(context.Context, meta.NodeRecord) bool, check func(Directory, *meta.NodeRecord) error) error {
	before := k.directory()
	register := func() (meta.Node, error) {
		return k.Catalog.RegisterNode(ctx, meta.Registration{Node: n, Known: known, Alive: alive,
			Check: func(r meta.NodeRecord) error { return check(before, &r) }})
	}

	// The write of the last nonce may still be on its way to the store. If the directory forgot
	// that nonce and the write then landed, it would look like an older copy of itself.
	if before.Start != recorded && before.Previous == recorded {
		n.Start = before.Start
		v, err := register()
		if err != nil {
			return err
		}
		known = &v
		recorded = n.Start
	}

	// Write to the directory first. If the metadata record were written first, a crash between the
	// two writes would make the directory look like an older copy of itself, and it would be
	// refused.
	n.Start = k.Catalog.Nonce()
	err := k.save(func(d *Directory) {
		d.Previous = recorded
		d.Start = n.Start
	})
	if err != nil {
		return err
	}
	v, err := register()
	if err != nil {
		return err
	}
	k.record = n
	return k.save(func(d *Directory) { d.Revision = v.Record.Revision })
}

// Renew records a new start nonce, so that earlier copies of the directory can be detected (ID4).
func (k *Keeper) Renew(ctx context.Context) error {
	old, err := k.Catalog.LoadNode(ctx, k.Dir.Node)
	if err == nil {
		err = k.checkRunning(k.directory(), &old.Record)
	}
	if err == nil {
		err = k.write(ctx, k.record, nil, old.Record.Start, nil, k.checkRunning)
	}
	if errors.Is(err, ErrDisplaced) {
		return nil // the other directory keeps the name
	}
	return err
}

// checkRunning is like check for a process that has registered, and so must still have the name.
func (k *Keeper) checkRunning(d Directory, r *meta.NodeRecord) error {
	if r.Incarnation == d.Incarnation {
		return k.check(d, r)
	}
	return fmt.Errorf("%w: incarnation %v has registered as node %s at %s, so no client finds this process any more. "+
		"If that is a mistake, stop the other process and then restart this one. Otherwise stop this one, and keep "+
		"%s until 'btrlog cluster status --check' succeeds", ErrDisplaced, r.Incarnation, d.Node, r.UDP, d.Path)
}

// VerifyStore checks that the store still belongs to the cluster. ErrStoreLost may be temporary.
// Any other error means that the store could not be read.
func (k *Keeper) VerifyStore(ctx context.Context) error {
	_, err := k.loadOwn(ctx)
	return err
}

// loadOwn returns the node's record, if the store belongs to the cluster.
func (k *Keeper) loadOwn(ctx context.Context) (meta.NodeRecord, error) {
	c, err := k.Catalog.LoadCluster(ctx)
	if errors.Is(err, meta.ErrNotFound) {
		c, err = k.restored(ctx)
	}
	if err != nil {
		return meta.NodeRecord{}, err
	}
	if c.ID != k.Dir.Cluster {
		return meta.NodeRecord{}, fmt.Errorf("%w: it belongs to cluster %016x, and this node to cluster %016x. "+
			"Restore the bucket, or give the other cluster a store or root of its own",
			ErrStoreLost, c.ID, k.Dir.Cluster)
	}
	r, err := k.Catalog.LoadNode(ctx, k.Dir.Node)
	if errors.Is(err, meta.ErrNotFound) {
		err = k.emptied("nodes/" + string(k.Dir.Node) + ".json")
	}
	return r.Record, err
}

// Verify is like VerifyStore, and also checks that this process is still the registered one. A
// running node calls it periodically. After ErrTwin, the process must exit. After ErrDisplaced, it
// is not ready.
func (k *Keeper) Verify(ctx context.Context) error {
	d := k.directory()
	r, err := k.loadOwn(ctx)
	if err != nil {
		return err
	}
	if err = k.checkRunning(d, &r); !errors.Is(err, ErrTwin) || r.Split {
		return err
	}
	if k.directory().Start != d.Start {
		return k.Verify(ctx) // the unknown start may be that of this process's own renewal
	}
	if err := k.Catalog.SplitNode(ctx, k.Dir.Node, k.Dir.Incarnation); err != nil {
		// Do not exit until the conflict is recorded, or the other process would keep running. The
		// next call tries again.
		return err
	}
	return fmt.Errorf("%w: another process has registered as node %s with a copy of data directory %s, at %s. Neither "+
		"copy has all records acknowledged since, so both processes end. %s",
		ErrTwin, k.Dir.Node, k.Dir.Path, r.UDP, StartAnew)
}
