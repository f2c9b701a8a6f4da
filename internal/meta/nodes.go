package meta

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

const (
	nodeDir     = "nodes/"
	ensembleDir = "ensembles/"
	clusterName = "cluster.json"
)

// ClusterRecord identifies the cluster and determines which formats its programs may write.
type ClusterRecord struct {
	ID uint64 // random, not zero; every packet carries it
	// Level is the cluster's format level. Only RaiseLevel changes it.
	Level   release.Level
	Created time.Time
	Write   string
}

type clusterJSON struct {
	Format  int           `json:"format"`
	ID      hex64         `json:"cluster_id"`
	Level   release.Level `json:"level,omitempty"` // absent: 1
	Created time.Time     `json:"created"`
	Write   string        `json:"write"`
}

func (*ClusterRecord) limit() int64 { return maxSmallBytes }
func (r *ClusterRecord) stamp(nonce string, c *Catalog, old *ClusterRecord) {
	r.Write = nonce
	if old == nil {
		r.Created = c.cfg.Now().UTC()
	}
}

// encode writes level 1 only for RestoreCluster. The first version of the record has no level.
func (r *ClusterRecord) encode() ([]byte, error) {
	j := clusterJSON{firstVersion, hex64(r.ID), 0, r.Created, r.Write}
	if r.Level > release.Level1 {
		j.Format, j.Level = levelVersion, r.Level
	}
	return json.MarshalIndent(j, "", " ")
}

func (r *ClusterRecord) decode(body []byte) error {
	var j clusterJSON
	if err := decodeStrict(body, &j, &j.Format, levelVersion); err != nil {
		return err
	}
	if (j.Format >= levelVersion) != (j.Level > release.Level1) {
		return fmt.Errorf("record of version %d has level %d", j.Format, j.Level)
	}
	*r = ClusterRecord{uint64(j.ID), max(j.Level, release.Level1), j.Created, j.Write}
	return r.follows(nil)
}

func (r *ClusterRecord) follows(old *ClusterRecord) error {
	switch {
	case r.ID == 0:
		return fmt.Errorf("cluster id is zero")
	case old != nil && (r.ID != old.ID || r.Level <= old.Level):
		return fmt.Errorf("the cluster id must stay the same and the level must increase: "+
			"cluster %016x, level %d after cluster %016x, level %d", r.ID, r.Level, old.ID, old.Level)
	}
	return nil
}

// Cluster returns the cluster's record, creating it if necessary. If several processes race to
// create it, all of them get the winner's record. Cluster refuses to nest one cluster's root inside
// another's, because each would treat the other's objects as its own.
func (c *Catalog) Cluster(ctx context.Context) (ClusterRecord, error) {
	if r, err := c.LoadCluster(ctx); !errors.Is(err, ErrNotFound) {
		return r, err
	}
	if err := c.checkNotNested(ctx); err != nil {
		return ClusterRecord{}, err
	}
	return c.cluster(ctx, c.random()|1, release.Newest) // not zero
}

// The search for clusters below a new root covers maxSearchDirs directories, each to a depth of
// maxSearchDepth.
const (
	maxSearchDirs  = 100
	maxSearchDepth = 8
)

