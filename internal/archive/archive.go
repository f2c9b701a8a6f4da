// Package archive stores log segments in an object store and reads them back in order. It defines
// the keys and formats of the objects, and deletes objects that are no longer needed. Flushing is
// idempotent, so several nodes may flush the same records.
//
//	one range of a log ---- Flush -----> segment object --+
//	                                                      +--> Reader
//	many short ranges ----- FlushPack -> pack ------------+
//
// An object's cLSN is the commit watermark of the node that wrote the object. An object "proves" a
// record if the object alone shows that the record is committed.
//
// The package maintains these invariants:
//
//   - An object's key uniquely identifies its records (AR1). The hash in the key covers the log,
//     label, segment, LSN range and every record. An incomplete range therefore never gets the key
//     of the complete range.
//   - The uncompressed body depends only on the records, so every node builds the same bytes (AR2).
//     Compressed bytes may differ between nodes and versions, but the key does not. The cLSN
//     differs between nodes, so it is stored in the object's metadata.
//   - An object proves only those of its records whose LSN is at most the object's own cLSN (AR3).
//     Kind "c" in the key means that the cLSN covers the whole object, so the key in a listing is
//     enough to prove all of the object's records. For kind "p", the cLSN must be read from the
//     metadata.
//   - An object is created if absent, and replaced only if it is damaged, with the same records
//     (AR4). If the outcome of a write is unknown, the archive checks the store before doing
//     anything else.
//   - An object contains every LSN in [first, last], has one label, and lies within one segment
//     (AR5).
//
// See docs/format/ARCHIVE.md for the layout of keys, bodies and metadata.
package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Limits of the archive.
const (
	// MaxContentBytes limits the record block of one object. It leaves room for a segment to exceed
	// the segment size limit by up to protocol.MaxBlockBytes.
	MaxContentBytes = protocol.MaxSegmentBytes + protocol.MaxBlockBytes
	// MaxRootBytes bounds Options.Root.
	MaxRootBytes = 512
	// DefaultAttempts is the default number of attempts per store request.
	DefaultAttempts = 6
	// DefaultParallel is the default number of ranged reads that a Scan keeps in flight or
	// buffered. With DefaultReadBytes this makes 64 MiB, enough for 25 Gbit/s at 20 ms latency.
	DefaultParallel = 16
	// DefaultReadBytes is the size of each ranged read in a Scan.
	DefaultReadBytes = 4 << 20
	// DefaultMaxObjects is the default limit on the number of objects in a Reader's index.
	DefaultMaxObjects = 1 << 18

	backoffMin = 20 * time.Millisecond
	backoffMax = 2 * time.Second
)

var (
	// ErrUnavailable means that no attempt got a definite reply from the object store. No data is
	// lost. Retry later.
	ErrUnavailable = errors.New("archive: the object store does not answer")
	// ErrDamaged means that an object is corrupt, or that a listed object is missing. The error
	// names the key. Restore the object, or read the records elsewhere.
	ErrDamaged = errors.New("archive: object damaged or missing")
	// ErrTooNew means that a newer version of this program wrote the object. Upgrade the reader.
	ErrTooNew = errors.New("archive: object format is newer than this program")
	// ErrSource means that the records to flush do not match the plan. Nothing was written. Make a
	// new plan.
	ErrSource = errors.New("archive: records do not match the plan")
	// ErrStaleHistory means that a watermark's history ends before the watermark's epoch. Reload
	// the log's metadata.
	ErrStaleHistory = errors.New("archive: history ends below the watermark's epoch")
)

// Lost reports whether the error of a read proves that no copy of the records is intact. A copy
// that this program is too old to read, or lacks the codec for, may well be.
func Lost(err error) bool { return errors.Is(err, ErrDamaged) && !errors.Is(err, ErrTooNew) }

