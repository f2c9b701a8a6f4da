package world

import (
	"context"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// bucket is a region's object store, with the state of its faults.
type bucket struct {
	world   *world
	region  *region
	addr    netip.Addr
	objects *memory.Store
	catalog *meta.Catalog // of the objects themselves; no fault touches it, and it takes no time

	uploads atomic.Int64 // large ones that have crossed the link

	mu     sync.Mutex
	faults bucketFaults
	free   time.Time // when the link has carried all that it was given
	// decoded has the last metadata of each name, because the oracles ask at every request.
	decoded map[string]*meta.Log
	// written has the last write to each key, also if that is gone.
	written  map[string]write
	spoilage spoilage
}

type bucketFaults struct {
	down   bool
	denied []string // keys that nobody may read
	rate   int      // bytes per second that all large uploads share; zero means no limit
	stalls []stall
}

// stall holds the requests of one kind that a machine makes, until the next resume.
type stall struct {
	machine    netip.Addr
	op, prefix string
	after      bool // the request has its effect first
	until      <-chan struct{}
}

func newBucket(w *world, r *region, objects *memory.Store) *bucket {
	b := &bucket{world: w, region: r, addr: r.address(bucketKind, 1), objects: objects}
	b.decoded = map[string]*meta.Log{}
	b.written = map[string]write{}
	b.catalog = parsed(meta.New(b.objects, meta.Config{
		Now:    time.Now,
		Random: func() uint64 { return 1 }, // it never writes
		Sleep:  retry.Sleep,
	}))
	return b
}

func (b *bucket) change(f func(*bucketFaults)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f(&b.faults)
}

func (b *bucket) present() bucketFaults {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.faults
}

// writtenAt returns the zero time for a key that the bucket has never had.
func (b *bucket) writtenAt(key string) time.Time { return b.lastWrite(key).at }

// record returns the metadata of the log that has a name, or nil. The caller must not change it.
func (b *bucket) record(name string) *meta.LogRecord {
	stored, err := b.objects.Head(context.Background(), keyOfLog(name))
	if err != nil {
		return nil
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if known := b.decoded[name]; known != nil && known.ETag == stored.ETag {
		return &known.Record
	}
	log, err := b.catalog.Load(context.Background(), name)
	if err != nil {
		return nil
	}
	b.decoded[name] = &log
	return &log.Record
}

// logs returns the metadata of all logs.
func (b *bucket) logs() (records []*meta.LogRecord) {
	for _, key := range b.keys("logs/") {
		name, _ := logOfKey(key)
		if record := b.record(name); record != nil {
			records = append(records, record)
		}
	}
	return records
}

func (b *bucket) keys(prefix string) (keys []string) {
	for o, err := range objstore.All(context.Background(), b.objects, prefix) {
		keys = append(keys, parsed(o, err).Key)
	}
	return keys
}

func keyOfLog(name string) string { return "logs/" + name + ".json" }

func logOfKey(key string) (name string, ok bool) {
	name = strings.TrimSuffix(strings.TrimPrefix(key, "logs/"), ".json")
	return name, key == keyOfLog(name)
}

// carry waits while the shared link carries an upload. Uploads take turns with small pieces, as TCP
// connections do.
func (b *bucket) carry(ctx context.Context, size int) error {
	const piece = 32 << 10
	if size < piece {
		return nil
	}
	for ; size >= piece; size -= piece {
		b.mu.Lock()
		if b.faults.rate == 0 {
			b.mu.Unlock()
			break
		}
		wait := max(time.Until(b.free), 0) + piece*time.Second/time.Duration(b.faults.rate)
		b.free = time.Now().Add(wait)
		b.mu.Unlock()

		if err := retry.Sleep(ctx, wait); err != nil {
			return err
		}
		objstore.Progress(ctx)
	}
	b.uploads.Add(1)
	return nil
}

func (b *bucket) isBusySince(t time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.free.After(t)
}
