package mount

import (
	"fmt"
	"maps"
	"slices"
)

// manifestName identifies the objects of a manifest.
type manifestName struct {
	Cut   uint64 `json:"cut"`   // the LSN of the snapshot at which the checkpoint began
	Nonce uint64 `json:"nonce"` // random, because a fenced mount may use the same LSN
	Parts uint64 `json:"parts"` // the number of objects
	Sum   uint64 `json:"sum"`   // the CRC-32C of the whole manifest, before compression
}

func (n *manifestName) fields(c *codec) { c.uints(&n.Cut, &n.Nonce, &n.Parts, &n.Sum) }

func (n manifestName) part(i uint64) string { return fmt.Sprintf("%016x-%016x-m%d", n.Cut, n.Nonce, i) }

// manifest holds the tree at a cut, and says where the content of its files is. That content may
// include later changes, so only a replay through the checkpoint's record gives a true state.
type manifest struct {
	snapshot []byte // a record, with its tree
	history  []byte
	marks    []mark // the last one is the cut
	chunks   []chunk
	frames   map[uint64][]frameRef // by inode and extent
}

func (m *mark) fields(c *codec) {
	c.uints(&m.LSN, &m.Done)
	c.int(&m.Position)
	if m.Done != 0 {
		m.Checkpoint.fields(c)
	}
}

// list encodes or decodes a count and that many elements.
func list[T any](c *codec, elements *[]T, each func(*T, *codec)) {
	n := uint64(len(*elements))
	c.uints(&n)
	if c.decoding {
		if n > uint64(len(c.buf)) { // An element takes at least a byte, which bounds the allocation.
			c.fail(errMalformed)
			return
		}
		*elements = make([]T, n)
	}
	for i := range *elements {
		each(&(*elements)[i], c)
	}
}

// fields encodes or decodes the manifest, as the codec says. One function does both, so that the
// two cannot disagree.
func (m *manifest) fields(c *codec) {
	c.bytes(&m.snapshot)
	c.bytes(&m.history)
	list(c, &m.marks, (*mark).fields)
	if len(m.marks) == 0 {
		c.fail(errMalformed)
	}
	list(c, &m.chunks, (*chunk).fields)
	var before frameRef
	inodes := slices.Sorted(maps.Keys(m.frames))
	list(c, &inodes, func(ino *uint64, c *codec) {
		c.uints(ino)
		frames := m.frames[*ino]
		list(c, &frames, func(r *frameRef, c *codec) {
			// Most frames follow the one before. These fields are then zero, which compresses well.
			length := uint64(r.Length)
			end := before.Offset + before.Length
			index := uint64(r.Chunk ^ before.Chunk)
			offset := uint64(r.Offset ^ end)
			c.uints(&length)
			if length == 0 { // The extent is all zeros, and has no frame.
				return
			}
			c.uints(&index, &offset)
			*r = frameRef{Chunk: uint32(index) ^ before.Chunk, Offset: uint32(offset) ^ end, Length: uint32(length)}
			before = *r
			if length > maxFrame || r.Chunk == 0 || int(r.Chunk) > len(m.chunks) || r.Offset > 2*chunkBytes {
				c.fail(errMalformed)
			}
		})
		m.frames[*ino] = frames
	})
}

func decodeManifest(data []byte) (*manifest, error) {
	m := &manifest{frames: map[uint64][]frameRef{}}
	c := codec{buf: data, decoding: true}
	m.fields(&c)
	if len(c.buf) > 0 {
		c.fail(errMalformed)
	}
	return m, c.err
}

func (m *manifest) cut() uint64 { return m.marks[len(m.marks)-1].LSN }

// liveBytes returns how much of each chunk the files use.
func (m *manifest) liveBytes() []uint64 {
	live := make([]uint64, 1+len(m.chunks))
	for _, frames := range m.frames {
		for _, r := range frames {
			live[r.Chunk] += uint64(r.Length)
		}
	}
	return live[1:]
}