// Options configures an Archive. A zero field selects the default.
type Options struct {
	// Root is the prefix of every key, without leading or trailing slashes. It may be empty.
	Root string
	// Attempts is the maximum number of attempts per request, including the first.
	Attempts int
	// Sleep waits for d or until ctx ends, and then returns ctx's error. Default: a timer.
	Sleep func(ctx context.Context, d time.Duration) error
	// Rand returns a number in [0, 1) that is used as retry jitter. It may be called concurrently.
	Rand func() float64
	// Parallel limits the ranged reads that one Scan keeps in flight or buffered.
	Parallel int
	// ListTogether makes Read list the objects and the packs at the same time, in two goroutines.
	// No record can slip between the two, because a copy outlives its replacement's listing lag.
	ListTogether bool
	// ReadBytes is the size of one ranged read. A larger record is read whole. One Scan buffers at
	// most Parallel × max(ReadBytes, one record + 64 KiB) bytes of records. It may need an equal
	// amount of additional memory for compressed data, plus a few object footers.
	ReadBytes int
	// MaxObjects limits the objects in a Reader's index, at about 100 bytes each. A log with more
	// objects is indexed one window at a time.
	MaxObjects int
	// Compression applies to new objects, and its codec must be registered. Reading an object
	// requires the codec that the object was written with.
	Compression Compression
	// Elapsed is this process's monotonic clock. If it is set, the process waits for the Settled
	// period after it first sees an object. Only then does it merge the object or delete the
	// object's duplicates. Relying on the store's timestamps alone would be unsafe. If they were
	// wrong, an old copy of some records could be deleted before the new copy appears in listings,
	// and a listing would show neither.
	Elapsed func() time.Duration
	Settled time.Duration
	// KeepAhead, if above 1, is the number of concurrent calls of a Keep. Every Keep must then be
	// safe for that, and must cache its results.
	KeepAhead int
	// Directories, if not nil, is shared with other archives that see the same packs.
	Directories *Directories
	// Spoilt, if not nil, learns of each object that fails a check. The error names the object. It
	// may be called concurrently.
	Spoilt func(error)
	// Rules disables safety rules. Only the simulator sets it.
	Rules Rules
	// PackBytes, if not 0, replaces MaxPackBytes with a smaller size. Only tests set it.
	PackBytes int
}

// Rules holds switches that each break one safety rule. Production code uses the zero value. See
// protocol.Rules.
type Rules struct {
	// TrustListings breaks AD2: an object is deleted merely because a listing or a pack's directory
	// shows another copy of its records. That copy is never read.
	TrustListings bool
	// TrustSources breaks AD2: a pack is deleted merely because another pack names it as a source
	// of a merge.
	TrustSources bool
	// TrustExisting breaks P13: an object that seems to exist counts without a check.
	TrustExisting bool
	// TrustUnlisted breaks AD2 by deleting an object whose replacement may not appear in listings
	// yet.
	TrustUnlisted bool
	// SpareLater breaks AD2 by reversing the order that GarbagePacks uses. GarbagePacks then keeps
	// the copy whose name sorts first, whereas a merge keeps the one that sorts last.
	SpareLater bool
}

// Archive writes and reads the segment objects of one store under one root. All methods may be
// called concurrently.
type Archive struct {
	store   objstore.Store
	prefix  string // "<root>/arch/"
	options Options
	counts  counts
	bodies  bodyPool
	dirs    *Directories
	notes   packNotes
	written writtenPacks
	covers  coverNotes
	hashed  hashedRanges

	rejected rejections
}

// New returns an Archive that uses store. The caller remains responsible for closing the store.
func New(store objstore.Store, o Options) (*Archive, error) {
	if o.Root != "" {
		if err := objstore.CheckKey(o.Root); err != nil || len(o.Root) > MaxRootBytes {
			return nil, fmt.Errorf("archive: root %q: at most %d bytes of a valid key are allowed: %v",
				o.Root, MaxRootBytes, err)
		}
	}
	for _, n := range []int{o.Attempts, o.Parallel, o.ReadBytes, o.MaxObjects} {
		if n < 0 {
			return nil, fmt.Errorf("archive: options must not be negative: attempts %d, parallel %d, read bytes %d, "+
				"max objects %d",
				o.Attempts, o.Parallel, o.ReadBytes, o.MaxObjects)
		}
	}
	if o.Compression != NoCompression {
		if _, err := o.Compression.codec(); err != nil {
			return nil, err
		}
	}
	setDefault(&o.Attempts, DefaultAttempts)
	setDefault(&o.Parallel, DefaultParallel)
	setDefault(&o.ReadBytes, DefaultReadBytes)
	setDefault(&o.MaxObjects, DefaultMaxObjects)
	setDefault(&o.PackBytes, MaxPackBytes)
	if o.Sleep == nil {
		o.Sleep = retry.Sleep
	}
	if o.Rand == nil {
		o.Rand = rand.Float64
	}
	a := &Archive{store: store, prefix: SegmentDir, options: o, dirs: cmp.Or(o.Directories, new(Directories))}
	if o.Root != "" {
		a.prefix = strings.TrimSuffix(o.Root, "/") + "/arch/"
	}
	return a, nil
}

func setDefault(field *int, value int) {
	if *field == 0 {
		*field = value
	}
}

// Record is a log record that is passed to or returned by the archive.
type Record struct {
	LSN   protocol.LSN
	Label protocol.Epoch // of this copy
	More  bool           // the batch continues at the next LSN
	Data  []byte         // each function that passes a Record documents who owns Data
}
