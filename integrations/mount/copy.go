package mount

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// Format lets package own copy and verify a mount's checkpoints, and keep those that forks share.
func Format() own.Format {
	return own.Format{Kind: Kind, Folder: folder, Copy: copyCheckpoints, Verify: verifyCheckpoints, Needs: needsParents,
		Deletable: checkForks}
}

// needsParents names the logs whose chunks a fork shares.
func needsParents(ctx context.Context, s own.Site) (*own.Need, error) {
	if kind := s.Info.Mark.Kind; kind != "" && kind != Kind {
		return nil, nil
	}
	x, err := objectsAt(s).readIndex(ctx)
	if err != nil || len(x.Parents) == 0 {
		return nil, err
	}
	isParent := func(log btrlog.LogInfo) bool { return slices.Contains(x.Parents, uint64(log.ID)) }
	return &own.Need{Match: isParent, Indexes: true}, nil
}

// objectsAt is objectsOf for a command, which must not wait for the store for ever.
func objectsAt(s own.Site) objects {
	o := objectsOf(s.Client, s.Info, s.Reader)
	o.Patience = storePatience
	o.OutlastRefusals = false
	return o
}

// chunkCopy is a chunk of the source with the frames that its checkpoints use, and its copy.
type chunkCopy struct {
	to chunk
	// frames has the places in the source by their offsets, and the places in the copy once it is
	// stored.
	frames map[uint32]frameAt
}

// copier stores every checkpoint again. The chunks get new keys and belong to the copy, even those
// that the source shares with a parent.
type copier struct {
	*own.Copying
	from, to objects
	chunks   map[chunk]*chunkCopy
	names    map[manifestName]manifestName // the copy of each manifest
}

func copyCheckpoints(ctx context.Context, copying *own.Copying) (own.Rewrite, error) {
	c := &copier{Copying: copying, from: objectsAt(copying.From), to: objectsAt(copying.To),
		chunks: map[chunk]*chunkCopy{}, names: map[manifestName]manifestName{}}
	x, err := c.from.readIndex(ctx)
	if err != nil {
		return nil, err
	}
	floor := max(x.Floor, uint64(c.From.Info.TrimBefore))
	checkpoints, err := c.findCheckpoints(ctx, floor)
	if err != nil || len(checkpoints) == 0 {
		return nil, err
	}
	// The index precedes the chunks, because no sweep touches a folder that has none.
	if _, err := c.to.updateIndex(ctx, func(*index) error { return nil }); err != nil {
		return nil, err
	}
	if err := c.copyAll(ctx, checkpoints); err != nil {
		if own.IsDamage(err) || errors.Is(err, errManifest) {
			err = fmt.Errorf("%w; if the log is mounted, unmount it first, and if it is a mirror's copy, "+
				"stop the mirror or lengthen its --delay", err)
		}
		return nil, err
	}
	_, err = c.to.updateIndex(ctx, func(x *index) error {
		x.Latest = checkpoints[len(checkpoints)-1].Done
		x.Floor = floor
		return nil
	})
	return c.rewrite, err
}

// findCheckpoints returns those that retention has not given up, oldest first.
func (c *copier) findCheckpoints(ctx context.Context, floor uint64) (found []mark, _ error) {
	for r, err := range c.From.Records(ctx, func(btrlog.LostRange) error { return nil }) {
		if err != nil {
			return nil, err
		}
		if m := markOf(r.LSN, r.Data); m.LSN >= floor {
			found = append(found, m)
		}
	}
	return found, nil
}

// copyAll reads each manifest twice, so that only one is in memory.
func (c *copier) copyAll(ctx context.Context, checkpoints []mark) error {
	for _, m := range checkpoints {
		if err := c.noteFrames(ctx, m.Checkpoint.Manifest); err != nil {
			return err
		}
	}
	for _, k := range c.chunks {
		if err := c.copyChunk(ctx, k); err != nil {
			return err
		}
	}
	for _, m := range checkpoints {
		if err := c.copyManifest(ctx, m.Checkpoint.Manifest); err != nil {
			return err
		}
	}
	return nil
}

func (c *copier) noteFrames(ctx context.Context, name manifestName) error {
	m, err := c.from.readManifest(ctx, name)
	if err != nil {
		return err
	}
	for _, k := range m.chunks {
		if c.chunks[k] != nil {
			continue
		}
		// The cut in its name must be one of this log, or no collection would judge it rightly.
		to := chunk{Owner: c.to.log, Cut: name.Cut, Nonce: k.Nonce, Number: k.Number}
		if c.to.encrypted {
			key := make([]byte, keyBytes)
			_, _ = rand.Read(key) // It never fails.
			to.Key = string(key)
		}
		c.chunks[k] = &chunkCopy{to: to, frames: map[uint32]frameAt{}}
	}
	for _, frames := range m.frames {
		for _, r := range frames {
			if r.Chunk != 0 {
				at := r.in(m.chunks)
				c.chunks[at.chunk].frames[at.offset] = at
			}
		}
	}
	return nil
}

func (c *copier) copyChunk(ctx context.Context, k *chunkCopy) error {
	frames := inOrder(k.frames)
	framer := k.to.framer()
	var body []byte
	err := c.from.readFrames(ctx, frames, func(i int, content *[extentSize]byte) error {
		start := len(body)
		body = framer.append(body, content[:usedLength(content[:])])
		k.frames[frames[i].offset] = frameAt{offset: uint32(start), length: uint32(len(body) - start)}
		return nil
	})
	if err != nil {
		return err
	}
	k.to.Size = uint64(len(body))
	c.Stored(len(body))
	return c.to.Plain().Put(ctx, k.to.name(), body)
}

// copyManifest needs the copies of the earlier manifests, because its marks name them.
func (c *copier) copyManifest(ctx context.Context, name manifestName) error {
	m, err := c.from.readManifest(ctx, name)
	if err != nil {
		return err
	}
	for _, frames := range m.frames {
		for i, r := range frames {
			if r.Chunk != 0 {
				at := c.chunks[m.chunks[r.Chunk-1]].frames[r.Offset]
				frames[i] = frameRef{Chunk: r.Chunk, Offset: at.offset, Length: at.length}
			}
		}
	}
	for i, k := range m.chunks {
		m.chunks[i] = c.chunks[k].to
	}
	for i := range m.marks {
		c.rename(&m.marks[i].Checkpoint.Manifest)
	}
	c.names[name], _, err = c.to.writeManifest(ctx, m, name.Nonce)
	return err
}

// rename leaves the name of a dead checkpoint as it is.
func (c *copier) rename(name *manifestName) {
	if copied, ok := c.names[*name]; ok {
		*name = copied
	}
}

func (c *copier) rewrite(rec btrlog.Record) ([]byte, error) {
	m := markOf(rec.LSN, rec.Data)
	if m.Done == 0 {
		return rec.Data, nil
	}
	r := record{kind: kindCheckpoint, checkpoint: m.Checkpoint}
	c.rename(&r.checkpoint.Manifest)
	return r.encode(nil), nil
}
