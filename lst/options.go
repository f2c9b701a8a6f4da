package lst

import (
	"encoding/hex"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// StreamID identifies a stream. Streams are ordered by the bytes of their ids, so View.Streams can
// list them by prefix.
type StreamID [16]byte

// String returns the id in hexadecimal.
func (id StreamID) String() string { return hex.EncodeToString(id[:]) }

// Location is the position of a batch or record on disk, for use in tools and error messages.
type Location struct {
	Segment uint32 // number in the file name
	Offset  int64  // bytes from the start of the file
	Length  int    // bytes
}

// Mode selects how the store writes to the disk.
type Mode uint8

const (
	// Buffered mode appends through the page cache. An Acknowledged commit survives a process
	// crash. A Forced commit also calls fdatasync.
	Buffered Mode = iota
	// Direct mode writes into preallocated files with O_DIRECT|O_DSYNC. A Forced commit is one such
	// write, padded to the device's block size. An Acknowledged commit has the same layout on disk
	// but goes through the page cache. It becomes durable with the next Forced commit or Sync. If
	// the file system has no direct I/O, the store uses O_DSYNC alone and reports this in
	// RecoveryReport and Stats.
	Direct
)

// Durability selects the failures that a batch can survive once Commit has returned.
type Durability uint8

const (
	// Acknowledged means that commits survive a process crash. They survive a power failure only
	// after the next snapshot, Sync or Forced commit.
	Acknowledged Durability = iota
	// Forced means that a commit survives a power failure, and so do all earlier commits.
	Forced
)

const (
	maxRecordLimit      = 16<<20 - 1
	defaultSegmentBytes = 64 << 20
	defaultMinSegment   = 1 << 20
	defaultMaxRecord    = 8<<20 + 64<<10
)

// Options configures a Store. The zero value is usable.
type Options struct {
	// FS is the file system; nil means vfs.OS.
	FS vfs.FS
	// Mode selects buffered or direct I/O.
	Mode Mode
	// SegmentBytes is the maximum size of a segment file. It must be at least 32 KiB, at least
	// eight device blocks, and less than 4 GiB. 0 means 64 MiB, or an eighth of DiskBudgetBytes if
	// that is less. A batch must fit into one segment. With 0, a larger batch gets a segment of its
	// own size, up to 64 MiB or half of the budget (a third with DropOldest).
	SegmentBytes int64
	// MinSegmentBytes is the size of the first segment file. 0 means 1 MiB, or SegmentBytes if that
	// is less. Later segments grow with the amount of stored data, up to SegmentBytes. If
	// MinSegmentBytes equals SegmentBytes, all segments have the same size.
	MinSegmentBytes int64
	// BlockBytes raises the alignment for direct I/O. It must be a power of two from 512 to 65536.
	// 0 means the device's physical sector size.
	BlockBytes int
	// MaxRecordBytes is the largest payload, at most 16 MiB - 1. 0 means 8 MiB + 64 KiB.
	MaxRecordBytes int
	// SnapshotRecords, SnapshotBytes and SnapshotInterval control how often the store takes a
	// snapshot. They limit how many records, how many bytes and how much time may accumulate
	// between snapshots. A new snapshot starts when any limit is reached, provided that something
	// was committed. These options cap the work of a restart and the number of Acknowledged commits
	// that a power failure can lose. The defaults are 100,000 records, a quarter of a segment, and
	// 10 seconds.
	//
	// Every commit becomes durable within SnapshotInterval, even if the store is idle. The
	// exception is Inline mode, where nothing runs between calls.
	SnapshotRecords  int
	SnapshotBytes    int64
	SnapshotInterval time.Duration
	// DiskBudgetBytes limits the total size of the segment files. If a new segment would exceed the
	// limit, commits that need that segment fail with ErrNoSpace until Reclaim can drop an old one.
	// 0 means no limit.
	DiskBudgetBytes int64
	// ReserveBytes is extra space above DiskBudgetBytes for records that must be written even when
	// the store is full. Call Batch.UseReserve on the batches that hold these records. ReserveBytes
	// is rounded down to whole segments. Trims, snapshots and key-value pairs may use one further
	// segment. 0 means no reserve.
	ReserveBytes int64
	// DropOldest makes the store delete its oldest records to stay within DiskBudgetBytes, instead
	// of rejecting commits. The store trims each stream just past its last record in the oldest
	// segment, and then drops that segment. Do not set DropOldest if records must be copied
	// elsewhere before they are deleted.
	DropOldest bool
	// RetainAge makes the store delete records when they reach this age, a whole segment at a time.
	// It never deletes a younger record, so a stream keeps everything from its first young record
	// on. A restart can make a record look younger than it is, but never older. 0 means never.
	RetainAge time.Duration
	// TailCacheBytes is the size of the in-memory cache for recently written data. Reads that hit
	// this cache need no I/O. 0 means 16 MiB, and a negative value disables the cache.
	TailCacheBytes int
	// MaxTailCacheBytes is the size up to which Store.ResizeTailCache may enlarge that cache.
	// 0 means TailCacheBytes.
	MaxTailCacheBytes int
	// NoPageCache stops the store from filling the page cache in Direct mode. By default, the store
	// reads new data back in the background so that later reads are fast. As a result, every byte
	// that is written is also read once from the device. Buffered mode always uses the page cache.
	NoPageCache bool
	// MaxOpenFiles limits the number of files that are open for reading. 0 means 32.
	MaxOpenFiles int
	// Salvage lets Open succeed even if committed data is damaged or missing. RecoveryReport.Losses
	// lists what may be lost. All other data is available. Without Salvage, Open returns a
	// *Corruption that names the file, and changes nothing.
	Salvage bool
	// Existing, if true, requires the directory to contain a store with committed data. Otherwise
	// Open does not create a new store, but returns a *Corruption whose Missing field is true. If
	// Salvage is also set, Open does create a new store, and reports everything as lost.
	Existing bool
	// Inline makes simulations deterministic by disabling the store's background goroutine. The
	// store's methods then do that goroutine's work: they preallocate files, sync snapshots and
	// reclaim space for the disk budget. Open loads all streams and keys before it returns.
	Inline bool
	// Now is the clock; nil means time.Now.
	Now func() time.Time
	// lazyInline enables lazy loading of the snapshot in Inline mode. Without it, Open loads
	// everything and reports all damage.
	lazyInline bool
	// largestSegment is the size up to which a segment may grow for one batch.
	largestSegment int64
	// Random fills p with random bytes for store ids and file salts; nil means
	// crypto/rand.
	Random func(p []byte)
}

func (o Options) withDefaults() (Options, error) {
	if o.FS == nil {
		o.FS = vfs.OS
	}
	if o.SegmentBytes == 0 {
		o.SegmentBytes = defaultSegmentBytes
		if o.DiskBudgetBytes > 0 { // the budget is enforced in whole segments
			part := o.DiskBudgetBytes / budgetSegments / sizeUnit * sizeUnit
			o.SegmentBytes = min(defaultSegmentBytes, max(part, minBudgetSegment))
			o.largestSegment = o.largestInBudget()
		}
	}
	o.largestSegment = max(o.largestSegment, o.SegmentBytes)
	if o.SegmentBytes < minSegmentBytes || o.SegmentBytes > maxSegmentBytes {
		return o, fmt.Errorf("%w: SegmentBytes %d is not between %d and %d",
			ErrInvalid, o.SegmentBytes, minSegmentBytes, int64(maxSegmentBytes))
	}
	if o.MinSegmentBytes == 0 {
		o.MinSegmentBytes = min(defaultMinSegment, o.SegmentBytes)
	}
	if o.MinSegmentBytes < minSegmentBytes || o.MinSegmentBytes > o.SegmentBytes {
		return o, fmt.Errorf("%w: MinSegmentBytes %d is not between %d and SegmentBytes %d", ErrInvalid,
			o.MinSegmentBytes, minSegmentBytes, o.SegmentBytes)
	}
	if b := o.BlockBytes; b != 0 && (b < 512 || b > 65536 || b&(b-1) != 0) {
		return o, fmt.Errorf("%w: BlockBytes %d is not a power of two from 512 to 65536", ErrInvalid, b)
	}
	if o.MinSegmentBytes < 8*int64(o.BlockBytes) {
		return o, fmt.Errorf("%w: segments of %d bytes are less than eight blocks of %d", ErrInvalid, o.MinSegmentBytes,
			o.BlockBytes)
	}
	if o.MaxRecordBytes == 0 {
		o.MaxRecordBytes = defaultMaxRecord
	}
	if o.MaxRecordBytes < 0 || o.MaxRecordBytes > maxRecordLimit {
		return o, fmt.Errorf("%w: MaxRecordBytes %d is not between 1 and %d",
			ErrInvalid, o.MaxRecordBytes, maxRecordLimit)
	}
	if o.SnapshotRecords == 0 {
		o.SnapshotRecords = 100_000
	}
	if o.SnapshotBytes == 0 {
		o.SnapshotBytes = o.SegmentBytes / 4
	}
	if o.SnapshotInterval == 0 {
		o.SnapshotInterval = 10 * time.Second
	}
	o.ReserveBytes -= o.ReserveBytes % o.SegmentBytes
	if o.ReserveBytes < 0 || o.ReserveBytes > 0 && o.DropOldest {
		return o, fmt.Errorf("%w: ReserveBytes %d; with DropOldest there is no reserve, and none is needed",
			ErrInvalid, o.ReserveBytes)
	}
	if o.SnapshotRecords < 0 || o.SnapshotBytes < 0 || o.SnapshotInterval < 0 || o.DiskBudgetBytes < 0 ||
		o.MaxOpenFiles < 0 {
		return o, fmt.Errorf("%w: negative limit in Options", ErrInvalid)
	}
	if o.RetainAge < 0 {
		return o, fmt.Errorf("%w: RetainAge is %v; it must not be negative", ErrInvalid, o.RetainAge)
	}
	if o.DropOldest && o.DiskBudgetBytes < 3*o.SegmentBytes {
		return o, fmt.Errorf("%w: DiskBudgetBytes is %d; DropOldest needs at least three segments of %d bytes "+
			"(SegmentBytes)",
			ErrInvalid, o.DiskBudgetBytes, o.SegmentBytes)
	}
	if o.TailCacheBytes == 0 {
		o.TailCacheBytes = 16 << 20
	}
	if o.MaxOpenFiles == 0 {
		o.MaxOpenFiles = 32
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Random == nil {
		o.Random = cryptoRandom
	}
	return o, nil
}