// checkNotNested returns an error if it finds another cluster's root above or below this root. In
// each directory below, it follows only the path of the first key. It can therefore miss a deeper
// cluster that sorts after unrelated objects. A full search would have to list the whole bucket.
func (c *Catalog) checkNotNested(ctx context.Context) error {
	w := operation{op: "create", object: "cluster"}
	has := func(root string) (bool, error) {
		_, err := c.store.Head(ctx, root+clusterName)
		switch {
		case errors.Is(err, objstore.ErrNotFound), errors.Is(err, objstore.ErrDenied): // not ours to see
			return false, nil
		case err != nil:
			return false, w.err(ErrUnavailable, err)
		}
		return true, nil
	}
	root := c.cfg.Root
	for i := 0; i < len(root); i++ {
		above := root[:i]
		if i > 0 && root[i-1] != '/' {
			continue
		}
		if found, err := has(above); err != nil {
			return err
		} else if found {
			return w.err(ErrInvalid,
				fmt.Errorf("root %q lies inside the cluster at root %q; choose a root that does not overlap",
					strings.TrimSuffix(root, "/"), strings.TrimSuffix(above, "/")))
		}
	}
	after := ""
	for range maxSearchDirs {
		page, err := c.store.List(ctx, root, after, 1)
		if err != nil {
			return w.err(ErrUnavailable, err)
		}
		if len(page.Objects) == 0 {
			return nil
		}
		after = page.Objects[0].Key
		dirs := strings.Split(after[len(root):], "/")
		if dirs = dirs[:len(dirs)-1]; len(dirs) == 0 {
			continue
		}
		below := root
		for _, dir := range dirs[:min(len(dirs), maxSearchDepth)] {
			below += dir + "/"
			if found, err := has(below); err != nil {
				return err
			} else if found {
				return w.err(ErrInvalid,
					fmt.Errorf("the cluster at root %q lies inside root %q; choose a root that does not overlap",
						strings.TrimSuffix(below, "/"), strings.TrimSuffix(root, "/")))
			}
		}
		after = root + dirs[0] + "/\U0010ffff" // skip the rest of the directory
	}
	return nil
}

func (c *Catalog) cluster(ctx context.Context, id uint64, level release.Level) (ClusterRecord, error) {
	w := operation{op: "open", object: "cluster"}
	v, err := swap(ctx, c, w, c.cfg.Root+clusterName, nil, func(old *ClusterRecord) (*ClusterRecord, error) {
		if old != nil {
			return nil, nil
		}
		return &ClusterRecord{ID: id, Level: level}, nil
	})
	if err != nil {
		return ClusterRecord{}, err
	}
	return v.Record, c.admit(w, v.Record.Level)
}

// RestoreCluster recreates a cluster's lost record and returns the stored result. The caller must
// have checked that the store belongs to this cluster. The record gets the last format level that
// this Catalog saw, or else level 1. Nobody knows then which releases still run, so the level must
// be raised with the usual checks.
func (c *Catalog) RestoreCluster(ctx context.Context, id uint64) (ClusterRecord, error) {
	return c.cluster(ctx, id, c.Level())
}

// LoadCluster returns the cluster's record without creating it. Clients use LoadCluster so that a
// mistyped root does not create a cluster. It returns ErrNotFound if no node has created the record
// yet, and ErrLevel if this program does not support the cluster's format level.
func (c *Catalog) LoadCluster(ctx context.Context) (ClusterRecord, error) {
	w := operation{op: "load", object: "cluster"}
	v, ok, err := load[ClusterRecord](ctx, c, w, c.cfg.Root+clusterName)
	switch {
	case err != nil:
		return v.Record, err
	case !ok:
		return v.Record, w.err(ErrNotFound, nil)
	}
	return v.Record, c.admit(w, v.Record.Level)
}

// RaiseLevel raises the cluster's format level to at least the given level and returns the record.
// This cannot be undone, so the caller must first check that all nodes support the level.
func (c *Catalog) RaiseLevel(ctx context.Context, to release.Level) (ClusterRecord, error) {
	w := operation{op: "raise the format level of", object: "cluster"}
	v, err := swap(ctx, c, w, c.cfg.Root+clusterName, nil, func(old *ClusterRecord) (*ClusterRecord, error) {
		switch {
		case old == nil:
			return nil, w.err(ErrNotFound, nil)
		case old.Level >= to:
			return nil, nil
		}
		next := *old
		next.Level = to
		return &next, nil
	})
	if err != nil {
		return ClusterRecord{}, err
	}
	return v.Record, c.admit(w, v.Record.Level)
}

// admit remembers the cluster's format level, or returns ErrLevel if the level is unsupported.
func (c *Catalog) admit(w operation, l release.Level) error {
	if err := release.Check(l); err != nil {
		return w.err(ErrLevel, err)
	}
	for {
		old := c.level.Load()
		if int64(l) <= old || c.level.CompareAndSwap(old, int64(l)) {
			return nil
		}
	}
}

// Level returns the highest format level that this Catalog has seen. Before the cluster's
// record has been read, it returns release.Level1.
func (c *Catalog) Level() release.Level { return max(release.Level(c.level.Load()), release.Level1) }

