package mount

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

const (
	indexName    = "index.json"
	indexVersion = 1
)

// index is the only object of a mount that changes, and only by conditional writes. It orders forks
// against collection: a fork cannot append to its parent's log without fencing the parent.
type index struct {
	Version int    `json:"version"` // 0 if the object is missing or damaged
	Nonce   string `json:"nonce"`   // keeps an ETag from repeating
	// Latest is the LSN of a recent checkpoint record. It only saves a scan of the log.
	Latest uint64 `json:"latest"`
	// Floor is the cut of the oldest checkpoint that a new fork may pin.
	Floor uint64 `json:"floor"`
	// Spare is set if an earlier index was lost. Unknown forks may use the objects up to this cut.
	Spare uint64 `json:"spare,omitempty"`
	Pins  []pin  `json:"pins,omitempty"`
}

// pin keeps the objects of a checkpoint for as long as a fork exists.
type pin struct {
	Fork     string       `json:"fork"`
	ID       uint64       `json:"id"`
	Manifest manifestName `json:"manifest"`
}

// loadIndex returns the index, and the condition under which it may be replaced. A missing or
// damaged index is no error, and has version 0.
func (o objects) loadIndex(ctx context.Context) (index, objstore.Condition, error) {
	var x index
	text, info, err := objstore.ReadAll(ctx, o.store, o.key(indexName), partBytes)
	if errors.Is(err, objstore.ErrDamaged) {
		info, err = o.store.Head(ctx, o.key(indexName))
	}
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return x, objstore.IfAbsent(), nil
	case json.Unmarshal(text, &x) != nil:
		x = index{}
	case x.Version > indexVersion:
		err = fmt.Errorf("%w: %s has version %d, and this release knows only %d",
			ErrWrongLog, o.key(indexName), x.Version, indexVersion)
	}
	return x, objstore.IfMatch(info.ETag), err
}

// readIndex is like loadIndex, and outlasts an outage of up to storePatience.
func (o objects) readIndex(ctx context.Context) (x index, err error) {
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	err = o.retry(ctx, func(ctx context.Context) (err error) {
		x, _, err = o.loadIndex(ctx)
		return err
	})
	return x, err
}

// updateIndex applies change, and returns the stored result. After a conflict or a lost reply, it
// reads the index and calls change again, which must therefore be idempotent.
func (o objects) updateIndex(ctx context.Context, change func(*index) error) (x index, err error) {
	err = o.retry(ctx, func(ctx context.Context) (err error) {
		var unchanged objstore.Condition
		if x, unchanged, err = o.loadIndex(ctx); err != nil {
			return err
		}
		before := x.encode()
		if err := change(&x); err != nil {
			return err
		}
		x.Version = indexVersion
		if slices.Equal(x.encode(), before) {
			return nil
		}
		x.Nonce = rand.Text()
		_, err = objstore.Write(ctx, o.store, o.key(indexName), x.encode(), nil, unchanged)
		return err
	})
	return x, err
}

func (x *index) encode() []byte {
	text, _ := json.Marshal(x) // These types always encode.
	return text
}

// dropDeadPins forgets the forks that were deleted. A fork's log exists before its pin does. If in
// doubt, the pin stays.
func (x *index) dropDeadPins(ctx context.Context, client *btrlog.Client) {
	x.Pins = slices.DeleteFunc(x.Pins, func(p pin) bool {
		info, err := client.Info(ctx, p.Fork)
		return errors.Is(err, btrlog.ErrDeleted) || err == nil && uint64(info.ID) != p.ID
	})
}
