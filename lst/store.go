package lst

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/lst/vfs"
)

// Store is a store that is open for writing. Only one process at a time can write to a directory.
// Commit, Sync, Stats, View and Reclaim may be called from any goroutine.
type Store struct {
	dir     string
	options Options
	lock    io.Closer
	storeID [16]byte
	dsync   bool // a write can be durable when it returns (Direct mode)
	direct  directState
	index   *index

	// Commit queue.
	lead     atomic.Int32 // leaves leadNobody by CAS; enters and leaves leadQueued under queueMu
	queueMu  sync.Mutex
	queue    []*Batch
	spins    int      // see spinLock
	group    []*Batch // used only by the leader
	accepted []*Batch // used only by the leader

	salvagePending atomic.Bool // the salvaged state is not in a snapshot yet
	salvageMu      slowlock.Mutex
	syncMu         slowlock.Mutex // one Sync at a time
	reclaimMu      slowlock.Mutex // one Reclaim at a time

	cushion *vfs.Cushion // see cushion.go

	checksummer vfs.Checksummer // nil unless a file may lack checksums; see checksums.go
	replacing   sync.WaitGroup  // the goroutine that replaces such files

	// mu guards the fields below.
	mu             slowlock.Mutex
	cond           *sync.Cond
	err            error // the first fatal error; never cleared
	closed         bool
	active         *writeSegment
	nextOffset     int64 // where the next write goes
	needsLink      bool  // the next write begins with the link frame
	linkPrev       pos
	cutEnd         pos  // if not 0, the active segment is torn here and accepts no more frames
	successorNamed bool // the last frame of the active segment names the next file
	spare          *writeSegment
	spareErr       error
	diskFull       bool  // the last attempt to create a segment has failed; see Room
	needRoom       int64 // size that the next segment needs for a waiting batch
	creatingSpare  bool
	adoptingSpare  bool // the spare file exists and is being scanned for leftover data
	wantSpare      bool
	retired        []*writeSegment // previous segments, open until they are synced
	inflight       []*pending
	pool           []*pending
	alone          pending // reused by commitAlone
	contents       contents
	prezeroing     bool // zeros are being written after the end; see prezeroRange
	ticket         uint64
	completed      uint64
	applied        pos // everything before it is in the index
	durable        pos // everything before it is durable

	checkNumber  uint32       // number of the last call of check
	checkScratch batchStreams // reused by check

	lastApplied pos    // the value of applied at the last call of syncOld
	quietAt     uint64 // the value of ticket at the last call of shrinkIdle

	warms bool // direct writes are read back, see pagecache.go
	warm  pos  // the data before it has been read back

	waiting      int              // calls in waitUntil
	urgent       int              // calls that wait for the next segment
	roomRequests [roomClasses]int // calls in makeRoom, by class
	reserveAsked bool             // the next segment is for a batch that may use the reserve
	reclaiming   bool             // segments are being dropped for space
	expiry       expiry
	startWall    time.Time

	holds     []*hold // segments that are not dropped, see segment_hold.go
	checks    []zeroCheck
	resumedAt pos // where the restart found the end

	sinceRecords  int
	sinceBytes    int64
	salvaged      uint32 // not 0: losses are reported until the next commit, see salvage.go
	lostNext      bool   // salvage found that the file after the end was missing
	holes         []uint32
	snapshot      snapState
	written       int64
	avgWriteBytes int64 // moving average of the write size; see zerofill.go
	fill          fillLoad
	syncs         uint64
	dropped       uint64

	wake     chan struct{}
	stop     chan struct{}
	finished chan struct{}
}

// RecoveryReport describes what Open found and did.
type RecoveryReport struct {
	Created         bool          // the directory was empty, so Open created a store
	Segments        int           // segment files in use
	Snapshot        uint64        // number of the snapshot that was used, 0 for none
	SnapshotBytes   int64         // snapshot bytes that Open read, excluding lazy loading
	ReplayedRecords int           // records replayed after the snapshot
	ReplayedBytes   int64         // bytes of frames that recovery scanned; 0 after a Close
	BytesRead       int64         // all bytes read
	BoundBytes      int64         // upper bound on BytesRead; grows with ReplayedBytes, not with the store
	Reads           int           // file system calls: open, read, size, list, close
	CutFile         string        // file with a torn tail, empty if there was none
	CutOffset       int64         // where the tail was cut
	CutBytes        int64         // bytes discarded after CutOffset
	CutReason       string        // why the tail was cut
	Removed         []string      // files removed because they were obsolete or never used
	Losses          []Loss        // data that is no longer readable; only with Options.Salvage
	Direct          bool          // direct I/O is in use
	DirectReason    string        // why direct I/O is not in use although Mode is Direct
	Elapsed         time.Duration // measured with Options.Now
	End             Location      `json:"-"` // where the recovered data ends, if any; see Store.Durable
}