// NodeState is the administrative state of a node, set by the operator.
type NodeState string

const (
	// Active means that new ensembles may include the node.
	Active NodeState = "active"
	// Draining means that new ensembles do not include the node.
	Draining NodeState = "draining"
	// Retired means that no log's metadata refers to the node any more (P11). The node must not
	// start.
	Retired NodeState = "retired"
)

// NodeRecord holds a node's addresses and state. Ensembles refer to the node by id and incarnation.
type NodeRecord struct {
	ID          protocol.NodeID
	Incarnation protocol.Incarnation // of its data directory, not zero
	UDP         string               // host:port of shard 0's well-known port
	HTTP        string               // host:port of the admin endpoint; may be empty
	Zone        string               // may be empty
	Shards      int
	State       NodeState
	Start       string // nonce of the process start that registered last
	// Split means that two processes have run with this incarnation, so neither process has all the
	// acknowledged records.
	Split bool
	NodeNotes
	// AtLimit means that the node takes no new logs. It is not part of the stored record, so only
	// Catalog.Nodes sets it; see full.go.
	AtLimit  bool
	Updated  time.Time
	Revision int64
	Write    string
}

// Node is a node's record with its version.
type Node = Versioned[NodeRecord]

type nodeJSON struct {
	Format      int             `json:"format"`
	ID          protocol.NodeID `json:"node"`
	Incarnation hex64           `json:"incarnation"`
	UDP         string          `json:"udp"`
	HTTP        string          `json:"http"`
	Zone        string          `json:"zone"`
	Shards      int             `json:"shards"`
	State       NodeState       `json:"state"`
	Start       string          `json:"start"`
	Split       bool            `json:"split,omitempty"`
	NodeNotes
	Updated  time.Time `json:"updated"`
	Revision int64     `json:"revision"`
	Write    string    `json:"write"`
}

func (*NodeRecord) limit() int64 { return maxSmallBytes }

func (r *NodeRecord) stamp(nonce string, c *Catalog, old *NodeRecord) {
	r.Write, r.Updated, r.Revision = nonce, c.cfg.Now().UTC(), 1
	if old != nil {
		r.Revision = old.Revision + 1
	}
}

func (r *NodeRecord) encode() ([]byte, error) {
	format := firstVersion
	if r.Split {
		format = splitVersion
	}
	if r.NodeNotes != (NodeNotes{}) {
		format = healVersion
	}
	return json.MarshalIndent(nodeJSON{format, r.ID, hex64(r.Incarnation), r.UDP, r.HTTP, r.Zone, r.Shards, r.State,
		r.Start, r.Split, r.NodeNotes,
		r.Updated, r.Revision, r.Write}, "", " ")
}

func (r *NodeRecord) decode(body []byte) error {
	var j nodeJSON
	if err := decodeStrict(body, &j, &j.Format, healVersion); err != nil {
		return err
	}
	*r = NodeRecord{j.ID, protocol.Incarnation(j.Incarnation), j.UDP, j.HTTP, j.Zone, j.Shards, j.State, j.Start,
		j.Split, j.NodeNotes, false, j.Updated, j.Revision, j.Write}
	return r.validate()
}

func (r *NodeRecord) validate() error {
	if err := CheckName(string(r.ID)); err != nil {
		return fmt.Errorf("node id: %w", err)
	}
	if err := checkAddress(r.UDP); err != nil {
		return fmt.Errorf("UDP address: %w", err)
	}
	if r.HTTP != "" {
		if err := checkAddress(r.HTTP); err != nil {
			return fmt.Errorf("HTTP address: %w", err)
		}
	}
	switch {
	case r.Incarnation == 0:
		return fmt.Errorf("incarnation is zero")
	case r.Shards < 1 || r.Shards > 4096:
		return fmt.Errorf("%d shards; 1 to 4096 are allowed", r.Shards)
	case r.Zone != "" && CheckName(r.Zone) != nil:
		return fmt.Errorf("zone: %w", CheckName(r.Zone))
	case r.State != Active && r.State != Draining && r.State != Retired:
		return fmt.Errorf("state is %q", r.State)
	case r.Start == "" || len(r.Start) > 128:
		return fmt.Errorf("start nonce has %d bytes; 1 to 128 are allowed", len(r.Start))
	}
	return r.NodeNotes.validate()
}

