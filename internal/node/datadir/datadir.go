// Package datadir keeps a node's data directories, one for each disk: who owns them, which shard's
// store is on which, and which are lost.
//
//	LOCK           held by the process that runs the node
//	node.json      the node's identity; with several directories, also the layout of all
//	ballast        space for the next node.json, in case the disk fills up
//	shard-0 …      the stores
//	old-shard-0-…  a store that the node has gone on without; never read, and never deleted
//	adopted        no log names an earlier incarnation of the node
//	contested      saved records; see package contested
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
//
// # Invariants
//
//   - Every disk has a copy of node.json, and the newest copy decides (DK1). No disk is special.
//   - A store counts as whole only where that copy places it, on a disk that has missed no round of
//     writing (DK2). Any other store is an older copy: its shard has lost data of unknown extent
//     (D1, D2). A store that is replaced is never used again, or it would revive older promises.
//   - A shard that has changed disks serves only after the node has recorded a new start (DK3).
//     Otherwise the lost disk, started alone, would pass for whole. See identity.Keeper.
//   - A disk that is full, or hangs while the node runs, is not lost (DK4). The rounds that it
//     cannot take do not count as missed; see writeRound.
package datadir

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/meta/identity"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst/vfs"
)

// Set is the data directories of a node. It is safe for concurrent use once SetShards has returned.
type Set struct {
	Inc     protocol.Incarnation
	Cluster wire.ClusterID // zero until the first Save
	// Home is the directory for the node's other files, such as its events: the one that the node
	// has had longest, among those that worked at startup.
	Home string

	options Options
	disks   []*Disk  // the home comes before all that work
	absent  []member // disks of the last run that no given directory holds
	losing  slowlock.Mutex
	places  atomic.Pointer[[]*Disk] // by shard; a change replaces the slice

	// mu is held while writing. Once the node serves, only a renewal and a shard that has lost its
	// disk take it, and a disk that hangs holds them up for Options.HungAfter at most.
	mu  slowlock.Mutex
	rec record

	step func() // lets tests crash the process after each durable change
}

// Open locks the directories and reads their identity. It creates missing directories, and writes
// only lock files and probes. A directory that is unusable or hangs counts as lost if another one
// has the identity.
func Open(paths []string, node protocol.NodeID, options Options) (*Set, error) {
	if options.FS == nil {
		options.FS = vfs.OS
	}
	s := &Set{options: options, step: func() {}}
	for _, p := range paths {
		abs, err := filepath.Abs(p)
		if err != nil {
			return nil, fmt.Errorf("node: data directory %s: %w", p, err)
		}
		s.disks = append(s.disks, &Disk{given: p, member: member{Path: abs},
			unlock: func() error { return nil }})
	}
	err := s.open(node)
	if err == nil {
		s.resolve()
		err = s.checkNoneForgotten()
	}
	if err != nil {
		_ = s.Close() // the first error is the one that counts
		return nil, err
	}
	s.Inc = protocol.Incarnation(hexID(s.rec.Incarnation))
	s.Cluster = wire.ClusterID(hexID(s.rec.Cluster))
	s.Home = s.working()[0].given
	return s, nil
}

// checkNoneForgotten refuses to go on without a disk that has shards and is still in its place. A
// mistake in the configuration reaches all nodes, and would make them all give up their copies.
func (s *Set) checkNoneForgotten() error {
	for _, m := range s.absent {
		if slices.ContainsFunc(s.disks, func(d *Disk) bool { return d.Path == m.Path }) {
			continue // it is given, and may hang
		}
		if r, err := readRecord(m.Path); err == nil && r.Layout.Disk == m.ID {
			return fmt.Errorf("node: data directory %s holds shards of this node, but is not given: add it with "+
				"--extra-dir. To remove that disk, unmount it first, on one node at a time", m.Path)
		}
	}
	return nil
}

