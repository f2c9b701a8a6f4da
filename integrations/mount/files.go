package mount

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// maxAhead is how many extents a sequential reader gets in advance.
	maxAhead = 1024
	// maxRequests is the number of running requests at which reading ahead stops.
	maxRequests = 32
	// smallFile is the most extents of the files that are stored together and fetched first. A
	// database reads many of them when it starts.
	smallFile = 16
	// maxScanned limits the extents that fill looks at while it holds the lock.
	maxScanned = 1 << 14
)

// files is a tree whose content may be in the object store. It is safe for concurrent use, and
// holds no lock while it waits for the store.
type files struct {
	objects objects
	logger  *slog.Logger
	warned  sync.Map // the last time.Time of each warning
	trouble storeTrouble
	// ctx ends when the mount fails or is closed. Its cause is the reason.
	ctx  context.Context
	fail context.CancelCauseFunc

	// mu guards the rest, and the fetches until they are done.
	mu       sync.Mutex
	tree     *tree
	counters Counters
	fetches  map[frameAt]*fetch // in progress; readers of the same frame share one
	requests int                // to the object store; one carries a run of fetches
}

func newFiles(o objects, logger *slog.Logger, t *tree) *files {
	s := &files{objects: o, logger: logger, tree: t, fetches: map[frameAt]*fetch{}}
	s.ctx, s.fail = context.WithCancelCause(context.Background())
	s.objects.Waiting = func(err error) {
		s.trouble.note(repeatingRequest, err)
		if err != nil {
			s.warn("the object store fails; checkpoints and reads of uncached blocks wait", err)
		}
	}
	return s
}

// fetch is a frame on its way into the cache.
type fetch struct {
	file  *inode
	index int
	// awaited asks for a copy of the content. A reader thus needs no room in the cache, and
	// cannot lose its extent to an eviction.
	awaited bool
	done    chan struct{} // closed when content and err are set
	content []byte
	err     error
}

// want is the part of a read that lies in one extent with absent blocks.
type want struct {
	file   *inode
	index  int
	at     frameAt
	absent uint16 // a bit for each block that the cache lacked when the want was made
	start  int    // of dst in the extent
	dst    []byte // nil when reading ahead
	fetch  *fetch
}

func (s *files) want(f *inode, index int) want {
	e := &f.Extents[index]
	return want{file: f, index: index, at: e.Frame.in(s.tree.Chunks), absent: e.Absent}
}

// gather reads what the cache has, and appends the rest to wants. Frames are immutable, so dst will
// hold the content of this moment. Callers hold mu.
func (s *files) gather(wants []want, f *inode, offset uint64, dst []byte) ([]want, error) {
	if err := s.tree.Cache.read(f, offset, dst); err != nil {
		s.fail(err)
		return nil, err
	}
	for len(dst) > 0 && offset < f.Size {
		index := int(offset / extentSize)
		start := int(offset % extentSize)
		n := min(len(dst), extentSize-start)
		first := start / blockSize
		last := (start + n - 1) / blockSize
		blocks := 2<<last - 1<<first // the bits from first to last
		if int(f.Extents[index].missing())&blocks != 0 {
			w := s.want(f, index)
			w.start = start
			w.dst = dst[:n]
			wants = append(wants, w)
		}
		offset += uint64(n)
		dst = dst[n:]
	}
	return wants, nil
}

// finish waits for the fetch and completes dst. Every fetch ends when the mount does.
func (w *want) finish() error {
	<-w.fetch.done
	for at := 0; at < len(w.dst) && w.fetch.err == nil; {
		n := inBlock(uint64(w.start+at), len(w.dst)-at)
		content := w.fetch.content
		if w.absent>>((w.start+at)/blockSize)&1 != 0 {
			copy(w.dst[at:at+n], content[min(w.start+at, len(content)):]) // gather has left zeros
		}
		at += n
	}
	return w.fetch.err
}

// request starts or joins a fetch for each want, and reorders them. A want without a reader may get
// none. Nothing queues, so one file's slow chunk never delays another file. Callers hold mu.
func (s *files) request(wants []want) {
	slices.SortFunc(wants, func(a, b want) int {
		return cmp.Or(cmp.Compare(a.at.chunk.Nonce, b.at.chunk.Nonce),
			cmp.Compare(a.at.chunk.Number, b.at.chunk.Number), cmp.Compare(a.at.offset, b.at.offset))
	})
	var frames []frameAt
	var fresh []*want
	for i := range wants {
		w := &wants[i]
		w.fetch = s.fetches[w.at]
		if w.fetch == nil {
			frames = append(frames, w.at)
			fresh = append(fresh, w)
		} else if w.dst != nil {
			w.fetch.awaited = true
		}
	}
	for len(fresh) > 0 && (fresh[0].dst != nil || s.requests < maxRequests) {
		n := runLength(frames)
		for _, w := range fresh[:n] {
			w.fetch = &fetch{file: w.file, index: w.index, awaited: w.dst != nil, done: make(chan struct{})}
			s.fetches[w.at] = w.fetch
		}
		s.requests++
		go s.fetchRun(frames[:n])
		frames = frames[n:]
		fresh = fresh[n:]
	}
}

// fetchRun reads neighbouring frames with one request, and ends each fetch as its frame arrives.
func (s *files) fetchRun(run []frameAt) {
	s.objects.readRun(s.ctx, run, func(i int, content *[extentSize]byte, err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		x := s.fetches[run[i]]
		defer close(x.done)
		delete(s.fetches, run[i])
		if i == len(run)-1 {
			s.requests--
		}
		x.err = err
		if err != nil {
			return
		}
		s.counters.FetchedBytes += int64(run[i].length)
		if x.awaited {
			x.content = slices.Clone(content[:usedLength(content[:])])
		}
		// The lock was not held during the request, so the file may have changed.
		if s.stillAt(x.file, x.index, run[i]) {
			if err := s.tree.Cache.install(x.file, x.index, content); err != nil {
				s.fail(err)
			}
		}
	})
}

