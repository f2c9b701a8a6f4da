package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/base/btrfs"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta/identity"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst/vfs"
)

const (
	// IdentityName is the file that names the owner of a directory.
	IdentityName = "node.json"
	lockName     = "LOCK"
	shardPrefix  = "shard-"
	maxIdentity  = 256 << 10

	// A release that knows only formatOne refuses a directory of formatSeveral. It would otherwise
	// run without the other disks, and leave them no sign that they are outdated.
	formatOne     = 1
	formatSeveral = 2
)

// record is the content of node.json.
type record struct {
	Format      int             `json:"format"`
	Cluster     string          `json:"cluster_id"`
	Node        protocol.NodeID `json:"node"`
	Incarnation string          `json:"incarnation"`
	// Shards is the number of stores that the node must have. A missing store is data loss.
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
	// Layout is empty unless the node has ever had several directories.
	Layout layout `json:"layout,omitzero"`
}

// layout is the part of a record that describes all disks. A round is one version of the record.
type layout struct {
	Disk string `json:"disk"` // the ID of the disk that holds this copy
	// Registrations and Rounds order two records. Rounds alone would favour a disk on which a start
	// has failed many times over one with which the node has served.
	Registrations uint64   `json:"registrations"`
	Rounds        uint64   `json:"rounds"`
	Round         string   `json:"round"` // a nonce
	Disks         []member `json:"disks"`
	Places        []string `json:"places"` // for each shard, the ID of its disk
}

// member describes a disk in a layout.
type member struct {
	ID    string `json:"id,omitempty"` // empty if the disk is lost
	Path  string `json:"path"`         // absolute; a disk is recognized by its ID, at any path
	Mount string `json:"mount"`        // where the file system of Path is mounted
	// Before is the round that the disk held when this round began. A crash may leave it there.
	Before string `json:"round_before,omitempty"`
}

// at returns the disk that was last at a path.
func (l *layout) at(path string) (m member, known bool) {
	if i := slices.IndexFunc(l.Disks, func(m member) bool { return m.Path == path }); i >= 0 {
		return l.Disks[i], true
	}
	return member{}, false
}

// Disk is one data directory.
type Disk struct {
	member
	given string      // the path as the operator wrote it
	info  fs.FileInfo // of the directory, when it was locked
	found *record     // at startup; nil if there was none
	kept  []string    // see State.Kept

	unlock func() error
	lost   atomic.Pointer[error]

	calls   timelimit.Calls
	full    atomic.Bool // the latest probe found no space
	lagging bool        // it has not taken the latest round; guarded by Set.mu
}

// Lost returns why the node no longer uses the disk, or nil.
func (d *Disk) Lost() error {
	if err := d.lost.Load(); err != nil {
		return *err
	}
	return nil
}

// errUnusable marks a directory whose content rules out its use, but shows no mistake in the
// node's configuration.
type errUnusable struct{ error }

func (e errUnusable) Unwrap() error { return e.error }

// open locks the directory and reads its record. It writes only the lock file, and modes.
func (d *Disk) open(node protocol.NodeID, others []*Disk) (err error) {
	if err = vfs.OS.MkdirAll(d.given); err == nil {
		d.info, err = os.Stat(d.given)
	}
	if err != nil {
		return fmt.Errorf("node: data directory %s: %w", d.given, err)
	}
	for _, o := range others {
		if o != d && o.info != nil && os.SameFile(o.info, d.info) {
			return fmt.Errorf("node: data directories %s and %s are the same; give each once", o.given, d.given)
		}
	}
	lock, err := vfs.OS.Lock(filepath.Join(d.given, lockName))
	if errors.Is(err, vfs.ErrLocked) {
		return fmt.Errorf("node: data directory %s is in use by another process; stop it, "+
			"or give this node a directory of its own", d.given)
	}
	if err != nil {
		return fmt.Errorf("node: lock of data directory %s: %w", d.given, err)
	}
	d.unlock = sync.OnceValue(lock.Close)
	r, err := readRecord(d.given)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := d.checkEmpty(); err != nil {
			return err
		}
		return d.makePrivate()
	case err != nil:
		return err
	case r.Node != node:
		return fmt.Errorf("node: data directory %s belongs to node %q, not to %q: give this node its own directory",
			d.given, r.Node, node)
	}
	d.found = r
	d.ID = r.Layout.Disk
	d.Before = r.Layout.Round
	return d.makePrivate()
}

