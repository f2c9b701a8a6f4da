package mount

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"slices"
	"sync"
	"time"
)

// maxUploads limits the chunks in flight, and with them the memory of a checkpoint.
const maxUploads = 4

// draft is a manifest whose changed extents are not stored yet.
type draft struct {
	manifest
	sizes   map[uint64]uint64 // of each inode at the cut
	changed map[uint64][]int  // the extents of each inode, in order
}

// draft describes the tree at its last snapshot, which must be the last record. The frames include
// removed files that are still open, so that their chunks stay.
func (t *tree) draft() *draft {
	r := t.snapshot()
	d := &draft{
		manifest: manifest{
			snapshot: r.encode(nil), history: t.saveHistory(), marks: slices.Clone(t.Marks),
			chunks: slices.Clone(t.Chunks), frames: make(map[uint64][]frameRef, len(t.Inodes)),
		},
		sizes: make(map[uint64]uint64, len(t.Inodes)), changed: map[uint64][]int{},
	}
	for ino, f := range t.Inodes {
		if len(f.Extents) == 0 {
			continue
		}
		frames := make([]frameRef, len(f.Extents))
		for i := range f.Extents {
			e := &f.Extents[i]
			if e.Changed <= t.Base { // The checkpoint before has it.
				frames[i] = e.Frame
			} else if e.Needs != [blocksPerExtent]uint64{} { // Otherwise it is a hole.
				d.changed[ino] = append(d.changed[ino], i)
			}
		}
		d.frames[ino] = frames
		d.sizes[ino] = f.Size
	}
	return d
}

// item is an extent that a checkpoint stores.
type item struct {
	ino     uint64
	index   int
	length  int
	content []byte // nil leaves the frame as it is
}

func (k chunk) isSparse(log, live uint64) bool { return k.Owner == log && live < k.Size/2 }

// sparseBytes returns what the files use of a log's chunks that are mostly dead.
func (m *manifest) sparseBytes(log uint64) (sum int64) {
	for i, live := range m.liveBytes() {
		if m.chunks[i].isSparse(log, live) {
			sum += int64(live)
		}
	}
	return sum
}

// items returns the changed extents, and the rest of some chunks that are mostly dead. Without
// that, one live frame could keep a whole chunk. Another log's chunks are left alone, because a pin
// holds them anyway.
func (d *draft) items(log uint64) (all []item) {
	// The bytes that are only moved stay in proportion to those that have changed.
	budget := int64(4 * chunkBytes)
	sparse := make([]bool, 1+len(d.chunks)) // by frameRef.Chunk
	for _, changed := range d.changed {
		budget += int64(len(changed)) * extentSize / 2
	}
	if len(d.changed) == 0 { // An idle mount has the time, and must not need a checkpoint for each 16 MiB.
		budget += d.sparseBytes(log) / 4
	}
	for i, live := range d.liveBytes() {
		if d.chunks[i].isSparse(log, live) && budget > 0 {
			sparse[i+1] = true
			budget -= int64(live)
		}
	}
	for _, ino := range smallFirst(d.frames, func(frames []frameRef) int { return len(frames) }) {
		changed := d.changed[ino]
		for i, r := range d.frames[ino] {
			if len(changed) > 0 && changed[0] == i {
				changed = changed[1:]
			} else if !sparse[r.Chunk] {
				continue
			}
			all = append(all, item{ino: ino, index: i, length: bytesIn(d.sizes[ino], i)})
		}
	}
	return all
}

// upload writes one checkpoint. It owns its draft, and reads the live files only under their lock.
type upload struct {
	*draft
	from *files
	to   objects
	// calm reports whether there is time to rest between frames, which spares the commits.
	calm func() bool

	next          chunk // the one that pack fills next
	chunkTotal    int64 // the bytes of all chunks so far
	manifestBytes int64
}

