package lst

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/lst/vfs"
)

// writeSegment is the writer's state for a segment file.
type writeSegment struct {
	head segHeader
	file vfs.File // nil until the segment is about to become active, to save a descriptor
	// cached is a buffered descriptor for unforced writes in Direct mode. It is opened on first
	// use.
	cached    vfs.File
	path      string
	openFlags vfs.Flag // how it is opened for appending
	size      int64    // frames must end at or before it
	openSoon  bool     // the background goroutine should open the file
	unsettled bool     // an adopted spare that may not be durable; see settleSpare
	// sizeLimited is set while size is limited by a tail scan (tailscan.go) or a fill
	// (zerofill.go).
	sizeLimited bool
	// reserved is set if the file's space is only reserved. The file is then zero-filled at most up
	// to the offset in the field filled; see zerofill.go.
	reserved bool
	filled   int64

	// Pre-zeroing state; see prezeroRange. units never changes, and the store's mu guards ready.
	units readyUnits
	ready int64 // the bytes before it are written, assigned to a write, or pre-zeroed
}

const bufferAlign = 4096

// alignedBuffer returns an empty buffer with capacity n whose memory is aligned
// for direct I/O.
func alignedBuffer(n int) []byte {
	b := make([]byte, n+bufferAlign)
	skip := 0
	if r := int(uintptr(unsafe.Pointer(&b[0])) & (bufferAlign - 1)); r != 0 {
		skip = bufferAlign - r
	}
	return b[skip : skip : skip+n]
}

func alignUp(n, block int64) int64 { return (n + block - 1) &^ (block - 1) }

// sectorOf returns the block size for direct writes to a segment of the given size. A smaller write
// would share a physical sector with acknowledged records, which a power failure can then destroy.
// But a segment needs eight blocks.
func (s *Store) sectorOf(f vfs.File, size int64) int64 {
	block := int64(f.BlockSize())
	if p, ok := f.(vfs.Sectored); ok && block > 1 {
		if s.direct.sector.Load() == 0 { // one directory is on one device
			s.direct.sector.Store(int64(min(p.SectorBytes(), 65536)))
		}
		for block < s.direct.sector.Load() && 16*block <= size {
			block *= 2
		}
	}
	return block
}

// directSupport indicates whether the file system supports direct I/O.
type directSupport uint8

const (
	directUnknown directSupport = iota
	directYes
	directNo
)

// directState records the support for direct I/O. The first goroutine that opens a file sets it.
type directState struct {
	mu      slowlock.Mutex
	support directSupport
	why     string
	sector  atomic.Int64 // the device's physical sector, once it is known
}

func (d *directState) get() (directSupport, string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.support, d.why
}

func (d *directState) is(want directSupport) bool {
	got, _ := d.get()
	return got == want
}

func (d *directState) set(support directSupport, why string) {
	d.mu.Lock()
	d.support, d.why = support, why
	d.mu.Unlock()
}

// createSegment prepares a segment for use. It reserves the space, usually zeroes it in Direct
// mode, writes the header, and syncs the file and the directory. An existing file with the same
// name is not part of the store. Such a file is overwritten in place if it has a valid header
// (SU3), and is removed otherwise. If the disk is full, no new file is left behind.
func (s *Store) createSegment(number uint32, size int64) (*writeSegment, error) {
	path := segmentPath(s.dir, number)
	head, used, err := s.headerOf(path, number)
	if err != nil {
		return nil, err
	}
	if head != nil {
		if used, err = s.renewUnused(path, head, used); err != nil {
			return nil, err
		}
		return s.buildSegment(path, number, size, head, used)
	}
	if err := s.options.FS.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	w, err := s.buildSegment(path, number, size, nil, 0)
	if err != nil {
		// A partial file would look like a segment lost in a crash, and would leak space (LC23).
		if rerr := s.options.FS.Remove(path); rerr != nil && !errors.Is(rerr, fs.ErrNotExist) {
			err = errors.Join(err, rerr)
		}
		return nil, err
	}
	return w, nil
}

