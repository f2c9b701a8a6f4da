package mount

import (
	"context"
	"crypto/rand"
	"encoding/json"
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
	// Parents are the logs in which this one, a fork, may have a pin.
	Parents []uint64 `json:"parents,omitempty"`
}

// pin keeps the objects of a checkpoint for as long as a fork exists.
type pin struct {
	Fork     string       `json:"fork"`
	ID       uint64       `json:"id"`
	Manifest manifestName `json:"manifest"`
}

// decodeIndex takes the result of a read. A missing or damaged index is no error, and has version
// 0.
func (o objects) decodeIndex(text []byte, failure error) (x index, _ error) {
	switch {
	case failure != nil && !objstore.Lost(failure):
		return x, failure
	case json.Unmarshal(text, &x) != nil:
		return index{}, nil
	case x.Version > indexVersion:
		return x, fmt.Errorf("%w: %s has version %d, and this release knows only %d",
			ErrWrongLog, o.Key(indexName), x.Version, indexVersion)
	}
	return x, nil
}

// readIndex outlasts an outage of up to storePatience.
func (o objects) readIndex(ctx context.Context) (index, error) {
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	text, _, err := o.Plain().Get(ctx, indexName, partBytes)
	return o.decodeIndex(text, err)
}

// updateIndex applies change, and returns the stored result. After a conflict or a lost reply, it
// reads the index and calls change again, which must therefore be idempotent.
func (o objects) updateIndex(ctx context.Context, change func(*index) error) (x index, err error) {
	err = o.Plain().Update(ctx, indexName, func(text []byte, lost error) (_ []byte, err error) {
		if x, err = o.decodeIndex(text, lost); err != nil {
			return nil, err
		}
		before := x.encode()
		if err := change(&x); err != nil {
			return nil, err
		}
		x.Version = indexVersion
		if slices.Equal(x.encode(), before) {
			return nil, nil
		}
		x.Nonce = rand.Text()
		return x.encode(), nil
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
		deleted, _ := client.IsDeleted(ctx, btrlog.LogID(p.ID)) // It is false after an error.
		return deleted
	})
}
