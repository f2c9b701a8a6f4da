package proof

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

const (
	// tileHeight makes a full tile 128 KiB, so a tree costs one PUT for 4,096 records.
	tileHeight     = 12
	checkpointName = "checkpoint"
)

// Folder has the trees of all logs, in the cluster's object store.
const Folder = "proofs"

// folder has one log's trees. They are public, and so never encrypted.
type folder struct{ own.Objects }

// folderOf repeats no request. The exporter resumes its signer, and an auditor gets the error.
func folderOf(client *btrlog.Client, id btrlog.LogID) folder {
	f := folder{Objects: own.PlainObjects(client, id, Folder)}
	f.Patience = own.Once
	return f
}

func (f folder) read(ctx context.Context, name string) ([]byte, own.Version, error) {
	return f.Get(ctx, name, tlog.HashSize<<tileHeight)
}

// Latest returns the newest signed checkpoint that the store shows. Pass it to [Open].
func Latest(ctx context.Context, client *btrlog.Client, log btrlog.LogID) ([]byte, error) {
	signed, _, err := folderOf(client, log).read(ctx, checkpointName)
	return signed, err
}

// tree reads hashes, and checks each tile against its checkpoint. A tile is an object with up to
// 4,096 neighbouring hashes of one level. Those at the tree's right edge are partial, and have
// their width in their name. So no tile ever changes.
type tree struct {
	ctx context.Context // of the call in progress, because package tlog passes none
	folder
	Checkpoint
	tiles map[tlog.Tile][]byte // that were checked
}

func newTree(ctx context.Context, f folder, c Checkpoint) *tree {
	return &tree{ctx: ctx, folder: f, Checkpoint: c, tiles: map[tlog.Tile][]byte{}}
}

// own returns the name of an object of this tree. A log gets a new tree after each gap.
func (c Checkpoint) own(name string) string { return fmt.Sprintf("%d/%s", c.First, name) }

// Height implements [tlog.TileReader].
func (*tree) Height() int { return tileHeight }

// ReadTiles returns tiles from the cache or the store. Package tlog checks them, and only then
// passes them to SaveTiles.
func (t *tree) ReadTiles(tiles []tlog.Tile) (data [][]byte, err error) {
	data = make([][]byte, len(tiles))
	for i, tile := range tiles {
		data[i] = t.tiles[tile]
		if data[i] != nil {
			continue
		}
		if data[i], _, err = t.read(t.ctx, t.own(tile.Path())); err != nil {
			return nil, err
		}
	}
	return data, nil
}

// SaveTiles keeps the partial tiles for good, because the signer deletes them when the tree grows.
func (t *tree) SaveTiles(tiles []tlog.Tile, data [][]byte) {
	if len(t.tiles) > 32 {
		maps.DeleteFunc(t.tiles, func(tile tlog.Tile, _ []byte) bool { return tile.W == 1<<tileHeight })
	}
	for i, tile := range tiles {
		t.tiles[tile] = data[i]
	}
}

// ReadHashes returns only hashes that lead to the checkpoint's root. A tile that is wrong or
// missing gives [ErrMismatch]; an outage or a refusal does not.
func (t *tree) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	if len(indexes) == 0 {
		return nil, nil
	}
	hashes, err := tlog.TileHashReader(tlog.Tree{N: t.size(), Hash: t.Root}, t).ReadHashes(indexes)
	if err != nil && !objstore.Retryable(err) && !errors.Is(err, objstore.ErrDenied) && t.ctx.Err() == nil {
		return nil, mismatch("the tree under %s is changed or incomplete: %v", t.Key(t.own("")), err)
	}
	return hashes, err
}

// extends fails unless the tree has everything that an earlier checkpoint has.
func (t *tree) extends(earlier Checkpoint) error {
	switch {
	case t.origin() != earlier.origin():
		return mismatch("the store has the tree %s instead of %s", t.origin(), earlier.origin())
	case t.Last < earlier.Last:
		return mismatch("the store was rolled back: its tree ends at LSN %d, the checkpoint at %d", t.Last,
			earlier.Last)
	}
	root, err := tlog.TreeHash(earlier.size(), t)
	if err == nil && root != earlier.Root {
		return mismatch("the store has another history up to LSN %d", earlier.Last)
	}
	return err
}

// treeFor returns the store's tree, whose first part is the trusted checkpoint's. It need not check
// who has signed the rest, so a checkpoint outlives its key.
func treeFor(ctx context.Context, client *btrlog.Client, trusted Checkpoint) (t *tree, failure error) {
	for range 10 { // the signer may replace the checkpoint, and delete its partial tiles
		signed, err := Latest(ctx, client, trusted.ID)
		if now, invalid := Parse(signed); invalid == nil && now.First != trusted.First {
			// The log has a new tree. The trusted one has ended, and has its last checkpoint beside
			// it.
			signed, _, err = folderOf(client, trusted.ID).read(ctx, trusted.own(checkpointName))
		}
		if errors.Is(err, objstore.ErrNotFound) {
			return nil, mismatch("the store was rolled back, or is another: it has no tree %s", trusted.origin())
		} else if err != nil {
			return nil, err
		}
		latest, err := Parse(signed)
		if err != nil {
			return nil, mismatch("the store's checkpoint is damaged")
		}
		if t != nil && latest == t.Checkpoint {
			break // nothing has changed, so the failure was no race with the signer
		}
		t = newTree(ctx, folderOf(client, trusted.ID), latest)
		if failure = t.extends(trusted); failure == nil {
			break
		}
	}
	return t, failure
}
