package node

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/internal/meta/identity"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst/vfs"
)

// The data directory:
//
//	LOCK        held by the process that runs the node
//	node.json   the identity of the node that owns the directory
//	latched     empty; written when a disk error stops the node
//	shard-0 …   the stores
//	events.*    the node's latest events; may be deleted
//
// The first startup proceeds in this order:
//
//	1  Write node.json with a new random incarnation and no shards.
//	2  Create the shards' stores.
//	3  Write node.json with the number of shards.
//	4  Begin to reply to requests.
//
// If a shard replied before step 3, its store could vanish unnoticed. The next startup would treat
// the shard as new. The same incarnation would then report acknowledged records as absent (P4).

const (
	identityName   = "node.json"
	lockName       = "LOCK"
	shardPrefix    = "shard-"
	identityFormat = 1
	maxIdentity    = 64 << 10
)

// identityFile is the content of node.json.
type identityFile struct {
	Format      int             `json:"format"`
	Cluster     string          `json:"cluster_id"`
	Node        protocol.NodeID `json:"node"`
	Incarnation string          `json:"incarnation"`
	// Shards is the number of stores that the directory must contain. A missing store is data loss.
	Shards int `json:"shards"`
	// Losses identifies each shard's latest data loss of unknown extent (shard.Core.Loss). If a
	// store reports a different loss, the store is older than this file. The field is omitted if
	// there has been no loss.
	Losses []uint32 `json:"losses,omitempty"`
	// Start and Previous are the nonces of the last two startups. The node's metadata record
	// contains one of them, unless this directory is an outdated copy. See identity.Directory.
	Start    string `json:"start,omitempty"`
	Previous string `json:"previous_start,omitempty"`
	Revision int64  `json:"record_revision,omitempty"`
}

// directory is an opened data directory.
type directory struct {
	path    string
	lock    io.Closer
	id      identityFile
	inc     protocol.Incarnation
	cluster wire.ClusterID
	fresh   bool // node.json is not written yet
}

// openDirectory locks dir and reads its identity. It writes only the lock file.
func openDirectory(dir string, node protocol.NodeID) (*directory, error) {
	if err := vfs.OS.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("node: data directory %s: %w", dir, err)
	}
	lock, err := vfs.OS.Lock(filepath.Join(dir, lockName))
	if errors.Is(err, vfs.ErrLocked) {
		return nil, fmt.Errorf("node: data directory %s is in use by another process; stop it, "+
			"or give this node a directory of its own", dir)
	}
	if err != nil {
		return nil, fmt.Errorf("node: lock of data directory %s: %w", dir, err)
	}
	d := &directory{path: dir, lock: lock}
	if err := d.read(node); err != nil {
		lock.Close()
		return nil, err
	}
	return d, nil
}

func (d *directory) read(node protocol.NodeID) error {
	path := filepath.Join(d.path, identityName)
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return d.initial(node)
	}
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	defer f.Close()
	body, err := io.ReadAll(io.LimitReader(f, maxIdentity))
	if err != nil {
		return fmt.Errorf("node: read %s: %w", path, err)
	}
	dec := json.NewDecoder(bytes.NewReader(body))
	if err := dec.Decode(&d.id); err != nil {
		return fmt.Errorf("node: %s is damaged (%w). %s", path, err, identity.StartAnew)
	}
	if d.id.Format != identityFormat {
		return fmt.Errorf("node: %s has format %d, this program knows %d: use the version that wrote it, "+
			"or a newer one", path, d.id.Format, identityFormat)
	}
	inc, err1 := strconv.ParseUint(d.id.Incarnation, 16, 64)
	cluster, err2 := strconv.ParseUint(d.id.Cluster, 16, 64)
	if err1 != nil || err2 != nil || inc == 0 || cluster == 0 || d.id.Shards < 0 || d.id.Shards > maxShards {
		return fmt.Errorf("node: %s is damaged: incarnation %q, cluster %q, %d shards",
			path, d.id.Incarnation, d.id.Cluster, d.id.Shards)
	}
	if d.id.Node != node {
		return fmt.Errorf("node: data directory %s belongs to node %q, not to %q: give this node its own directory",
			d.path, d.id.Node, node)
	}
	d.inc, d.cluster = protocol.Incarnation(inc), wire.ClusterID(cluster)
	return nil
}

// initial prepares the identity of an empty directory.
func (d *directory) initial(node protocol.NodeID) error {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), shardPrefix) {
			return fmt.Errorf("node: data directory %s holds %s but no %s: it is incomplete. %s",
				d.path, e.Name(), identityName, identity.StartAnew)
		}
	}
	var b [8]byte
	for d.inc == 0 {
		rand.Read(b[:])
		d.inc = protocol.Incarnation(binary.LittleEndian.Uint64(b[:]))
	}
	d.id = identityFile{Format: identityFormat, Node: node, Incarnation: d.inc.String()}
	d.fresh = true
	return nil
}

// state describes the directory for package identity.
func (d *directory) state() identity.Directory {
	return identity.Directory{Path: d.path, Node: d.id.Node, Incarnation: d.inc, Cluster: uint64(d.cluster),
		Start: d.id.Start, Previous: d.id.Previous, Revision: d.id.Revision}
}

// save makes a new state durable. The first call binds the directory to the cluster (step 1).
func (d *directory) save(s identity.Directory) error {
	d.cluster, d.fresh = wire.ClusterID(s.Cluster), false
	d.id.Cluster, d.id.Start, d.id.Previous, d.id.Revision = d.cluster.String(), s.Start, s.Previous, s.Revision
	return d.write()
}

// setShards records the number of stores and the latest loss of each (step 3).
func (d *directory) setShards(losses []uint32) error {
	same := true
	for i, l := range losses {
		same = same && d.loss(i) == l
	}
	if d.id.Shards >= len(losses) && same {
		return nil
	}
	d.id.Shards = max(d.id.Shards, len(losses))
	if !same {
		d.id.Losses = losses
	}
	return d.write()
}

// loss returns the identifier of a shard's latest loss.
func (d *directory) loss(shard int) uint32 {
	if shard < len(d.id.Losses) {
		return d.id.Losses[shard]
	}
	return 0
}

// write replaces node.json atomically and durably.
func (d *directory) write() error {
	body, err := json.MarshalIndent(d.id, "", " ")
	if err != nil {
		return err
	}
	return d.writeFile(identityName, append(body, '\n'))
}

// writeFile replaces a file atomically and durably.
func (d *directory) writeFile(name string, body []byte) error {
	path := filepath.Join(d.path, name)
	temp := path + ".tmp"
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o644)
	if err == nil {
		_, err = f.Write(body)
		// Sync before renaming. Otherwise a power cut could leave an empty node.json, and the
		// directory would have no owner.
		err = errors.Join(err, f.Sync(), f.Close())
	}
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err == nil {
		err = vfs.OS.SyncDir(d.path)
	}
	if err != nil {
		return fmt.Errorf("node: write %s: %w", path, err)
	}
	return nil
}

func (d *directory) shardDir(i int) string { return filepath.Join(d.path, shardPrefix+strconv.Itoa(i)) }

func (d *directory) close() error { return d.lock.Close() }

// Claimed reports whether a node has used the data directory. It opens no file.
func Claimed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, identityName))
	return err == nil
}