// dropUnused removes the chunks that no file uses.
func (m *manifest) dropUnused() {
	var kept []chunk
	renumbered := make([]uint32, 1+len(m.chunks))
	for i, live := range m.liveBytes() {
		if live > 0 {
			kept = append(kept, m.chunks[i])
			renumbered[i+1] = uint32(len(kept))
		}
	}
	for _, frames := range m.frames {
		for i := range frames {
			frames[i].Chunk = renumbered[frames[i].Chunk]
		}
	}
	m.chunks = kept
}

// storedOnly stands for the LSN that a block needs if a manifest is all that is known of it.
const storedOnly = 1

// restore fills a new tree from a manifest. The replay continues after the cut.
func (t *tree) restore(m *manifest, reserve func(extents int) error) error {
	var r record
	if err := r.decode(m.snapshot); err != nil || r.kind != kindSnapshot || r.settings == nil {
		return errMalformed
	}
	if err := t.load(&r, reserve); err != nil {
		return err
	}
	t.Marks = slices.Clone(m.marks)
	t.Last = m.cut()
	t.Position = m.marks[len(m.marks)-1].Position
	t.adopt(m)
	for _, f := range t.Inodes {
		f.Written = t.Last // It may have changed since the checkpoint before, from which .history may start.
		for i := range f.Extents {
			if e := &f.Extents[i]; e.Frame.Chunk != 0 {
				for block := range (bytesIn(f.Size, i) + blockSize - 1) / blockSize {
					e.Needs[block] = storedOnly
					e.Absent |= 1 << block
				}
			}
		}
	}
	return t.loadHistory(m.history)
}

// bytesIn returns how much of an extent lies within a file's size.
func bytesIn(size uint64, index int) int { return int(min(size-uint64(index)*extentSize, extentSize)) }

// adopt points all extents at the frames of a checkpoint. An absent block has not changed since
// an earlier cut, so the new frame has the same bytes for it.
func (t *tree) adopt(m *manifest) {
	t.Base = m.cut()
	t.Chunks = m.chunks
	for ino, f := range t.Inodes {
		frames := m.frames[ino]
		for i := range f.Extents {
			e := &f.Extents[i]
			e.Frame = frameRef{}
			if i < len(frames) {
				e.Frame = frames[i]
			}
			if !e.Vacant && e.Changed < t.Base {
				t.Cache.pinExtent(e, false) // The checkpoint has all that the slot has.
			}
		}
	}
	t.Cache.shrink()
}

func (f *inode) historyFields(c *codec) {
	c.uints(&f.Ino, &f.Parent)
	c.string(&f.Name)
	f.fields(c)
	if f.isDir() {
		return
	}
	if c.decoding {
		f.Past = new(past)
	}
	c.uints(&f.Past.Ino, &f.Past.From, &f.Past.To)
}

// saveHistory encodes everything under .history, oldest first, and thus parents first.
func (t *tree) saveHistory() []byte {
	var c codec
	var all []uint64
	for ino, f := range t.Inodes {
		if ino > historyIno && f.Nlink > 0 {
			all = append(all, ino)
		}
	}
	slices.Sort(all)
	c.int(&t.History.Since)
	for _, ino := range all {
		t.Inodes[ino].historyFields(&c)
	}
	return c.buf
}

// loadHistory adds what saveHistory has encoded. It refuses an entry whose parent is not there yet.
func (t *tree) loadHistory(data []byte) error {
	c := codec{buf: data, decoding: true}
	h := &t.History
	c.int(&h.Since)
	for len(c.buf) > 0 {
		f := new(inode)
		f.historyFields(&c)
		dir := t.Inodes[f.Parent]
		if f.Ino < h.NextIno || f.Ino >= 2*historyIno || f.Parent < historyIno || dir == nil || !dir.isDir() ||
			t.child(dir, f.Name) != nil {
			return errMalformed
		}
		t.Inodes[f.Ino] = f
		h.NextIno = f.Ino + 1
		t.attach(dir, f.Name, f)
		if f.Past != nil {
			h.Files = append(h.Files, f.Ino)
			h.Count++
		}
	}
	return c.err
}