func readRecord(dir string) (*record, error) {
	path := filepath.Join(dir, IdentityName)
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("node: %w", err)
	}
	defer func() { _ = f.Close() }() // it was only read
	body, err := io.ReadAll(io.LimitReader(f, maxIdentity))
	if err != nil {
		return nil, fmt.Errorf("node: read %s: %w", path, err)
	}
	r := new(record)
	if err := json.NewDecoder(bytes.NewReader(body)).Decode(r); err != nil {
		return nil, errUnusable{fmt.Errorf("node: %s is damaged (%w). %s", path, err, identity.StartAnew)}
	}
	if r.Format != formatOne && r.Format != formatSeveral {
		return nil, fmt.Errorf("node: %s has format %d, this program knows %d: use the version that wrote it, "+
			"or a newer one", path, r.Format, formatSeveral)
	}
	if hexID(r.Incarnation) == 0 || hexID(r.Cluster) == 0 || r.Shards < 0 || r.Shards > seal.MaxShards ||
		r.Format == formatSeveral && (r.Layout.Disk == "" || len(r.Layout.Places) != r.Shards) {
		return nil, errUnusable{fmt.Errorf("node: %s is damaged: incarnation %q, cluster %q, %d shards",
			path, r.Incarnation, r.Cluster, r.Shards)}
	}
	return r, nil
}

// hexID returns 0, which is no valid ID, for a malformed text.
func hexID(text string) uint64 {
	id, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return 0
	}
	return id
}

// checkEmpty checks that a directory without a record holds no store.
func (d *Disk) checkEmpty() error {
	entries, err := os.ReadDir(d.given)
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), shardPrefix) {
			return errUnusable{fmt.Errorf("node: data directory %s holds %s but no %s: it is incomplete. %s",
				d.given, e.Name(), IdentityName, identity.StartAnew)}
		}
	}
	return nil
}

// checkStillThere fails if the path no longer leads to the directory that was locked.
func (d *Disk) checkStillThere() error {
	now, err := os.Stat(d.given)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(now, d.info) {
		return errUnusable{fmt.Errorf("%s was removed or unmounted", d.given)}
	}
	return err
}

// writeFile replaces a file atomically and durably.
func (d *Disk) writeFile(name string, body []byte) error {
	path := filepath.Join(d.given, name)
	temp := path + ".tmp"
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err == nil {
		if err = btrfs.EnableChecksums(f); err == nil {
			_, err = f.Write(body)
		}
		// Sync before renaming. Otherwise a power cut could leave an empty node.json, and the
		// directory would have no owner.
		err = errors.Join(err, f.Sync(), f.Close())
	}
	if err == nil {
		err = d.rename(temp, path)
	}
	if err != nil {
		return fmt.Errorf("node: write %s: %w", path, err)
	}
	return nil
}

// rename durably renames an entry of the directory.
func (d *Disk) rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return vfs.OS.SyncDir(d.given)
}

func (d *Disk) shardDir(i int) string { return filepath.Join(d.given, shardPrefix+strconv.Itoa(i)) }

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// mountOf returns the mount point of the file system that holds an absolute path, or would hold it.
func mountOf(path string) string {
	for !exists(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	for path != filepath.Dir(path) && sameDevice(path, filepath.Dir(path)) {
		path = filepath.Dir(path)
	}
	return path
}
