package lst

import (
	"encoding/binary"
	"math"
	"runtime"
	"sync/atomic"
)

// kvEntry is one key-value pair. Its value is rewritten in place under a sequence lock: ver is odd
// during a change, and readers retry if ver changes while they copy. The words are atomic so that a
// torn copy is not a data race.
type kvEntry struct {
	key   string
	ver   atomic.Uint32
	size  atomic.Uint32 // kvAbsent if deleted but kept for readers of an earlier moment
	since atomic.Uint64 // the moment at which this value was set
	word  atomic.Pointer[[]atomic.Uint64]
	old   atomic.Pointer[kvOld] // earlier values that readers still need, newest first

	born  uint32 // as in stream
	dirty bool
	gone  bool
	aged  bool // in moments.aged
}

// kvOld is an earlier value of a key. since is the moment at which it was set.
type kvOld struct {
	since uint64
	value []byte
	gone  bool
	next  atomic.Pointer[kvOld]
}

const kvAbsent = 1<<32 - 1

func (e *kvEntry) set(v []byte, since uint64) {
	w := e.word.Load()
	need := (len(v) + 7) / 8
	if w == nil || len(*w) < need {
		n := make([]atomic.Uint64, need)
		putWords(n, v)
		e.ver.Add(1)
		e.word.Store(&n)
	} else {
		e.ver.Add(1)
		putWords(*w, v)
	}
	e.size.Store(uint32(len(v)))
	e.since.Store(since)
	e.ver.Add(1)
}

// bytes returns the approximate size of the entry in a snapshot.
func (e *kvEntry) bytes() int64 {
	if size := e.size.Load(); size != kvAbsent {
		return int64(len(e.key)) + int64(size)
	}
	return 0
}

// setAbsent deletes the value but keeps the entry.
func (e *kvEntry) setAbsent(since uint64) {
	e.ver.Add(1)
	e.size.Store(kvAbsent)
	e.since.Store(since)
	e.ver.Add(1)
}

func putWords(w []atomic.Uint64, v []byte) {
	whole := len(v) / 8
	for i := range whole {
		w[i].Store(binary.LittleEndian.Uint64(v[8*i:]))
	}
	var last [8]byte
	if copy(last[:], v[8*whole:]) > 0 {
		w[whole].Store(binary.LittleEndian.Uint64(last[:]))
	}
}

// getWords fills v with the first bytes of w.
func getWords(v []byte, w []atomic.Uint64) {
	for ; len(v) >= 32 && len(w) >= 4; v, w = v[32:], w[4:] {
		binary.LittleEndian.PutUint64(v, w[0].Load())
		binary.LittleEndian.PutUint64(v[8:], w[1].Load())
		binary.LittleEndian.PutUint64(v[16:], w[2].Load())
		binary.LittleEndian.PutUint64(v[24:], w[3].Load())
	}
	for ; len(v) > 0; w = w[1:] {
		var word [8]byte
		binary.LittleEndian.PutUint64(word[:], w[0].Load())
		v = v[copy(v, word[:]):]
	}
}

// get appends the value to dst, or nothing if there is none.
func (e *kvEntry) get(dst []byte) []byte {
	out, _ := e.at(math.MaxUint64, dst)
	return out
}

// at appends to dst the value that the key had at a moment; ok is false if it had none.
func (e *kvEntry) at(moment uint64, dst []byte) (out []byte, ok bool) {
	for {
		v := e.ver.Load()
		if v&1 != 0 {
			runtime.Gosched()
			continue
		}
		if e.since.Load() > moment {
			old := e.old.Load()
			if e.ver.Load() != v {
				continue
			}
			for ; old != nil; old = old.next.Load() {
				if old.since <= moment {
					return append(dst, old.value...), !old.gone
				}
			}
			return dst, false
		}
		w, size, out := e.word.Load(), e.size.Load(), dst
		if w != nil && size != kvAbsent && int(size) <= 8*len(*w) {
			out = grow(dst, int(size))
			getWords(out[len(dst):], *w)
		}
		if e.ver.Load() == v {
			return out, size != kvAbsent
		}
	}
}

func (x *index) put(key, value []byte) {
	if c := x.cold.Load(); c != nil {
		c.adoptKV(key)
	}
	now := x.moments.now.Load()
	e := x.kvs.get(key)
	if e == nil {
		e = &kvEntry{key: string(key), born: x.begun}
		e.set(value, now) // before it can be found
		x.kvs.put(key, e)
	} else {
		x.moments.keep(e)
		x.kvBytes -= e.bytes()
		if e.gone {
			e.gone = false
			x.moments.deleted--
			e.dirty = false // a base clears the dirty list without visiting deleted entries
		}
		e.set(value, now)
	}
	x.kvBytes += e.bytes()
	x.touchKV(e)
}

func (x *index) delete(key []byte) {
	c := x.cold.Load()
	if e := x.kvs.get(key); e != nil {
		if !e.gone {
			x.remove(e)
			x.touchKV(e)
		}
	} else if c != nil && !c.isAdopted(kvKey(key)) {
		// The snapshot may contain the key, so the next snapshot must record the deletion.
		x.touchKV(&kvEntry{key: string(key), gone: true})
	}
	if c != nil {
		c.adoptKV(key)
	}
}

// nextKV returns the first key-value pair at or after key, or nil.
func (x *index) nextKV(key []byte) (next *kvEntry) {
	x.kvs.ascend(key, func(e *kvEntry) bool {
		if !e.gone {
			next = e
		}
		return e.gone
	})
	return next
}

// remove deletes a key. The entry stays in the trie while a reader may need an earlier value.
func (x *index) remove(e *kvEntry) {
	m := &x.moments
	x.kvBytes -= e.bytes()
	if !m.reading {
		x.kvs.del([]byte(e.key))
	} else {
		m.keep(e)
		e.setAbsent(m.now.Load())
		m.age(e)
		m.deleted++
	}
	e.gone = true
}