// buildSegment creates a segment file, or rebuilds an existing one. For an existing file, the
// argument old is its header and the argument used is its length.
//
// The order matters after a crash. First the space is allocated, and any zeros are written and
// synced. Then the new header is written and synced. The directory is synced last.
func (s *Store) buildSegment(path string, number uint32, size int64, old []byte, used int64) (*writeSegment, error) {
	open, preparing := s.options.FS.Create, vfs.Flag(0)
	if old != nil {
		open, preparing = s.options.FS.Open, vfs.Preparing
	}
	var fill, run vfs.Flag
	if s.options.Mode == Direct {
		run = vfs.DSync
		if !s.direct.is(directNo) {
			fill, run = vfs.Direct, vfs.DSync|vfs.Direct
		}
	}
	f, err := open(path, fill|preparing)
	if errors.Is(err, vfs.ErrNoDirect) {
		s.direct.set(directNo, err.Error())
		fill, run = 0, vfs.DSync
		f, err = open(path, fill|preparing)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	block := int64(1)
	if s.options.Mode == Direct && !s.direct.is(directNo) {
		s.direct.set(directYes, "")
		block = max(s.sectorOf(f, size), int64(s.options.BlockBytes))
	}
	size = size &^ (block - 1)
	err = f.Allocate(size)
	if err != nil && !errors.Is(err, vfs.ErrNotSupported) {
		return nil, err
	}
	reserve := s.options.Mode == Direct && err == nil && s.skipsFill()
	if reserve {
		block = reservedBlock(block, size)
	}
	h := segHeader{
		storeID: s.storeID, number: number, salt: s.random32(), block: uint32(block),
		dataStart: uint32(alignUp(headerBytes, block)), size: uint32(size),
		createdMS: s.options.Now().UnixMilli(), version: formatVersion,
	}
	head := alignedBuffer(int(h.dataStart))[:h.dataStart]
	if copy(head, old) > 0 {
		// The old header stays until everything after it is zero.
		if _, err := f.WriteAt(head, 0); err != nil {
			return nil, err
		}
	}
	if s.options.Mode == Direct {
		h.flags = flagZeroed
	}
	s.markSalvaged(&h)
	if to := max(size, alignUp(used, block)); s.options.Mode == Direct || used > headerBytes {
		if s.options.Mode == Buffered || reserve {
			to = alignUp(used, block)
		}
		ahead := func(off, more int64) bool { return s.ahead(off, to, more) }
		if err := s.zeroFill(f, int64(h.dataStart), to, ahead); err != nil {
			return nil, err
		}
		if reserve && to < size {
			// Write the last block to set the length. The reserved blocks before it read as zeros.
			if err := s.zeroFill(f, size-block, size, ahead); err != nil {
				return nil, err
			}
		}
		// The zeros must be durable before the header is written. A header on disk guarantees that
		// the rest of the file is zero, not the remains of a deleted file.
		if err := f.Sync(); err != nil {
			return nil, err
		}
	}
	copy(head, h.encode())
	if _, err := f.WriteAt(head, 0); err != nil {
		return nil, err
	}
	// The header and the directory entry are durable before any frame is written:
	// a file that is missing or has no header therefore never held anything (LC6).
	if err := f.Sync(); err != nil {
		return nil, err
	}
	if err := s.options.FS.SyncDir(s.dir); err != nil {
		return nil, err
	}
	return &writeSegment{head: h, path: path, openFlags: run, size: h.room(), reserved: reserve}, nil
}

// openSegment opens a segment for appending.
func (s *Store) openSegment(w *writeSegment) error {
	f, err := s.options.FS.Open(w.path, w.openFlags)
	if errors.Is(err, vfs.ErrNoDirect) {
		s.direct.set(directNo, err.Error())
		f, err = s.options.FS.Open(w.path, w.openFlags&^vfs.Direct)
	}
	w.file = f
	if r, ok := f.(vfs.Readier); ok && err == nil {
		w.units = readyUnits{acknowledged: int64(r.ReadyBytes(false)), forced: int64(r.ReadyBytes(true))}
	}
	return err
}

// close closes the segment's descriptors.
func (w *writeSegment) close() error {
	err := w.file.Close()
	if w.cached != nil {
		err = errors.Join(err, w.cached.Close())
	}
	return err
}

// spareSoon signals, once per segment, that the active segment is nearly full. The background
// goroutine then opens the spare, because opening a file is the slowest part of a roll. Caller
// holds mu.
func (s *Store) spareSoon() bool {
	if s.spare == nil || s.spare.openSoon || s.options.Inline || s.room() > s.active.size/8 {
		return false
	}
	s.spare.openSoon = true
	return true
}

// openSpare opens the next segment for appending if spareSoon has asked for it. It ignores errors,
// because roll tries to open the file again.
func (s *Store) openSpare() {
	s.mu.Lock()
	sp := s.spare
	if sp == nil || !sp.openSoon || sp.file != nil || s.err != nil || s.closed {
		s.mu.Unlock()
		return
	}
	w := *sp
	s.mu.Unlock()
	if s.openSegment(&w) != nil {
		return
	}
	s.mu.Lock()
	kept := sp.file == nil && s.spare == sp && !s.closed
	if kept {
		sp.file, sp.units = w.file, w.units
	}
	s.mu.Unlock()
	if !kept {
		w.file.Close() // a commit opened the file first; this descriptor is unused
	}
}

const (
	maxPause  = 5 * time.Millisecond
	lateTimer = time.Millisecond // how much longer than requested a pause can last
)

// throttle pauses background work, unless a caller is waiting for space or for Close. It uses the
// real clock, because simulations never pause.
func (s *Store) throttle(d time.Duration) {
	s.mu.Lock()
	hurry := s.urgent > 0 || s.active == nil || s.closed || s.options.Inline
	s.mu.Unlock()
	if !hurry {
		time.Sleep(d) // at most maxPause; a timer that Close could end would allocate
	}
}

// pace pauses between the writes of snapshotNow.
func (s *Store) pace() { s.throttle(200 * time.Microsecond) }

func (s *Store) random32() uint32 {
	var b [4]byte
	s.options.Random(b[:])
	return binary.LittleEndian.Uint32(b[:])
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// isResourceShortage reports whether err is a shortage of descriptors or memory, or a file locked
// by another program. Like a full disk, these errors are temporary, and nothing was written.
func isResourceShortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM) ||
		errors.Is(err, vfs.ErrInUse)
}

