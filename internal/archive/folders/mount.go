package folders

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A fork shares the chunks of its ancestors. Before it uses them, it sets a pin in each ancestor's
// index, by a conditional write. integrations/mount/FORMAT.md describes the index.

const (
	mountFolder  = "mount"
	indexName    = "index.json"
	indexVersion = 1
	// closedFloor is above every checkpoint, so no new fork can pin one.
	closedFloor = math.MaxInt64
	// maxRaces limits the conditional writes that one change of an index may lose.
	maxRaces = 20
)

// errUnusableIndex means that nobody can tell which forks a mount has.
var errUnusableIndex = errors.New("its index is missing or unreadable, so a fork may need it")

// mountIndex has the fields of version 1.
type mountIndex struct {
	Version int      `json:"version"`
	Nonce   string   `json:"nonce"`
	Latest  uint64   `json:"latest"`
	Floor   uint64   `json:"floor"`
	Spare   uint64   `json:"spare,omitempty"`
	Pins    []pin    `json:"pins,omitempty"`
	Parents []uint64 `json:"parents,omitempty"`

	object objstore.Info
}

type pin struct {
	Fork     string          `json:"fork"`
	ID       uint64          `json:"id"`
	Manifest json.RawMessage `json:"manifest"`
}

// mount sweeps the folder of a deleted mount, unless a fork may share it.
func (w *sweep) mount(ctx context.Context, id protocol.LogID) error {
	prefix := w.prefix(mountFolder, id)
	// The floor comes first, or a fork could pin a checkpoint that is being deleted. A pin that has
	// come before it shows in the result.
	x, err := w.changeIndex(ctx, id, func(x *mountIndex) bool {
		open := x.Floor != closedFloor
		x.Floor = closedFloor
		return open
	})
	if errors.Is(err, errUnusableIndex) {
		return w.spareUnlessEmpty(ctx, prefix, err)
	}
	if err != nil {
		return err
	}
	// The parents come before this index is deleted, because nothing else leads to them.
	if err := w.leaveParents(ctx, id, x.Parents); err != nil {
		return err
	}

	forks, err := w.livingForks(ctx, &x)
	switch {
	case err != nil:
		return err
	case len(forks) > 0:
		w.spare(prefix, "forks share it: "+strings.Join(forks, ", "))
		return nil
	case x.Spare != 0:
		w.spare(prefix, "its list of forks was once lost, so a fork may need it")
		return nil
	}

	// The index goes last, so that a repeated sweep finds the rest.
	if err := w.folder(ctx, mountFolder, id, indexName); err != nil {
		return err
	}
	return w.removeOne(ctx, id, x.object)
}

func (w *sweep) spareUnlessEmpty(ctx context.Context, prefix string, why error) error {
	page, err := w.page(ctx, prefix, "")
	if len(page.Objects) > 0 {
		w.spare(prefix, why.Error())
	}
	return err
}

// livingForks names the forks whose deletion is not on record.
func (w *sweep) livingForks(ctx context.Context, x *mountIndex) (names []string, _ error) {
	for _, p := range x.Pins {
		deleted, err := w.isDeleted(ctx, protocol.LogID(p.ID))
		if err != nil {
			return nil, err
		}
		if !deleted {
			names = append(names, p.Fork)
		}
	}
	return names, nil
}

// leaveParents removes the pins of a deleted fork, and sweeps the parents that are deleted too. A
// fork is younger than its parents, and a pin is removed only once, so this ends.
func (w *sweep) leaveParents(ctx context.Context, fork protocol.LogID, parents []uint64) error {
	if w.forecast != 0 {
		return nil
	}
	for _, number := range parents {
		parent := protocol.LogID(number)
		pinned := false
		_, err := w.changeIndex(ctx, parent, func(x *mountIndex) bool {
			before := len(x.Pins)
			x.Pins = slices.DeleteFunc(x.Pins, func(p pin) bool { return p.ID == uint64(fork) })
			pinned = pinned || len(x.Pins) < before
			return len(x.Pins) < before
		})
		if errors.Is(err, errUnusableIndex) || errors.Is(err, objstore.ErrDenied) {
			continue // a pin of a deleted fork keeps nothing from a sweep
		}
		if err != nil {
			return err
		}
		if !pinned {
			continue
		}

		deleted, err := w.isDeleted(ctx, parent)
		if deleted {
			err = w.mount(ctx, parent)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// changeIndex applies change, and stores the result if that returns true. After a conflict or a
// lost reply, it reads the index and calls change again.
func (w *sweep) changeIndex(ctx context.Context, id protocol.LogID, change func(*mountIndex) bool) (mountIndex, error) {
	key := w.prefix(mountFolder, id) + indexName
	for range maxRaces {
		x, err := w.readIndex(ctx, key)
		if err != nil || !change(&x) || w.forecast != 0 {
			return x, err
		}
		x.Nonce = w.catalog.Nonce()
		body, err := json.Marshal(&x)
		if err != nil {
			return x, err
		}
		err = repeat(ctx, func() error {
			_, err := objstore.Write(ctx, w.store, key, body, nil, objstore.IfMatch(x.object.ETag))
			return err
		})
		if !errors.Is(err, objstore.ErrPrecondition) {
			return x, err
		}
	}
	return mountIndex{}, fmt.Errorf("another program keeps changing %s", key)
}

func (w *sweep) readIndex(ctx context.Context, key string) (x mountIndex, _ error) {
	body, info, err := w.read(ctx, key)
	switch {
	case objstore.Lost(err), errors.Is(err, objstore.ErrTooLarge):
		return x, errUnusableIndex
	case err != nil:
		return x, err
	case json.Unmarshal(body, &x) != nil, x.Version != indexVersion:
		return x, errUnusableIndex
	}
	x.object = info
	return x, nil
}