// Open opens the store in dir for writing. It creates the store if dir is empty or absent. It
// returns a *Corruption if durable data is damaged, and ErrLocked if another writer has the store
// open.
func Open(dir string, opt Options) (*Store, RecoveryReport, error) {
	var rep RecoveryReport
	opt, err := opt.withDefaults()
	if err != nil {
		return nil, rep, err
	}
	start := opt.Now() // before the first write: ages count from it
	if err := opt.FS.MkdirAll(dir); err != nil {
		return nil, rep, fmt.Errorf("lst: open %s: %w", dir, err)
	}
	names, err := opt.FS.List(dir) // before there is a lock file
	if err != nil {
		return nil, rep, fmt.Errorf("lst: open %s: %w", dir, err)
	}
	lock, err := opt.FS.Lock(filepath.Join(dir, lockName))
	if err != nil {
		if errors.Is(err, vfs.ErrLocked) {
			err = ErrLocked
		}
		return nil, rep, fmt.Errorf("lst: open %s: %w", dir, err)
	}
	if err := awaitStrayWrites(opt.FS, dir, names); err != nil {
		return nil, rep, errors.Join(fmt.Errorf("lst: open %s: %w", dir, err), lock.Close())
	}
	s := &Store{
		dir: dir, options: opt, lock: lock, spins: lockSpins(),
		startWall: start, expiry: expiry{lastRecord: map[uint32]int64{}},
		wake: make(chan struct{}, 1), stop: make(chan struct{}), finished: make(chan struct{}),
	}
	s.cond = sync.NewCond(&s.mu)
	s.findChecksummer()
	s.keepCushion()
	s.index = s.newIndex()
	if err := s.recover(&rep, isCopy(names)); err != nil {
		s.releaseFiles(false)
		return nil, rep, err
	}
	support, why := s.direct.get()
	rep.Direct, rep.DirectReason = support == directYes, why
	if opt.grows() && opt.Inline || opt.DiskBudgetBytes > 0 && (opt.grows() || s.index.files.mixed()) {
		// The budget needs exact file sizes. An estimate could drop data too early.
		s.index.files.measure()
	}
	rep.Elapsed = opt.Now().Sub(start)
	s.snapshot.lastMS = opt.Now().UnixMilli()
	if isCopy(names) && !rep.Created {
		s.ensureSpare() // a copy may lack the spare, and the next Open will not treat it as a copy
	}
	s.beginWarm()
	if opt.Inline {
		close(s.finished)
		s.ensureSpare()
	} else {
		go s.runBackground()
	}
	s.startReplacing()
	return s, rep, nil
}

func (s *Store) newIndex() *index {
	files := newFileSet(s.options.FS, s.dir, s.options.MaxOpenFiles)
	files.assumedSize = s.options.SegmentBytes
	x := newIndex(files, newTailCache(s.options.TailCacheBytes, s.options.MaxTailCacheBytes, s.options.SegmentBytes))
	if s.options.grows() {
		x.cache.begins = new([cacheBegins]atomic.Uint32)
	}
	x.lock = &s.mu
	return x
}

// releaseFiles closes all files. If writes are in flight, it leaves the write descriptors to the
// garbage collector. Otherwise a late write could reach another file that reuses the descriptor
// number.
func (s *Store) releaseFiles(inFlight bool) {
	s.index.files.close()
	for _, w := range append(s.retired, s.active, s.spare) {
		if w != nil && w.file != nil && !inFlight {
			_ = w.close()
		}
	}
	s.lock.Close()
}