// fewCommits is a number of commits per segment. With fewer commits than this, one slow commit per
// segment affects the 99.9th percentile of the latency.
const fewCommits = 1024

// ensureSpare creates the next segment if there is none. The background goroutine calls it, and so
// does a write that needs the segment. The caller must not hold mu.
//
// It chooses the size and checks the budget under mu, and then creates the file without the lock. A
// store that is short of space falls back to a smaller segment. A temporary failure is recorded in
// spareErr, and any other failure stops the store.
func (s *Store) ensureSpare() {
	s.mu.Lock()
	if s.spare != nil || s.creatingSpare || s.err != nil || s.closed {
		s.mu.Unlock()
		return
	}
	number, from, ticket := s.active.head.number+1, s.nextOffset, s.ticket
	cut := s.cutEnd != 0
	class := s.mostUrgent()
	s.reserveAsked = false
	size := s.nextSize()
	least := size
	if s.room() < s.keepFree(roomTrims) {
		// The reserve for freeing space is running out, and the freed segments may be smaller than
		// the next one. Accept a smaller segment, or the store could free no more space.
		if least = s.leastSize(); s.overBudget(size, class) != nil {
			size = least
		}
	}
	if over := s.overBudget(size, class); over != nil {
		s.spareErr = over
		s.cond.Broadcast()
		s.mu.Unlock()
		return
	}
	s.creatingSpare = true
	if cut && s.salvaged != 0 && s.options.Mode == Direct {
		// Keep the segment small, because the first commit after a loss waits until it is
		// zero-filled.
		size = min(size, max(size/8, 4<<20))
	}
	s.mu.Unlock()

	w, err := s.createSegment(number, size)
	if err != nil && isNoSpace(err) && least < size {
		w, err = s.createSegment(number, least)
	}
	for err != nil && isNoSpace(err) && cut && size > minSegmentBytes {
		// After a tear there is no reserve. Even a small segment lets a full store record its trims
		// and free space.
		size /= 2
		w, err = s.createSegment(number, size)
	}

	s.mu.Lock()
	s.creatingSpare, s.diskFull = false, err != nil
	switch {
	case err == nil:
		// If a few commits fill the active segment quickly, open the spare right away. Waking the
		// background goroutine a second time would delay a commit longer than the commit's own
		// write does. With many commits per segment, few of them pay that cost, so it is better to
		// open the spare late and save a descriptor.
		w.openSoon = !s.options.Inline && s.nextOffset-from > s.active.size/8 && s.ticket-ticket < fewCommits/8
		s.spare, s.spareErr, s.needRoom = w, nil, 0
	case isNoSpace(err) || isResourceShortage(err):
		s.spareErr = fmt.Errorf("%w: %w", ErrNoSpace, err)
	default:
		s.latch(err)
	}
	s.cond.Broadcast()
	s.mu.Unlock()
}

// mostUrgent returns the most urgent class that is waiting for space, or roomRecords.
// Caller holds mu.
func (s *Store) mostUrgent() roomClass {
	for class := roomFree; class < roomRecords; class++ {
		if s.roomRequests[class] > 0 {
			return class
		}
	}
	if s.reserveAsked {
		return roomReserve
	}
	return roomRecords
}

// overBudget returns an error if the additional bytes would exceed the disk budget for class.
// Batches that may use the reserve can exceed the budget by ReserveBytes. Trims, snapshots and puts
// can use one further segment, or a full store could never free space (T6). Caller holds mu.
func (s *Store) overBudget(more int64, class roomClass) error {
	if s.options.DiskBudgetBytes == 0 || s.cutEnd != 0 {
		return nil
	}
	limit := s.options.DiskBudgetBytes
	if class <= roomReserve {
		limit += s.options.ReserveBytes
	}
	if class < roomReserve && !s.options.DropOldest {
		limit += s.options.SegmentBytes
	}
	if used := s.index.files.totalBytes.Load(); used+more > limit {
		return fmt.Errorf("%w: %d segment files of %d bytes use the disk budget of %d bytes; trim streams and reclaim",
			ErrNoSpace, len(*s.index.files.list.Load()), used, s.options.DiskBudgetBytes)
	}
	return nil
}
