package archive

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// doubles finds segment objects whose records another object of the same log and label has (AD2). A
// node that lacked a record, or that took over from a slow one, has written a part of what came
// whole later. The objects of a log are added in the order of a listing.
//
// A double goes only after the other object has been in the store for longer than a listing may lag.
// Otherwise a reader could find neither: the one is gone, and the other is not listed yet.
type doubles struct {
	a     *Archive
	ctx   context.Context
	old   time.Time
	visit func(Garbage) error
	later bool // a double waits until the other object is old enough

	same  []stored // the last objects, which have one label and one first LSN
	cover stored   // the committed object of this label that reaches the highest LSN; zero: none
	// sound is whether the cover was read, undamaged. Reading is put off until a double needs it.
	sound, read bool
}

type stored struct {
	key      Key
	size     int64
	modified time.Time
}

// add notes an object, and visits those before it that are doubles.
func (d *doubles) add(k Key, info objstore.Info) error {
	if len(d.same) > 0 && (d.same[0].key.Label != k.Label || d.same[0].key.First != k.First) {
		if err := d.end(); err != nil {
			return err
		}
	}
	d.same = append(d.same, stored{k, info.Size, info.Modified})
	return nil
}

// end visits the doubles among the last objects.
func (d *doubles) end() error {
	// The object that holds the most comes first; of two that hold the same, the committed one.
	slices.SortFunc(d.same, func(x, y stored) int {
		return cmp.Or(cmp.Compare(y.key.Last, x.key.Last), cmp.Compare(x.key.Kind, y.key.Kind))
	})
	for _, s := range d.same {
		switch c := &d.cover.key; {
		case c.Label != s.key.Label || s.key.Last > c.Last:
			if s.key.Kind == Committed {
				d.cover, d.read = s, false
			}
		case s.key.First == c.First && s.key.Last == c.Last && s.key.Kind == Committed:
			// Neither holds more, so that each could justify the deletion of the other.
		case !d.settled():
			d.later = true
		default:
			sound, err := d.verify()
			if err == nil && sound {
				err = d.visit(Garbage{d.a.KeyString(s.key), s.size, s.key.Log, Doubled, true})
			}
			if err != nil {
				return err
			}
		}
	}
	d.same = d.same[:0]
	return nil
}

// verify reads the cover, with all its checksums and its hash, and reports whether it is sound.
func (d *doubles) verify() (bool, error) {
	if d.read || protocol.Mutated(d.a.o.Rules.TrustListings) {
		return d.sound || protocol.Mutated(d.a.o.Rules.TrustListings), nil
	}
	c := &d.cover
	err := d.a.Verify(d.ctx, &Stored{Key: c.key, Size: c.size, at: &object{key: c.key, size: c.size}})
	d.read, d.sound = true, err == nil
	return d.sound, ignoreBroken(err)
}

// settled reports whether every listing shows the cover by now: the store has had it since before
// old, and this process has seen it for at least Options.Settled, if that is set.
func (d *doubles) settled() bool {
	o := &d.a.o
	if protocol.Mutated(o.Rules.TrustUnlisted) {
		return true
	}
	known := d.cover.modified.IsZero() || d.cover.modified.Before(d.old)
	return known && (o.Elapsed == nil || d.a.covers.age(d.cover.key, o.Elapsed()) >= o.Settled)
}

// coverNotes holds when a process first saw the objects that have doubles.
type coverNotes struct {
	mu   sync.Mutex
	seen map[Key]time.Duration
}

// maxCovers bounds the notes. Beyond it they begin anew, and some doubles stay for longer.
const maxCovers = 4096

// age returns for how long this process has known an object with a double, at the time now.
func (n *coverNotes) age(k Key, now time.Duration) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	first, ok := n.seen[k]
	if !ok {
		if n.seen == nil || len(n.seen) >= maxCovers {
			n.seen = make(map[Key]time.Duration)
		}
		first, n.seen[k] = now, now
	}
	return now - first
}