// stillAt reports whether an extent still exists and uses the frame. Callers hold mu.
func (s *files) stillAt(f *inode, index int, at frameAt) bool {
	return s.tree.Inodes[f.Ino] == f && index < len(f.Extents) && f.Extents[index].Frame.in(s.tree.Chunks) == at
}

// explain names the file whose fetch has failed. It returns nil if the file has moved on to another
// frame, because the old one may have been collected.
func (s *files) explain(w *want) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.stillAt(w.file, w.index, w.at) {
		return nil
	}
	return fmt.Errorf("%s at offset %d: %w", s.tree.pathOf(w.file), w.index*extentSize, w.fetch.err)
}

// pathOf searches the whole tree for one of a file's names.
func (t *tree) pathOf(f *inode) string {
	for _, dir := range t.Inodes {
		for name, e := range dir.Entries {
			if e.Ino == f.Ino {
				for ; dir.Ino != rootIno; dir = t.Inodes[dir.Parent] {
					name = path.Join(dir.Name, name)
				}
				return name
			}
		}
	}
	return "a deleted file"
}

// stream tracks the sequential reading of a file, in extents.
type stream struct {
	first int32 // where the sequence began
	last  int32 // where the latest read ended
	ahead int32 // the next extent to request
}

// readAhead fetches in proportion to what was read in sequence so far. Callers hold mu.
func (s *files) readAhead(f *inode, offset uint64, n int) {
	r := &f.stream
	first := int32(offset / extentSize)
	last := int32((offset + uint64(n)) / extentSize)
	if first < r.last-2 || first > r.last+2 { // Parallel readers arrive slightly out of order.
		*r = stream{first: first}
	}
	r.last = last
	r.ahead = max(r.ahead, last)
	window := int32(min(8*int(last-r.first), maxAhead, s.tree.Cache.capacity()/4))
	if window <= 0 || r.ahead > last+window*3/4 {
		return
	}
	var wants []want
	for ; r.ahead < min(last+window, int32(len(f.Extents))); r.ahead++ {
		if f.Extents[r.ahead].missing() != 0 {
			wants = append(wants, s.want(f, int(r.ahead)))
		}
	}
	s.request(wants)
	for _, w := range wants {
		if w.fetch == nil { // Too many requests were running, so the next read asks again.
			r.ahead = min(r.ahead, int32(w.index))
		}
	}
}

// smallFirst returns the inode numbers of the files: those of the small ones, and then the rest,
// each in ascending order.
func smallFirst[T any](files map[uint64]T, extents func(T) int) []uint64 {
	var small, large []uint64
	for _, ino := range slices.Sorted(maps.Keys(files)) {
		if extents(files[ino]) <= smallFile {
			small = append(small, ino)
		} else {
			large = append(large, ino)
		}
	}
	return append(small, large...)
}

// fill fetches all files until the cache is full or ctx ends. It rests half of the time.
func (s *files) fill(ctx context.Context) {
	s.mu.Lock()
	queue := smallFirst(s.tree.Inodes, func(f *inode) int { return len(f.Extents) })
	s.mu.Unlock()
	index := 0 // the next extent of the file queue[0]
	for len(queue) > 0 && ctx.Err() == nil {
		var wants []want
		began := time.Now()
		s.mu.Lock()
		c := &s.tree.Cache
		for scanned := 0; len(queue) > 0 && len(wants) < growExtents && scanned < maxScanned; scanned++ {
			f := s.tree.Inodes[queue[0]]
			switch {
			case f == nil || index >= len(f.Extents):
				queue = queue[1:]
				index = 0
				continue
			case f.Extents[index].missing() == 0:
			case len(c.Free) <= len(wants) && !c.growIfSpare():
				queue = nil // The cache is full, and filling must evict nothing.
			default:
				wants = append(wants, s.want(f, index))
			}
			index++
		}
		s.mu.Unlock()
		s.fetchAll(ctx, wants)
		_ = retry.Sleep(ctx, min(time.Since(began), time.Second)) // The loop checks ctx.
	}
}

// fetchAll returns when each want is fetched or has failed, or ctx ends. It leaves most requests to
// the readers.
func (s *files) fetchAll(ctx context.Context, wants []want) {
	for len(wants) > 0 && retry.Sleep(ctx, time.Millisecond) == nil {
		s.mu.Lock()
		if s.requests < maxRequests/4 {
			s.request(wants)
		}
		s.mu.Unlock()
		var failure error
		for _, w := range wants {
			if w.fetch != nil && w.finish() != nil && failure == nil {
				failure = s.explain(&w)
			}
		}
		if failure != nil && ctx.Err() == nil {
			s.warn(unreadable, failure)
		}
		wants = slices.DeleteFunc(wants, func(w want) bool { return w.fetch != nil })
	}
}

const unreadable = "cannot read stored content, so programs get EIO; put the object back or delete the file, " +
	"or mount again if this mount is read-only and its state has expired"

// warn logs a message at most once in warnInterval.
func (s *files) warn(message string, err error) {
	if last, ok := s.warned.Load(message); !ok || time.Since(last.(time.Time)) >= warnInterval {
		s.warned.Store(message, time.Now())
		s.logger.Warn(message, "reason", err)
	}
}