// run stores the chunks and the manifest, which counts only once a committed record names it.
func (u *upload) run(ctx context.Context) (name manifestName, err error) {
	var random [8 + keyBytes]byte
	_, _ = rand.Read(random[:]) // It never fails.
	u.next = chunk{Owner: u.to.log, Cut: u.cut(), Nonce: binary.LittleEndian.Uint64(random[:])}
	if u.to.encrypted {
		u.next.Key = string(random[8:])
	}
	if err := u.storeChunks(ctx); err != nil {
		return name, err
	}
	u.dropUnused()
	name, u.manifestBytes, err = u.to.writeManifest(ctx, &u.manifest, u.next.Nonce)
	return name, err
}

// storeChunks reads and packs one chunk after the other, while the earlier ones are on their way.
// After a success, all are in the store.
func (u *upload) storeChunks(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var puts sync.WaitGroup
	var plain []byte
	// A chunk takes one of these buffers, and returns it after its request. That bounds the
	// requests.
	bodies := make(chan []byte, maxUploads)
	for range maxUploads {
		bodies <- nil
	}
	items := u.items(u.to.log)
	told := time.Now()
	for len(items) > 0 && ctx.Err() == nil {
		n, size := fitInChunk(items)
		plain = slices.Grow(plain[:0], size)[:size]
		if err := u.read(items[:n], plain); err != nil {
			fail(err)
			break
		}
		name := u.next.name() // before pack moves on to the next chunk
		body := <-bodies
		body = slices.Grow(body, size+n*(maxFrame-extentSize))
		body = u.pack(body, items[:n])
		puts.Go(func() {
			defer func() { bodies <- body[:0] }()
			if len(body) > 0 {
				if err := u.to.Plain().Put(ctx, name, body); err != nil {
					fail(err)
				}
			}
		})
		items = items[n:]
		if time.Since(told) > warnInterval {
			told = time.Now()
			u.from.logger.Info("writing a checkpoint", "stored_bytes", u.chunkTotal, "extents_left", len(items))
		}
	}
	puts.Wait()
	return context.Cause(ctx)
}

// fitInChunk returns how many of the first items go into one chunk, and their bytes.
func fitInChunk(items []item) (n, size int) {
	for n < min(len(items), chunkFrames) && size+items[n].length <= chunkBytes {
		size += items[n].length
		n++
	}
	return n, size
}

// read sets the content of the items, as parts of plain. An extent that was removed since the cut
// may get any content, because a replay removes it too.
func (u *upload) read(items []item, plain []byte) (err error) {
	var wants []want
	s := u.from
	for i := 0; i < len(items) && err == nil; i++ {
		it := &items[i]
		// The lock is taken for each extent, so that a write waits for only one.
		s.mu.Lock()
		if f := s.tree.Inodes[it.ino]; f != nil {
			it.content = plain[:it.length]
			plain = plain[it.length:]
			wants, err = s.gather(wants, f, uint64(it.index)*extentSize, it.content)
		}
		s.mu.Unlock()
	}
	s.mu.Lock()
	s.request(wants)
	s.mu.Unlock()
	for _, w := range wants {
		if w.finish() == nil || err != nil {
			continue
		}
		// An extent that was only to be moved stays where it is.
		i := slices.IndexFunc(items, func(it item) bool { return it.ino == w.file.Ino && it.index == w.index })
		items[i].content = nil
		if u.frames[w.file.Ino][w.index].Chunk == 0 {
			err = s.explain(&w)
		}
	}
	return err
}

// pack encodes the next chunk, and enters it in the manifest.
func (u *upload) pack(body []byte, items []item) []byte {
	framer := u.next.framer()
	calm := u.calm()
	worked := 0
	for _, it := range items {
		if it.content == nil {
			continue
		}
		var r frameRef
		used := usedLength(it.content)
		start := len(body)
		if used > 0 {
			body = framer.append(body, it.content[:used])
			r = frameRef{Chunk: uint32(len(u.chunks) + 1), Offset: uint32(start), Length: uint32(len(body) - start)}
			worked += used
		}
		u.frames[it.ino][it.index] = r
		if calm && worked >= extentSize/2 {
			worked = 0
			time.Sleep(restPerExtent)
		}
	}
	u.next.Size = uint64(len(body))
	u.chunkTotal += int64(len(body))
	u.chunks = append(u.chunks, u.next)
	u.next.Number++
	return body
}
