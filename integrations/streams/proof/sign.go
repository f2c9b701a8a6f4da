package proof

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/objstore"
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

	tree      *tree
	condition objstore.Condition
}

// Resume implements [export.Sink].
func (s *Signer) Resume(ctx context.Context, log btrlog.LogInfo) (btrlog.LSN, error) {
	own, err := PublicKey(s.Key)
	if err != nil {
		return 0, err
	}
	if err := export.Durable(log); err != nil {
		return 0, err
	}
	f := folderOf(s.Client, log.ID)
	keys := append([]string{own}, s.OldKeys...)
	c := Checkpoint{Log: log.Name, ID: log.ID, First: log.TrimBefore, Last: log.TrimBefore - 1}
	signed, info, err := f.read(ctx, checkpointName)
	s.condition = objstore.IfAbsent()
	if err == nil {
		s.condition = objstore.IfMatch(info.ETag)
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
	kept := c
	s.tree = newTree(ctx, f, c)
	if s.Kept != nil {
		if kept, err = Open(s.Kept, keys...); err != nil {
			return 0, fmt.Errorf("the kept checkpoint: %w", err)
		}
	}
	if kept.ID == c.ID && kept.Last < c.First && kept.First < c.First { // of a tree that has ended
		if _, err := treeFor(ctx, s.Client, kept); err != nil {
			return 0, err
		}
		kept = c
	}
	if err := s.tree.extends(kept); err != nil {
		return 0, s.unlessOvertaken(ctx, err)
	}
	// An empty checkpoint fixes the first LSN before there are tiles. A new key signs at once.
	if _, err = Open(signed, own); err != nil {
		err = s.publish(ctx, c)
	} else {
		err = s.keep(signed)
	}
	if err == nil && s.RestartAtGap == c.Last+1 {
		err = s.restart(ctx)
	}
	return s.tree.Last + 1, err
}

// unlessOvertaken excuses tiles that another signer has deleted.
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

func (s *Signer) publish(ctx context.Context, c Checkpoint) error {
	signer, err := note.NewSigner(s.Key)
	if err != nil {
		return err
	}
	signed, err := note.Sign(&note.Note{Text: c.text()}, signer)
	if err != nil {
		return err
	}
	info, err := objstore.Write(ctx, s.tree.store, s.tree.prefix+checkpointName, signed, nil, s.condition)
	if errors.Is(err, objstore.ErrPrecondition) {
		return fmt.Errorf("%w: the checkpoint has changed; is a second signer running?", export.ErrRetry)
	} else if err != nil {
		return err
	}
	s.tree.Checkpoint = c
	s.condition = objstore.IfMatch(info.ETag)
	return s.keep(signed)
}

// growth is a tree and the hashes that a batch adds to it.
type growth struct {
	old    *tree
	stored int64 // hashes in the old tree
	added  []tlog.Hash
}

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

// Write implements [export.Sink].
func (s *Signer) Write(ctx context.Context, b export.Batch) (err error) {
	t := s.tree
	if b.First != t.Last+1 || len(b.Records) != int(b.Last-t.Last) {
		return fmt.Errorf("%w: a tree needs every record, so it cannot stand behind a filter", btrlog.ErrInvalid)
	}
	t.ctx = ctx
	g := &growth{t, tlog.StoredHashCount(t.size()), make([]tlog.Hash, 0, 2*len(b.Records)+64)}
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
	// The tiles first, or a checkpoint could be left without its proofs.
	before := t.size()
	if err = t.putTiles(tiles, data); err == nil {
		err = s.publish(ctx, next)
	}
	if err == nil {
		t.SaveTiles(tiles, data)
		t.dropPartialTiles(before)
	}
	return err
}

// putTiles never replaces a tile, so a stale signer cannot harm a newer tree.
func (t *tree) putTiles(tiles []tlog.Tile, data [][]byte) error {
	var puts sync.WaitGroup
	errs := make([]error, len(tiles))
	slots := make(chan struct{}, 8)
	for i, tile := range tiles {
		slots <- struct{}{}
		puts.Go(func() {
			defer func() { <-slots }()
			key := t.prefix + t.own(tile.Path())
			_, errs[i] = objstore.Write(t.ctx, t.store, key, data[i], nil, objstore.IfAbsent())
			if !errors.Is(errs[i], objstore.ErrPrecondition) {
				return
			}
			stored, _, err := t.read(t.ctx, t.own(tile.Path()))
			errs[i] = err
			if errors.Is(err, objstore.ErrNotFound) {
				errs[i] = export.ErrRetry
			} else if err == nil && !bytes.Equal(stored, data[i]) {
				errs[i] = mismatch("%s%s was written for other records than the log has now", t.prefix,
					t.own(tile.Path()))
			}
		})
	}
	puts.Wait()
	return errors.Join(errs...)
}

// dropPartialTiles deletes the tiles at the edge of an earlier size, where the tree has grown.
func (t *tree) dropPartialTiles(size int64) {
	for level, now := 0, t.size(); size != now; level, size, now = level+1, size>>tileHeight, now>>tileHeight {
		if tile := (tlog.Tile{H: tileHeight, L: level, N: size >> tileHeight,
			W: int(size % (1 << tileHeight))}); tile.W > 0 {
			delete(t.tiles, tile)
			_ = t.store.Delete(t.ctx, t.prefix+t.own(tile.Path())) // one that stays only takes space
		}
	}
}
