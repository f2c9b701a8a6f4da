// Package hazard names the set-ups that look safe and are not. A node refuses each one, unless its
// operator accepts it by name.
package hazard

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Name is the word by which an operator accepts a hazard.
type Name string

// The hazards.
const (
	OneMachine Name = "one-machine" // one machine has a whole write quorum of a log
	Tmpfs      Name = "tmpfs"       // a directory is in memory
	NoBarrier  Name = "nobarrier"   // a file system keeps flushes from its disk
	NFS        Name = "nfs"         // a directory is on a network file system
	MinIO      Name = "minio"       // the object store ignores write conditions while its drives fail
)

// Set is some of the hazards.
type Set []Name

// All returns every hazard.
func All() Set { return Set{OneMachine, Tmpfs, NoBarrier, NFS, MinIO} }

// Has reports whether the set has the hazard.
func (s Set) Has(n Name) bool { return slices.Contains(s, n) }

// String lists the names as the flag takes them.
func (s Set) String() string {
	names := make([]string, len(s))
	for i, n := range s {
		names[i] = string(n)
	}
	return strings.Join(names, ",")
}

// AllBut returns the hazards that the words do not name. It fails if a word names none.
func AllBut(words []string) (Set, error) {
	rest := All()
	for _, word := range words {
		if !All().Has(Name(word)) {
			return nil, fmt.Errorf("%q is not known; the names are %s", word, All())
		}
		rest = slices.DeleteFunc(rest, func(n Name) bool { return n == Name(word) })
	}
	return rest, nil
}

// Advice gives the safe next step, and then the way to accept the hazard.
func (n Name) Advice() string {
	step, occasion := "use a directory on a local disk", "a trial"
	switch n {
	case OneMachine:
		step = "run the nodes on separate machines, or give each its own --host-id if they only appear to share one"
	case NoBarrier:
		step = "mount the file system without that option"
	case NFS:
		step = "keep each node's directory on a local disk, and the object store in a bucket"
	case MinIO:
		step, occasion = "use another object store", "a trial, or a build with the repair of minio#21603"
	case Tmpfs:
	}
	return fmt.Sprintf("%s. For %s, start the nodes with --accept-unsafe %s", step, occasion, n)
}

// Found is a hazard in a node's set-up.
type Found struct {
	Name Name   `json:"name"`
	Why  string `json:"why"` // what is unsafe, and what it would cost
	// Step, if not empty, takes the place of the name's advice.
	Step string `json:"step,omitempty"`
}

// Advice gives the safe next step.
func (f Found) Advice() string { return cmp.Or(f.Step, f.Name.Advice()) }

// Barring returns the names of the findings that keep new logs off a node. A node reports
// OneMachine only if it cannot tell its machine, and may well be alone there.
func Barring(found []Found) (names Set) {
	for _, f := range found {
		if f.Name != OneMachine && !names.Has(f.Name) {
			names = append(names, f.Name)
		}
	}
	return names
}
