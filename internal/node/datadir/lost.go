package datadir

import (
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/meta/identity"
)

// Lose stops using a disk if err shows that it has failed, and another disk works. It reports
// whether the disk is now lost. Other errors must stop the node: a lack of descriptors or a bug may
// strike all nodes at once, and must not make them all give up their copies.
func (s *Set) Lose(d *Disk, err error) bool {
	failed := errors.As(err, new(errUnusable)) ||
		slices.ContainsFunc(deviceErrors, func(e error) bool { return errors.Is(err, e) })
	if !failed && errors.Is(err, fs.ErrNotExist) && d.info != nil {
		failed = d.checkStillThere() != nil
	}
	s.losing.Lock()
	defer s.losing.Unlock()
	if failed && d.Lost() == nil && len(s.working()) > 1 {
		d.lost.Store(&err)
		_ = d.unlock() // so that the operator can unmount the disk
	}
	return d.Lost() != nil
}

// working returns the disks that are not lost. There is always one.
func (s *Set) working() []*Disk {
	return slices.DeleteFunc(slices.Clone(s.disks), func(d *Disk) bool { return d.Lost() != nil })
}

// Condition says whether the node uses a directory.
type Condition string

// The conditions of a directory. The last two are reported until the node stops.
const (
	InUse    Condition = "in_use"
	Lost     Condition = "lost"     // it is given, but has failed or is not mounted
	Replaced Condition = "replaced" // it is in use, but was empty or another disk at startup
	LeftOut  Condition = "left_out" // it had shards, and is no longer given
)

// State describes a directory.
type State struct {
	Dir       string    `json:"dir"`
	Condition Condition `json:"condition"`
	Why       string    `json:"why,omitempty"` // for Lost
	Shards    []int     `json:"shards,omitempty"`
	// Mount is the mount point of its file system.
	Mount string `json:"mount,omitempty"`
	// Kept lists the older stores in it. The node does not use them, and the operator deletes them.
	Kept []string `json:"kept,omitempty"`
	// HungForMS, if not zero, is how long the disk has not answered. Full means that its file
	// system has no space left. The disk stays in use in both cases.
	HungForMS int64 `json:"hung_for_ms,omitempty"`
	Full      bool  `json:"full,omitempty"`
}

// States describes all directories, beginning with those of Disks. It does not wait for any disk.
func (s *Set) States() (states []State) {
	for _, d := range s.disks {
		st := State{Dir: d.Path, Condition: InUse, Mount: d.Mount, Kept: d.kept}
		for i, at := range s.placed() {
			if at == d {
				st.Shards = append(st.Shards, i)
			}
		}
		if err := d.Lost(); err != nil {
			st.Condition = Lost
			st.Why = strings.TrimPrefix(firstLine(err), "node: ")
			st.Kept = nil
		} else {
			st.HungForMS = d.HungFor().Milliseconds()
			st.Full = d.Full()
		}
		states = append(states, st)
	}
	for _, m := range s.absent {
		if i := slices.IndexFunc(states, func(st State) bool { return st.Dir == m.Path }); i < 0 {
			states = append(states, State{Dir: m.Path, Condition: LeftOut})
		} else if states[i].Condition == InUse {
			states[i].Condition = Replaced
		}
	}
	return states
}

// firstLine also drops the advice for a node with one directory.
func firstLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	line, _, _ = strings.Cut(line, ". "+identity.StartAnew)
	return line
}
