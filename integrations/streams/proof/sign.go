package proof

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// Signer is a sink that extends a log's tree, and signs a checkpoint after each batch. Export to it
// with [export.Options.Stored], and without a filter. It refuses to continue a tree that it cannot
// trace to one of its keys and to Kept.
type Signer struct {
	Client *btrlog.Client
	// Key is a secret key from [note.GenerateKey].
	Key string
	// OldKeys are the public keys that were in use before.
	OldKeys []string
	// Kept is the last checkpoint that Keep has saved, if any.
	Kept []byte
	// Keep, if not nil, saves each new checkpoint outside the object store. Without it, a signer
	// that starts after a rollback could sign a second history.
	Keep func(signed []byte) error
	// RestartAtGap accepts one gap, by its first LSN. If the tree ends just before it and that
	// record is trimmed or lost, a new tree begins behind the gap. The old tree's checkpoints stay
	// valid. Later ones have another First and do not cover its records, so keep its last one too.
	RestartAtGap btrlog.LSN
	// CrossGaps accepts a store that has fallen behind Kept, if an operator has since given up the
	// end of the log, as after a restore from an older copy of the bucket. A new tree then begins
	// behind that gap. Set it together with [export.Options.CrossGaps].
	CrossGaps bool

	// tree is as large as the last checkpoint that this signer has read or published.
	tree *tree
	// version lets a write succeed only while the store has that checkpoint, so that of two signers
	// only one can extend it.
	version own.Version
}

// Resume implements [export.Sink].
func (s *Signer) Resume(ctx context.Context, log btrlog.LogInfo) (btrlog.LSN, error) {
	public, err := PublicKey(s.Key)
	if err != nil {
		return 0, err
	}
	// The mirror gives a copy the tree of its original, which would lack what is signed here.
	if err := cmp.Or(export.Durable(log), log.CheckWritable()); err != nil {
		return 0, err
	}
	f := folderOf(s.Client, log.ID)
	keys := append([]string{public}, s.OldKeys...)
	c := Checkpoint{Log: log.Name, ID: log.ID, First: log.TrimBefore, Last: log.TrimBefore - 1}
	signed, version, err := f.read(ctx, checkpointName)
	s.version = version
	if err == nil {
		c, err = Open(signed, keys...)
	} else if errors.Is(err, objstore.ErrNotFound) {
		c.Root, err = tlog.TreeHash(0, nil)
	}
	if err == nil && (c.ID != log.ID || c.Log != log.Name) {
		err = mismatch("the store has the checkpoint of %s", c.origin())
	}
	if err != nil {
		return 0, err
	}
	s.tree = newTree(ctx, f, c)
	if err := s.checkKept(ctx, keys); err != nil {
		behind := s.behindRollback(log, keys)
		if behind == 0 || !errors.Is(err, ErrMismatch) {
			return 0, err
		}
		if c.First < behind {
			// The store's tree must not grow. Nothing shows that the log's next records are those
			// that the kept checkpoint has signed.
			return behind, s.restartAt(ctx, signed, behind)
		}
	}
	// An empty checkpoint fixes the first LSN before there are tiles. A new key signs at once.
	if _, err = Open(signed, public); err != nil {
		err = s.publish(ctx, c)
	} else {
		err = s.keep(signed)
	}
	if err == nil && s.RestartAtGap == c.Last+1 {
		err = s.restart(ctx)
	}
	return s.tree.Last + 1, err
}

// checkKept fails unless the store still has everything that s.Kept fixes. It thus notices a
// rollback, which the signatures in the store cannot show.
func (s *Signer) checkKept(ctx context.Context, keys []string) (err error) {
	stored := s.tree.Checkpoint
	kept := stored
	if s.Kept != nil {
		if kept, err = Open(s.Kept, keys...); err != nil {
			return fmt.Errorf("the kept checkpoint: %w", err)
		}
	}
	if kept.ID == stored.ID && kept.Last < stored.First && kept.First < stored.First { // of a tree that has ended
		if _, err := treeFor(ctx, s.Client, kept); err != nil {
			return err
		}
		kept = stored
	}
	if err := s.tree.extends(kept); err != nil {
		return s.unlessOvertaken(ctx, err)
	}
	return nil
}

// unlessOvertaken returns [export.ErrRetry] in place of err if another signer has extended the
// tree. That signer has deleted the partial tiles that this one needs, which is no sign of
// tampering.
func (s *Signer) unlessOvertaken(ctx context.Context, err error) error {
	signed, _, _ := s.tree.read(ctx, checkpointName)
	if now, _ := Parse(signed); now.Last > s.tree.Last {
		return export.ErrRetry
	}
	return err
}

func (s *Signer) keep(signed []byte) error {
	s.Kept = signed
	if s.Keep != nil {
		return s.Keep(signed)
	}
	return nil
}