// wakeBackground wakes the background goroutine.
func (s *Store) wakeBackground() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// runBackground is the store's only permanent goroutine. It keeps slow work out of commits: it
// preallocates the next segment, syncs snapshots, and reclaims space when the budget is used up.
func (s *Store) runBackground() {
	defer close(s.finished)
	s.delayBackground()
	s.checkZeros()
	_ = s.loadRest() // damage is latched
	s.index.files.measure()
	s.wakeBackground()
	tick, stop := s.ageTick()
	defer stop()
	interval := time.NewTicker(max(s.options.SnapshotInterval/2, time.Millisecond))
	defer interval.Stop()
	var warm <-chan time.Time // not nil while data remains to be read back
	for {
		select {
		case <-s.stop:
			return
		case <-interval.C:
			s.syncOld()
			s.shrinkIdle()
			continue
		case <-warm:
			if warm = nil; s.warmNext() {
				warm = time.After(warmRest)
			}
			continue
		case <-s.wake:
		case <-tick:
		}
		s.upkeep()
		if warm == nil && s.warms {
			warm = time.After(warmRest)
		}
	}
}

// syncOld syncs the store if any data that was committed before the previous call of syncOld is
// still not durable. That call was half an interval ago. An idle store has no later commit that
// would sync that data.
func (s *Store) syncOld() {
	s.mu.Lock()
	old := s.lastApplied > s.durable
	s.lastApplied = s.applied
	s.mu.Unlock()
	if old {
		_ = s.Sync() // an error is latched, and the next commit returns it
	}
}

func (s *Store) upkeep() {
	s.openSpare() // before any slow work, because the roll is near
	s.mu.Lock()
	needSync := s.snapshot.needSync || len(s.retired) > 4
	busy := s.options.Inline && len(s.inflight) > 0 // the owner's writes come first
	over := s.spare == nil && s.overBudget(s.nextSize(), roomRecords) != nil
	fill := s.salvaged == 0 && len(s.holes) > 0
	tight := !busy && (s.canDrop() || s.options.RetainAge > 0)
	s.reclaiming = tight && over // also set by roll, until this has run once
	s.mu.Unlock()
	if needSync {
		_ = s.Sync() // an error is latched, and the next commit returns it
	}
	if fill {
		s.fillHoles()
	}
	if tight {
		_, _ = s.Reclaim() // errors are latched; ensureSpare reports a lack of space
	}
	s.mu.Lock()
	s.reclaiming = false
	s.cond.Broadcast()
	s.mu.Unlock()
	s.cushion.Refill()
	s.ensureSpare()
	s.openSpare()
	if s.worthReclaiming() {
		_, _ = s.Reclaim() // the next commit reports a latched error or a full disk
	}
	s.syncMu.Lock() // a concurrent Sync may be using the retired files
	s.mu.Lock()
	s.closeRetired()
	s.mu.Unlock()
	s.syncMu.Unlock()
	if s.fillReserved() {
		s.wakeBackground()
	}
}

// upkeepDue reports whether there is work for the background goroutine. Caller holds mu.
func (s *Store) upkeepDue() bool {
	due := s.snapshot.needSync || s.wantSpare || len(s.retired) > 4 || s.salvaged == 0 && len(s.holes) > 0
	due = s.spareSoon() || due || s.warmDue() || s.fillDue()
	s.wantSpare = false
	return due
}

// requestUpkeep wakes the background goroutine, or does its work directly in Inline mode. The
// caller must hold no lock.
func (s *Store) requestUpkeep() {
	if s.options.Inline {
		s.upkeep()
	} else {
		s.wakeBackground()
	}
}

// View returns a view for reading the store. The view is valid until the store is closed.
func (s *Store) View() View { return View{index: s.index} }