func (s *Set) open(node protocol.NodeID) error {
	var blank []*Disk
	var failed error
	for _, d := range s.disks {
		if err := s.greet(d); err != nil {
			if !s.Lose(d, err) {
				return err
			}
			failed = cmp.Or(failed, err)
		} else if _, err := os.Stat(filepath.Join(d.given, IdentityName)); errors.Is(err, fs.ErrNotExist) {
			blank = append(blank, d)
		} else if err := d.open(node, s.disks); err != nil && !s.Lose(d, err) {
			return err
		} else {
			failed = cmp.Or(failed, err)
		}
	}
	newest, err := s.newest()
	switch {
	case err != nil:
		return err
	case newest != nil:
		s.rec = *newest
	case failed != nil:
		return failed // a new incarnation would abandon whatever that disk still holds
	default:
		s.rec = record{Format: formatOne, Node: node, Incarnation: protocol.Incarnation(random()).String()}
	}
	for _, d := range blank {
		if err := s.openBlank(d, node); err != nil && (newest == nil || !s.Lose(d, err)) {
			return err
		}
	}
	return nil
}

// openBlank opens a directory that has no record. It leaves a bare mount point alone, because the
// node would fill the system's disk, and the next mount would hide what it wrote.
func (s *Set) openBlank(d *Disk, node protocol.NodeID) error {
	was, known := s.rec.Layout.at(d.Path)
	if len(d.Mount) < len(was.Mount) {
		return errUnusable{fmt.Errorf("nothing is mounted at %s", was.Mount)}
	}
	err := d.open(node, s.disks)
	if known && errors.Is(err, fs.ErrPermission) {
		return errUnusable{err}
	}
	return err
}

// newest returns the record that decides (DK1), or nil if no disk has one.
func (s *Set) newest() (newest *record, err error) {
	for i, d := range s.disks {
		if d.found == nil {
			continue
		}
		for _, o := range s.disks[:i] {
			switch a, b := o.found, d.found; {
			case a == nil:
			case a.Cluster != b.Cluster || a.Incarnation != b.Incarnation:
				return nil, fmt.Errorf("node: data directories %s (cluster %s, incarnation %s) and %s (cluster %s, "+
					"incarnation %s) do not belong together: leave out the one that is not this node's, and keep it",
					o.given, a.Cluster, a.Incarnation, d.given, b.Cluster, b.Incarnation)
			case o.ID == d.ID:
				return nil, fmt.Errorf("node: one of the data directories %s and %s is a copy of the other: "+
					"leave out the copy. A new disk must be empty", o.given, d.given)
			}
		}
		if l := &d.found.Layout; newest == nil || cmp.Or(cmp.Compare(l.Registrations, newest.Layout.Registrations),
			cmp.Compare(l.Rounds, newest.Layout.Rounds)) > 0 {
			newest = d.found
		}
	}
	return newest, nil
}

// random returns a random number other than zero.
func random() (n uint64) {
	var b [8]byte
	for ; n == 0; n = binary.LittleEndian.Uint64(b[:]) {
		_, _ = rand.Read(b[:]) // it never fails
	}
	return n
}

func nonce() string { return fmt.Sprintf("%016x", random()) }

// Several reports whether the node has, or has ever had, more than one directory.
func (s *Set) Several() bool { return s.rec.Format == formatSeveral }

// Shards returns the number of stores that the node must have.
func (s *Set) Shards() int { return s.rec.Shards }

// Identity describes the directories for package identity.
func (s *Set) Identity() identity.Directory {
	s.mu.Lock()
	defer s.mu.Unlock()
	return identity.Directory{Path: s.Home, Node: s.rec.Node, Incarnation: s.Inc, Cluster: uint64(s.Cluster),
		Start: s.rec.Start, Previous: s.rec.Previous, Revision: s.rec.Revision}
}

// Save makes a new identity durable. The first call binds the directories to the cluster (step 1).
func (s *Set) Save(id identity.Directory) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Cluster == 0 {
		s.Cluster = wire.ClusterID(id.Cluster)
	}
	if s.Several() && id.Revision != s.rec.Revision {
		s.rec.Layout.Registrations++
	}
	s.rec.Cluster = s.Cluster.String()
	s.rec.Start = id.Start
	s.rec.Previous = id.Previous
	s.rec.Revision = id.Revision
	return s.write()
}

// SetShards records the number of stores and the latest loss of each (step 3).
func (s *Set) SetShards(losses []uint32) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	same := true
	for i, l := range losses {
		same = same && s.loss(i) == l
	}
	if s.rec.Shards >= len(losses) && same {
		return nil
	}
	s.rec.Shards = max(s.rec.Shards, len(losses))
	if !same {
		s.rec.Losses = losses
	}
	return s.write()
}

