package lst

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"sort"
	"sync"
	"sync/atomic"
)

// coldState is the part of the index that is not loaded yet after a restart. It consists of the
// snapshot and the later operations, grouped by stream (T5). Open reads neither the snapshot's
// pieces nor its older roots. Each stream or key is loaded on first use, while the background
// goroutine loads the rest. The cold state is then discarded.
//
//   - Each stream or key is adopted into the index once, either by the call that first uses it or
//     by the background goroutine (LZ1). Adopting applies the later operations to the state from
//     the snapshot and inserts the result into the index. This is one step under the index lock.
//     Pieces are read without the lock.
//   - Once a stream or key is adopted, lookups consult only the index, even if the index has no
//     entry for it (LZ2). A stream that was deleted since must not come back from the snapshot.
//   - No snapshot starts and no segment is dropped until everything is adopted (LZ3). Snapshots and
//     drops both need complete counts of the live records, and the pieces must stay readable.
type coldState struct {
	index *index
	rec   recovery // for reading frames
	root  *rootInfo
	ops   replayOps
	next  []int32 // per operation: the next one of the same stream, or -1
	head  []int32 // per stream of ops

	chainMu sync.Mutex
	chain   []*rootInfo // newest first; read on first use

	loadMu   sync.Mutex // one loadAll at a time
	adopted  map[string]struct{}
	canceled atomic.Bool // the store is closing, so loading should stop
	err      atomic.Pointer[error]
	failed   func(error)       // called on damage, without locks
	loaded   func([]*rootInfo) // called under the lock when everything is loaded
}

func newColdState(x *index, r *recovery) *coldState {
	c := &coldState{index: x, root: r.root, ops: r.ops, adopted: map[string]struct{}{}}
	c.rec = recovery{fs: x.files.fs, dir: r.dir, index: x, files: x.files, numbers: r.numbers, segs: maps.Clone(r.segs),
		report: &RecoveryReport{}}
	c.next = make([]int32, len(c.ops.ops))
	c.head = make([]int32, len(c.ops.ids))
	tail := make([]int32, len(c.ops.ids))
	for i := range c.head {
		c.head[i] = -1
	}
	for i := range c.ops.ops {
		op := &c.ops.ops[i]
		c.next[i] = -1
		if op.isKV() {
			continue
		}
		if c.head[op.target] < 0 {
			c.head[op.target] = int32(i)
		} else {
			c.next[tail[op.target]] = int32(i)
		}
		tail[op.target] = int32(i)
	}
	return c
}

// streamKey and kvKey return keys with the same tags that root frames use. Key-value pairs sort
// before streams.
func streamKey(id StreamID) []byte { return append([]byte{1}, id[:]...) }
func kvKey(key []byte) []byte      { return append([]byte{0}, key...) }

// fail records damage and stops the store, so that unreadable data is not mistaken for absent data.
func (c *coldState) fail(err error) error {
	c.err.CompareAndSwap(nil, &err)
	if c.failed != nil {
		c.failed(err)
	}
	return err
}

func (c *coldState) roots() ([]*rootInfo, error) {
	if c.chain == nil {
		chain, err := c.rec.readChain(c.root)
		if err != nil {
			return nil, err
		}
		c.chain = chain
	}
	return c.chain, nil
}

// fetch reads the pieces that may contain key, oldest first, into a temporary index.
func (c *coldState) fetch(key []byte) (*index, error) {
	c.chainMu.Lock()
	defer c.chainMu.Unlock()
	chain, err := c.roots()
	if err != nil {
		return nil, err
	}
	tmp := newIndex(c.index.files, nil)
	for i := len(chain) - 1; i >= 0; i-- {
		for _, k := range chain[i].piecesFor(key) {
			if err := c.rec.loadPiece(tmp, chain[i], k); err != nil {
				if c.index.cold.Load() != c {
					// Everything was adopted meanwhile, so a reclaim may have dropped the piece,
					// and the caller will not use it.
					return tmp, nil
				}
				return nil, err
			}
		}
	}
	return tmp, nil
}

// piecesFor returns the pieces that may contain entries for key. These are the last piece that
// begins at or before key, and the pieces that continue its entry. A piece without a first key may
// contain any key.
func (o *rootInfo) piecesFor(key []byte) []int {
	var out []int
	if len(o.pieces) > 0 && len(o.pieces[0].key) == 0 {
		for k := range o.pieces {
			out = append(out, k)
		}
		return out
	}
	k := sort.Search(len(o.pieces), func(i int) bool { return bytes.Compare(o.pieces[i].key, key) > 0 })
	// Several pieces may begin with the same key.
	for k > 0 && bytes.Equal(o.pieces[k-1].key, key) {
		k--
	}
	k = max(k-1, 0)
	goesOn := append(append([]byte(nil), key...), 0)
	for ; k < len(o.pieces) && bytes.Compare(o.pieces[k].key, goesOn) <= 0; k++ {
		out = append(out, k)
	}
	return out
}