// Err returns the error that stopped the store, or nil if the store is working.
func (s *Store) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// Close makes everything committed durable and releases the directory. Writes
// in flight must have been completed.
//
// Close also writes a snapshot, so that the next Open has nothing to replay. It spends at most one
// second on the snapshot, regardless of the size of the store. If the active segment happens to be
// full, Close also waits for the next one to be created. If time or space runs out, the next Open
// replays the commits since the last snapshot, as it does after a crash.
func (s *Store) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	inFlight, latched := s.writesInFlight(), s.err
	s.mu.Unlock()
	var err error
	if latched == nil && inFlight == 0 {
		if err = s.Sync(); err == nil {
			err = s.writeCloseSnapshot()
		}
	}
	if c := s.index.cold.Load(); c != nil {
		c.canceled.Store(true) // the background goroutine may still be reading
	}
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil // another call closes it
	}
	s.closed = true
	s.cond.Broadcast()
	s.mu.Unlock()
	close(s.stop)
	<-s.finished
	s.replacing.Wait()
	s.index.closed.Store(true)
	s.index.notifyAll()
	// Wait for a running Reclaim. It must not unlink files after another writer opens the
	// directory.
	s.reclaimMu.Lock()
	defer s.reclaimMu.Unlock()
	// Wait for a running Sync, which uses the descriptors. No new Sync can start.
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.creatingSpare {
		s.cond.Wait()
	}
	inFlight = s.writesInFlight() // includes writes that began during the Sync above
	s.releaseFiles(inFlight > 0)
	if inFlight > 0 && err == nil {
		err = fmt.Errorf("%w: %d writes were in flight at Close", ErrInvalid, inFlight)
	}
	return err
}

// Durable returns the end of the data that would survive a power failure. Once the store has
// a durable commit, no later Open reports a RecoveryReport.End before it, unless the disk loses
// synced writes. A program that keeps the result elsewhere can therefore tell that the directory
// was replaced with an older copy.
func (s *Store) Durable() Location {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Location{Segment: s.durable.seg(), Offset: s.durable.off()}
}

// usable returns an error if the store is stopped or closed.
func (s *Store) usable() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed && s.err == nil {
		return ErrClosed
	}
	return s.err
}

// writesInFlight returns the number of writes in flight. Caller holds mu.
func (s *Store) writesInFlight() (n int) {
	for _, p := range s.inflight {
		if !p.done {
			n++
		}
	}
	return n
}

// Stats describes the state of a store at one point in time.
type Stats struct {
	Segments        int    // files in use
	SegmentBytes    int64  // total preallocated size of those files
	Active          uint32 // number of the active segment
	ActiveOffset    int64  // where the next write goes
	Streams         int
	KVs             int
	Records         int64 // records currently stored
	PayloadBytes    int64 // total payload of those records
	WrittenBytes    int64 // bytes written since Open, including padding and index
	Snapshots       uint64
	SnapshotSynced  uint64 // number of the newest durable snapshot
	Syncs           uint64
	Dropped         uint64 // segments dropped since Open
	InFlight        int
	SpareReady      bool
	NoSpace         error // why there is no spare segment
	Direct          bool
	BlockBytes      int
	DirectReason    string
	ReclaimableFrom uint32 // segments below it hold no live record
	IndexDamage     error  // set if a trim could not read an index leaf
	FrozenViews     int    // open frozen views
	Backups         int    // backups in progress
	BackupBytesLeft int64  // bytes that those backups still have to copy
	HeldSegments    int    // kept only because of those views and backups
	Loading         bool   // the index is still loading: Streams, KVs, Records and PayloadBytes are partial
}

// Stats returns the store's current statistics.
func (s *Store) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(*s.index.files.list.Load())
	support, why := s.direct.get()
	st := Stats{
		Segments:        n,
		SegmentBytes:    s.index.files.totalBytes.Load(),
		Active:          s.active.head.number,
		ActiveOffset:    s.nextOffset,
		Streams:         s.index.streams.len(),
		KVs:             s.index.kvs.len() - s.index.moments.deleted,
		Records:         s.index.records,
		PayloadBytes:    s.index.bytes,
		WrittenBytes:    s.written,
		Snapshots:       s.snapshot.taken,
		SnapshotSynced:  s.snapshot.synced.number,
		Syncs:           s.syncs,
		Dropped:         s.dropped,
		InFlight:        len(s.inflight),
		SpareReady:      s.spare != nil,
		Direct:          support == directYes,
		BlockBytes:      int(s.active.head.block),
		DirectReason:    why,
		ReclaimableFrom: s.lowestLive(),
		IndexDamage:     s.index.damage,
		Loading:         s.index.cold.Load() != nil,
	}
	s.addHoldStats(&st)
	if s.spare == nil {
		st.NoSpace = s.spareErr
	}
	return st
}