// SetLoss records the latest loss of one shard, whose store was created while the node runs.
func (s *Set) SetLoss(shard int, loss uint32) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setLoss(shard, loss)
	return s.write()
}

func (s *Set) loss(shard int) uint32 {
	if shard < len(s.rec.Losses) {
		return s.rec.Losses[shard]
	}
	return 0
}

func (s *Set) setLoss(shard int, loss uint32) {
	s.rec.Losses = append(s.rec.Losses, make([]uint32, max(0, shard+1-len(s.rec.Losses)))...)
	s.rec.Losses[shard] = loss
}

// write replaces node.json on all disks. If one fails, a further round tells the others.
func (s *Set) write() error {
	for {
		if d, err := s.writeRound(); err == nil || !s.Lose(d, err) {
			return err
		}
	}
}

// writeRound returns the disk on which it has failed. New disks come last. If one came first, a
// crash could leave the newest record beside a directory that an earlier release still runs on.
//
// A disk that is full or hangs lags behind (DK4). Its write may still land at any time, so it holds
// either the round before or this one. Both count as whole. Later records therefore keep this
// round's nonce until every disk has taken one.
func (s *Set) writeRound() (*Disk, error) {
	l := &s.rec.Layout
	disks := s.working()
	if s.Several() {
		l.Rounds++
		l.Disks = nil
		l.Places = []string{}
		if !slices.ContainsFunc(disks, func(d *Disk) bool { return d.lagging }) {
			l.Round = nonce()
		}
		for _, d := range s.disks {
			if slices.Contains(disks, d) {
				l.Disks = append(l.Disks, d.member)
			} else {
				l.Disks = append(l.Disks, member{Path: d.Path, Mount: d.Mount})
			}
		}
		for _, d := range s.placed()[:s.rec.Shards] {
			l.Places = append(l.Places, d.ID)
		}
	}
	var passed []error // why disks lag
	for _, d := range disks {
		err := s.writeTo(d)
		switch {
		case err == nil:
			d.Before = l.Round
			d.lagging = false
			s.step()
		case IsTrouble(err) && d.Before != "":
			d.lagging = true
			passed = append(passed, err)
		case IsTrouble(err) && d.found == nil && s.Several():
			return d, errUnusable{err} // a new disk holds no records
		default:
			return d, err
		}
	}
	if len(passed) == len(disks) {
		return disks[0], errors.Join(passed...)
	}
	return nil, nil
}

// writeTo writes the record to one disk.
func (s *Set) writeTo(d *Disk) error {
	s.rec.Layout.Disk = d.ID
	body, err := json.MarshalIndent(s.rec, "", " ")
	if err != nil {
		return err
	}
	several := s.Several()
	return s.call(d, func() error {
		if several {
			if err := d.checkStillThere(); err != nil {
				return err
			}
		}
		return d.writeRecord(append(body, '\n'))
	})
}

// WriteFile replaces a file in the home directory atomically and durably. If the home is lost, the
// directory that will succeed it gets the file.
func (s *Set) WriteFile(name string, body []byte) error {
	home := s.working()[0]
	return s.call(home, func() error { return home.writeFile(name, body) })
}

// Working returns the directories that are not lost.
func (s *Set) Working() (paths []string) {
	for _, d := range s.working() {
		paths = append(paths, d.given)
	}
	return paths
}

// Close releases the directories, except those on which a write may still be under way: the given
// ones, and those that hang. They stay locked until the process ends.
func (s *Set) Close(busy ...*Disk) error {
	var errs []error
	for _, d := range s.working() {
		if d.HungFor() == 0 && !slices.Contains(busy, d) {
			errs = append(errs, d.unlock())
		}
	}
	return errors.Join(errs...)
}

// Stores lists the stores of the node that owns dir, on all its disks as they were last mounted. It
// takes no lock and changes nothing.
func Stores(dir string) (stores []string) {
	r, err := readRecord(dir)
	if err != nil {
		return nil
	}
	for i := range r.Shards {
		d := Disk{given: dir}
		if l := &r.Layout; r.Format == formatSeveral && l.Places[i] != l.Disk {
			at := slices.IndexFunc(l.Disks, func(m member) bool { return m.ID == l.Places[i] })
			if at < 0 {
				continue
			}
			d.given = l.Disks[at].Path
		}
		stores = append(stores, d.shardDir(i))
	}
	return stores
}