// isAdopted reports whether key has been adopted (LZ2). Caller holds the index lock.
func (c *coldState) isAdopted(key []byte) bool {
	_, ok := c.adopted[string(key)]
	return ok || c.index.cold.Load() != c
}

// stream looks up a stream that is not in the index.
func (c *coldState) stream(id StreamID) (*stream, error) {
	x, key := c.index, streamKey(id)
	x.lock.Lock()
	taken := c.isAdopted(key)
	x.lock.Unlock()
	if taken {
		return x.byID.get(&id), nil
	}
	tmp, err := c.fetch(key)
	if err != nil {
		return nil, c.fail(err)
	}
	x.lock.Lock()
	if !c.isAdopted(key) {
		err = c.adopt(id, tmp.byID.get(&id))
	}
	x.lock.Unlock()
	if err != nil {
		return nil, c.fail(err)
	}
	return x.byID.get(&id), nil
}

// adopt inserts a stream into the index. st is its state in the snapshot, or nil. Readers see the
// stream only once it is complete. Caller holds the index lock.
func (c *coldState) adopt(id StreamID, st *stream) error {
	x := c.index
	c.adopted[string(streamKey(id))] = struct{}{}
	if st != nil {
		if err := x.loadedStream(st); err != nil {
			return err
		}
	}
	if streamIndex, ok := c.ops.byID[id]; ok {
		for i := c.head[streamIndex]; i >= 0; i = c.next[i] {
			op := &c.ops.ops[i]
			if st == nil && op.makesStream() {
				st = &stream{id: id}
			}
			st = x.applyTo(st, op)
		}
	}
	if x.broken != nil {
		return x.broken
	}
	if x.damage != nil {
		return x.damage
	}
	if st != nil {
		x.publish(st)
	}
	return nil
}

// kv looks up a key that is not in the index.
func (c *coldState) kv(key []byte) (*kvEntry, error) {
	x, tagged := c.index, kvKey(key)
	x.lock.Lock()
	taken := c.isAdopted(tagged)
	x.lock.Unlock()
	if taken {
		return x.kvs.get(key), nil
	}
	tmp, err := c.fetch(tagged)
	if err != nil {
		return nil, c.fail(err)
	}
	x.lock.Lock()
	defer x.lock.Unlock()
	if !c.isAdopted(tagged) {
		c.adoptKV(key)
		if e := tmp.kvs.get(key); e != nil {
			x.kvs.put(key, e)
			x.kvBytes += e.bytes()
		}
	}
	return x.kvs.get(key), nil
}

func (c *coldState) adoptKV(key []byte) { c.adopted[string(kvKey(key))] = struct{}{} }

const adoptAtOnce = 64 // streams or keys adopted per lock acquisition

// loadAll adopts all remaining streams and keys. It reads without the index lock, and then holds
// that lock for only a few entries at a time.
func (c *coldState) loadAll() error {
	c.loadMu.Lock()
	defer c.loadMu.Unlock()
	x := c.index
	if p := c.err.Load(); p != nil {
		return *p
	}
	if x.cold.Load() != c {
		return nil
	}
	c.chainMu.Lock()
	chain, err := c.roots()
	rec := c.rec // with separate buffers, because lookups run concurrently
	rec.buf, rec.segs, rec.report = nil, maps.Clone(rec.segs), &RecoveryReport{}
	c.chainMu.Unlock()
	if err != nil {
		return c.fail(err)
	}
	tmp := newIndex(x.files, nil)
	for i := len(chain) - 1; i >= 0; i-- {
		for k := range chain[i].pieces {
			if c.canceled.Load() {
				return ErrClosed
			}
			if err := rec.loadPiece(tmp, chain[i], k); err != nil {
				return c.fail(err)
			}
		}
	}
	err = c.adoptAll(tmp)
	if err != nil && !errors.Is(err, ErrClosed) {
		return c.fail(err)
	}
	return err
}