// publish signs c and makes it the store's checkpoint. It calls Keep only after that. A kept
// checkpoint that the store lacks would look like a rollback.
func (s *Signer) publish(ctx context.Context, c Checkpoint) error {
	signer, err := note.NewSigner(s.Key)
	if err != nil {
		return err
	}
	signed, err := note.Sign(&note.Note{Text: c.text()}, signer)
	if err != nil {
		return err
	}
	version, err := s.tree.Swap(ctx, checkpointName, signed, s.version)
	if errors.Is(err, objstore.ErrPrecondition) {
		return fmt.Errorf("%w: the checkpoint has changed; is a second signer running?", export.ErrRetry)
	} else if err != nil {
		return err
	}
	s.tree.Checkpoint = c
	s.version = version
	return s.keep(signed)
}

// growth is a tree and the hashes that a batch adds to it.
type growth struct {
	old    *tree
	stored int64 // hashes in the old tree
	added  []tlog.Hash
}

// ReadHashes implements [tlog.HashReader]. It asks the old tree for all its hashes at once.
func (g *growth) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	var earlier []int64
	for _, x := range indexes {
		if x < g.stored {
			earlier = append(earlier, x)
		}
	}
	old, err := g.old.ReadHashes(earlier)
	if err != nil {
		return nil, err
	}
	hashes := make([]tlog.Hash, len(indexes))
	for i, x := range indexes {
		if x < g.stored {
			hashes[i] = old[0]
			old = old[1:]
		} else {
			hashes[i] = g.added[x-g.stored]
		}
	}
	return hashes, nil
}

// Write implements [export.Sink]. It returns when the store has a signed checkpoint up to b.Last.
func (s *Signer) Write(ctx context.Context, b export.Batch) (err error) {
	t := s.tree
	if b.Lost && b.First == t.Last+1 {
		t.ctx = ctx
		return s.restartAt(ctx, s.Kept, b.Last+1)
	}
	if b.First != t.Last+1 || len(b.Records) != int(b.Last-t.Last) {
		return fmt.Errorf("%w: a tree needs every record, so it cannot stand behind a filter", btrlog.ErrInvalid)
	}
	t.ctx = ctx
	g := &growth{old: t, stored: tlog.StoredHashCount(t.size()), added: make([]tlog.Hash, 0, 2*len(b.Records)+64)}
	for i, r := range b.Records {
		hashes, err := tlog.StoredHashesForRecordHash(t.size()+int64(i), leafOf(r).hash(), g)
		if err != nil {
			return s.unlessOvertaken(ctx, err)
		}
		g.added = append(g.added, hashes...)
	}
	next := t.Checkpoint
	next.Last = b.Last
	next.Root, err = tlog.TreeHash(next.size(), g)
	tiles := tlog.NewTiles(tileHeight, t.size(), next.size())
	data := make([][]byte, len(tiles))
	for i := 0; i < len(tiles) && err == nil; i++ {
		data[i], err = tlog.ReadTileData(tiles[i], g)
	}
	if err != nil {
		return s.unlessOvertaken(ctx, err)
	}
	// The new tiles come first, and the old ones go last. In any other order, a crash could leave a
	// checkpoint without its proofs.
	before := t.size()
	if err := t.putTiles(tiles, data); err != nil {
		return err
	}
	if err := s.publish(ctx, next); err != nil {
		return err
	}
	t.SaveTiles(tiles, data)
	t.dropPartialTiles(before)
	return nil
}

// putTiles stores several tiles at once, and returns when all requests have ended.
func (t *tree) putTiles(tiles []tlog.Tile, data [][]byte) error {
	var puts sync.WaitGroup
	errs := make([]error, len(tiles))
	slots := make(chan struct{}, 8)
	for i, tile := range tiles {
		slots <- struct{}{}
		puts.Go(func() {
			defer func() { <-slots }()
			errs[i] = t.putTile(tile, data[i])
		})
	}
	puts.Wait()
	return errors.Join(errs...)
}

// putTile never replaces a tile, so a stale signer cannot harm a newer tree. It accepts an existing
// tile with the same content, which an earlier attempt or another signer has written.
func (t *tree) putTile(tile tlog.Tile, data []byte) error {
	name := t.own(tile.Path())
	_, err := t.Swap(t.ctx, name, data, own.Version{})
	if !errors.Is(err, objstore.ErrPrecondition) {
		return err
	}
	stored, _, err := t.read(t.ctx, name)
	switch {
	case errors.Is(err, objstore.ErrNotFound): // a signer that is ahead has dropped it
		return export.ErrRetry
	case err != nil:
		return err
	case !bytes.Equal(stored, data):
		return mismatch("%s was written for other records than the log has now", t.Key(name))
	}
	return nil
}

// dropPartialTiles deletes the tiles at the edge of an earlier size, where the tree has grown.
func (t *tree) dropPartialTiles(before int64) {
	// Both numbers count the hashes of one level. A level has one for each full tile below it.
	now := t.size()
	for level := 0; before != now; level++ {
		tile := tlog.Tile{H: tileHeight, L: level, N: before >> tileHeight, W: int(before % (1 << tileHeight))}
		if tile.W > 0 {
			delete(t.tiles, tile)
			_ = t.Remove(t.ctx, t.own(tile.Path())) // one that stays only takes space
		}
		before >>= tileHeight
		now >>= tileHeight
	}
}