func checkAddress(a string) error {
	host, port, err := net.SplitHostPort(a)
	if err != nil {
		return err
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 || host == "" || len(a) > 300 {
		return fmt.Errorf("%q is not host:port", a)
	}
	return nil
}

func (r *NodeRecord) follows(old *NodeRecord) error {
	if err := r.validate(); err != nil {
		return err
	}
	if old != nil && (r.ID != old.ID || r.Revision != old.Revision+1 || r.Write == old.Write) {
		return fmt.Errorf("node %q revision %d after node %q revision %d", r.ID, r.Revision, old.ID, old.Revision)
	}
	return nil
}

func (c *Catalog) nodeKey(id protocol.NodeID) string {
	return c.cfg.Root + nodeDir + string(id) + jsonSuffix
}

func nodeOperation(op string, id protocol.NodeID) operation {
	return operation{op: op, object: fmt.Sprintf("node %q", id)}
}

// Registration is the argument of RegisterNode.
type Registration struct {
	// Node describes the registering node. Its Start field is a nonce that identifies this run of
	// the process. State, Updated, Revision and Write are ignored. An existing node keeps its
	// state, and a new node is Active.
	Node NodeRecord
	// Alive, if not nil, reports whether the process described by the old record still replies with
	// that incarnation.
	Alive func(ctx context.Context, old NodeRecord) bool
	// Check, if not nil, returns an error if this registration must not replace the old record. It
	// is called for the exact version that would be replaced.
	Check func(old NodeRecord) error
	// Known, if not nil, is the record as the caller has last read it. That saves a request.
	Known *Node
	// Force skips the Alive check. By setting it, the operator guarantees that the other process is
	// gone.
	Force bool
}

// RegisterNode writes a node's record when the node starts.
//
// Two live processes must not share a node id. If the existing record has the same incarnation, the
// data directory is either the same one or a copy. Package identity distinguishes these cases
// through reg.Check.
//
// If the existing record has a different incarnation, there are again two possibilities. The disk
// may have been wiped or replaced, which is allowed (P4). Or a second machine may have been given
// the same id by mistake. The reg.Alive callback detects the second case if the other process
// replies. If a partition hides the other process, the new process replaces the record. This is
// safe because quorums count replies by incarnation, not by node id.
//
// Errors: ErrExists if the other process replies or the node is retired, ErrInvalid, ErrCorrupt,
// ErrNewer, ErrUnavailable, ErrUnknown.
func (c *Catalog) RegisterNode(ctx context.Context, reg Registration) (Node, error) {
	n := reg.Node
	w := nodeOperation("register", n.ID)
	n.State, n.Updated, n.Revision, n.Write = Active, time.Time{}, 0, ""
	n.NodeNotes = NodeNotes{Host: n.Host}
	if err := n.validate(); err != nil {
		return Node{}, w.err(ErrInvalid, err)
	}
	return swap(ctx, c, w, c.nodeKey(n.ID), reg.Known, func(old *NodeRecord) (*NodeRecord, error) {
		next := n
		if old == nil {
			return &next, nil
		}
		if old.Start == n.Start && old.Incarnation == n.Incarnation {
			return nil, nil // an earlier attempt succeeded
		}
		if old.State == Retired {
			return nil, w.err(ErrExists, fmt.Errorf("the node was retired; give the machine a new node id"))
		}
		if old.Incarnation != n.Incarnation && !reg.Force && reg.Alive != nil && reg.Alive(ctx, *old) {
			return nil, w.err(ErrExists, fmt.Errorf("a live process at %s has this node id with incarnation %v, "+
				"this directory has %v: give one of them another id",
				old.UDP, old.Incarnation, n.Incarnation))
		}
		if reg.Check != nil {
			if err := reg.Check(*old); err != nil {
				return nil, err
			}
		}
		next.State, next.Successor, next.Reason = old.State, old.Successor, old.Reason
		return &next, nil
	})
}

// SplitNode notes in the metadata that two processes have used the same incarnation of a node. It
// does nothing if the node has since registered another incarnation.
func (c *Catalog) SplitNode(ctx context.Context, id protocol.NodeID, inc protocol.Incarnation) error {
	_, err := swap(ctx, c, nodeOperation("mark twins of", id), c.nodeKey(id), nil,
		func(old *NodeRecord) (*NodeRecord, error) {
			if old == nil || old.Incarnation != inc || old.Split {
				return nil, nil
			}
			next := *old
			next.Split = true
			return &next, nil
		})
	return err
}

// HasRecords reports whether the store has a metadata record for any node or log.
func (c *Catalog) HasRecords(ctx context.Context) (bool, error) {
	for _, dir := range []string{nodeDir, logDir} {
		for _, err := range c.names(ctx, operation{op: "look for", object: "records"}, dir, "") {
			return err == nil, err
		}
	}
	return false, nil
}

// LoadNode reads a node's record. Errors: ErrNotFound, ErrInvalid, ErrCorrupt, ErrNewer,
// ErrUnavailable.
func (c *Catalog) LoadNode(ctx context.Context, id protocol.NodeID) (Node, error) {
	w := nodeOperation("load", id)
	if err := CheckName(string(id)); err != nil {
		return Node{}, w.err(ErrInvalid, err)
	}
	v, ok, err := load[NodeRecord](ctx, c, w, c.nodeKey(id))
	switch {
	case err != nil:
		return Node{}, err
	case !ok:
		return Node{}, w.err(ErrNotFound, nil)
	case v.Record.ID != id:
		return Node{}, w.err(ErrCorrupt,
			fmt.Errorf("object %s holds the record of node %q", c.nodeKey(id), v.Record.ID))
	}
	return v, nil
}

// Nodes iterates over all nodes in name order. It handles errors as Logs does.
func (c *Catalog) Nodes(ctx context.Context) iter.Seq2[Node, error] {
	return func(yield func(Node, error) bool) {
		w := operation{op: "list", object: "nodes"}
		var others sync.Map // the listing runs beside this loop
		names := c.namesAndOthers(ctx, w, nodeDir, "", func(file string) { others.Store(file, true) })
		load := func(ctx context.Context, name string) (Node, error) {
			return c.ForScans().LoadNode(ctx, protocol.NodeID(name))
		}
		for f := range readAll(ctx, w, c.cfg.Ahead, names, load) {
			switch {
			case f.last:
				yield(Node{}, f.err)
				return
			case errors.Is(f.err, ErrNotFound):
				continue
			}
			f.value.Record.ID = protocol.NodeID(f.name)
			_, f.value.Record.AtLimit = others.Load(f.name + fullSuffix)
			if !yield(f.value, f.err) || errors.Is(f.err, ErrUnavailable) {
				return
			}
		}
	}
}

// SetNodeState changes a node's administrative state. Before setting Retired, the caller must
// ensure that no log's metadata refers to the node.
func (c *Catalog) SetNodeState(ctx context.Context, id protocol.NodeID, s NodeState) (Node, error) {
	return c.UpdateNode(ctx, id, func(r *NodeRecord) error {
		r.State = s
		return nil
	})
}

type ensembleJSON struct {
	Format  int          `json:"format"`
	Members []memberJSON `json:"members"`
}

type memberJSON struct {
	Node        protocol.NodeID `json:"node"`
	Incarnation hex64           `json:"incarnation"`
	Zone        string          `json:"zone"`
}

func (*ensembleJSON) limit() int64                          { return maxSmallBytes }
func (*ensembleJSON) stamp(string, *Catalog, *ensembleJSON) {}
func (*ensembleJSON) encode() ([]byte, error) {
	return nil, fmt.Errorf("an ensemble is never replaced")
}
func (*ensembleJSON) follows(*ensembleJSON) error { return fmt.Errorf("an ensemble is never replaced") }
func (j *ensembleJSON) decode(body []byte) error {
	return decodeStrict(body, j, &j.Format, firstVersion)
}

func (j *ensembleJSON) ensemble() (e protocol.Ensemble) {
	for _, m := range j.Members {
		e = append(e, protocol.Member{Node: m.Node, Incarnation: protocol.Incarnation(m.Incarnation), Zone: m.Zone})
	}
	return e
}

// isEnsembleID checks the form of an ensemble's id: 32 hex digits.
func isEnsembleID(id string) bool {
	b, err := hex.DecodeString(id)
	return err == nil && len(b) == 16 && strings.ToLower(id) == id
}

// EnsembleID returns an ensemble's id and its members in the order in which they are stored. The id
// is a hash of the sorted members. EnsembleID fails if a member is malformed, or if a node or
// incarnation appears twice.
func EnsembleID(e protocol.Ensemble) (string, protocol.Ensemble, error) {
	if len(e) == 0 || len(e) > protocol.MaxEnsemble {
		return "", nil, fmt.Errorf("ensemble of %d nodes; 1 to %d are allowed", len(e), protocol.MaxEnsemble)
	}
	e = slices.Clone(e)
	slices.SortFunc(e, func(a, b protocol.Member) int { return strings.Compare(string(a.Node), string(b.Node)) })
	h := sha256.New()
	for i, m := range e {
		if err := CheckName(string(m.Node)); err != nil {
			return "", nil, fmt.Errorf("ensemble: %w", err)
		}
		if m.Zone != "" && CheckName(m.Zone) != nil {
			return "", nil, fmt.Errorf("ensemble: zone: %w", CheckName(m.Zone))
		}
		if m.Incarnation == 0 || (i > 0 && e[i-1].Node == m.Node) || e[:i].Index(m.Incarnation) >= 0 {
			return "", nil, fmt.Errorf("ensemble: node %q with incarnation %v is malformed or appears twice",
				m.Node, m.Incarnation)
		}
		fmt.Fprintf(h, "%s %v %s\n", m.Node, m.Incarnation, m.Zone)
	}
	return hex.EncodeToString(h.Sum(nil)[:16]), e, nil
}

// PutEnsemble stores an ensemble unless it already exists. It returns the ensemble's id and its
// members, in the order in which they are stored. The caller owns the slice. Errors: ErrInvalid,
// ErrUnavailable.
func (c *Catalog) PutEnsemble(ctx context.Context, e protocol.Ensemble) (string, protocol.Ensemble, error) {
	w := operation{op: "put", object: "ensemble"}
	id, e, err := EnsembleID(e)
	if err != nil {
		return "", nil, w.err(ErrInvalid, err)
	}
	c.mu.Lock()
	_, known := c.ensembles[id]
	c.mu.Unlock()
	if known {
		return id, e, nil
	}
	j := ensembleJSON{Format: firstVersion}
	for _, m := range e {
		j.Members = append(j.Members, memberJSON{m.Node, hex64(m.Incarnation), m.Zone})
	}
	// An existing object has the same members, because the key is their hash. LoadEnsemble verifies
	// the hash.
	if _, err := c.createOnce(ctx, w, c.ensembleKey(id), j); err != nil {
		return "", nil, err
	}
	c.remember(id, e)
	return id, e, nil
}

func (c *Catalog) ensembleKey(id string) string { return c.cfg.Root + ensembleDir + id + jsonSuffix }

func (c *Catalog) remember(id string, e protocol.Ensemble) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ensembles[id] = slices.Clone(e)
}

// LoadEnsemble returns the members of an ensemble, from the cache if possible. The caller owns the
// slice. Errors: ErrNotFound, ErrInvalid, ErrCorrupt, ErrNewer, ErrUnavailable.
func (c *Catalog) LoadEnsemble(ctx context.Context, id string) (protocol.Ensemble, error) {
	w := operation{op: "load", object: "ensemble " + id}
	if !isEnsembleID(id) {
		return nil, w.err(ErrInvalid, fmt.Errorf("not an ensemble id"))
	}
	c.mu.Lock()
	e, known := c.ensembles[id]
	c.mu.Unlock()
	if known {
		return slices.Clone(e), nil
	}
	v, ok, err := load[ensembleJSON](ctx, c, w, c.ensembleKey(id))
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, w.err(ErrNotFound, nil)
	}
	got, e, err := EnsembleID(v.Record.ensemble())
	if err == nil && got != id {
		err = fmt.Errorf("its members hash to %s", got)
	}
	if err != nil {
		return nil, w.err(ErrCorrupt, err)
	}
	c.remember(id, e)
	return e, nil
}