func (c *coldState) adoptAll(tmp *index) (err error) {
	x, held := c.index, 0
	x.lock.Lock()
	defer x.lock.Unlock()
	yieldLock := func() {
		if held++; held%adoptAtOnce == 0 {
			x.lock.Unlock()
			x.lock.Lock()
		}
		if err == nil && c.canceled.Load() {
			err = ErrClosed
		}
	}
	tmp.streams.ascend(nil, func(st *stream) bool {
		if !c.isAdopted(streamKey(st.id)) {
			err = c.adopt(st.id, st)
		}
		yieldLock()
		return err == nil
	})
	for streamIndex := 0; streamIndex < len(c.ops.ids) && err == nil; streamIndex++ {
		if id := c.ops.ids[streamIndex]; !c.isAdopted(streamKey(id)) {
			err = c.adopt(id, nil)
		}
		yieldLock()
	}
	tmp.kvs.ascend(nil, func(e *kvEntry) bool {
		if key := []byte(e.key); !c.isAdopted(kvKey(key)) {
			c.adoptKV(key)
			x.kvs.put(key, e)
			x.kvBytes += e.bytes()
		}
		yieldLock()
		return err == nil
	})
	if err == nil {
		if c.loaded != nil {
			c.loaded(c.chain)
		}
		x.cold.Store(nil)
	}
	return err
}

// streamOf looks up a stream and loads it from the snapshot if necessary.
func (x *index) streamOf(id StreamID) (*stream, error) {
	if x.closed.Load() {
		return nil, ErrClosed
	}
	if st := x.byID.get(&id); st != nil {
		return st, nil
	}
	c := x.cold.Load()
	if c == nil {
		return x.find(&id), nil // loading may have finished since the first lookup
	}
	return c.stream(id)
}

func (x *index) kvOf(key []byte) (*kvEntry, error) {
	if x.closed.Load() {
		return nil, ErrClosed
	}
	if e := x.kvs.get(key); e != nil {
		return e, nil
	}
	c := x.cold.Load()
	if c == nil {
		return x.kvs.get(key), nil
	}
	return c.kv(key)
}

// loadAll loads the rest of the index, so that an enumeration is complete.
func (x *index) loadAll() error {
	if x.closed.Load() {
		return ErrClosed
	}
	if c := x.cold.Load(); c != nil {
		return c.loadAll()
	}
	return nil
}

// preload loads the streams of a batch before the commit acquires the store's lock. In two cases it
// loads the whole index. In Inline mode, it loads the whole index when a snapshot is due, because
// no background goroutine exists. It also does so on a full disk, where the store needs the whole
// index to decide which batches may use the last free space.
func (s *Store) preload(b *Batch) error {
	c := s.index.cold.Load()
	if c == nil {
		return nil
	}
	for i := range b.ops {
		if op := &b.ops[i]; op.code != opPut && op.code != opDelete {
			if i > 0 && b.ops[i-1].stream == op.stream {
				continue
			}
			if _, err := s.index.streamOf(op.stream); err != nil {
				return err
			}
		}
	}
	s.mu.Lock()
	due := s.options.Inline && s.snapDue() || b.adds == 0 && s.isTight(int64(b.Bytes()), b.room())
	s.mu.Unlock()
	if due {
		return c.loadAll()
	}
	return nil
}

// loadRest finishes the work that Open deferred: writing the snapshot after a salvage, and loading
// the index.
func (s *Store) loadRest() error {
	if err := s.snapshotSalvaged(); err != nil {
		return err
	}
	c := s.index.cold.Load()
	if c == nil {
		return nil
	}
	return c.loadAll()
}

var errManyRoots = errors.New("snapshot roots do not lead to a base")

// readChain reads the roots from the newest down to a base.
func (r *recovery) readChain(newest *rootInfo) ([]*rootInfo, error) {
	chain := []*rootInfo{newest}
	for root := newest; root.prev != 0; {
		if len(chain) > baseAtMostEvery+1 || root.prev >= root.at {
			return nil, r.corrupt(root.at, errManyRoots.Error())
		}
		next, err := r.readRoot(root.prev)
		if err != nil {
			return nil, err
		}
		chain, root = append(chain, next), next
	}
	return chain, nil
}

func (r *recovery) readRoot(at pos) (*rootInfo, error) {
	h, body, err := r.frameAt(at, kindRoot, 0, 0)
	if err != nil {
		return nil, err
	}
	root, err := decodeRoot(append([]byte(nil), body...), at)
	if err != nil {
		return nil, r.corrupt(at, err.Error())
	}
	root.claim, root.length, root.next = h.claim, frameHeadBytes+int(h.length), h.stamp&stampNext != 0
	root.crc = h.crc
	return root, nil
}

// loadPiece reads piece k of a snapshot into x.
func (r *recovery) loadPiece(x *index, root *rootInfo, k int) error {
	p := &root.pieces[k]
	_, body, err := r.frameAt(p.at, kindTable, p.size, p.crc)
	if err != nil {
		return err
	}
	r.report.SnapshotBytes += int64(len(body))
	if err := x.loadTable(body, root.number); err != nil {
		return r.corrupt(p.at, fmt.Sprint(err))
	}
	return nil
}
