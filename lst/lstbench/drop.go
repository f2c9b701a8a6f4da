package lstbench

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// dropReads measures the bytes read while trimming all but the newest records and dropping the
// freed segments.
func dropReads(r *run) ([]Result, error) {
	segment := r.Scale.pick(1<<20, 4<<20, 64<<20)
	dir := r.dir()
	probe := newProbe()
	// Inline keeps the store from dropping the segments before the measurement.
	s, _, err := lst.Open(dir, lst.Options{SegmentBytes: segment, TailCacheBytes: -1, FS: probe, Inline: true})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	l := newLoader(s, 100, 150, r.Seed)
	if err := l.fill(r, int(32*segment/170), 20, l.uniform); err != nil {
		return nil, err
	}
	probe.reset()
	dropped := 0
	io, err := ioBetween(func() error {
		if err := l.trimAll(10); err != nil {
			return err
		}
		var err error
		dropped, err = s.Reclaim()
		return err
	})
	if err != nil {
		return nil, err
	}
	c := probe.counts()
	res := Result{What: "dropping segments: data bytes read", Unit: "bytes", Must: most(0), Mode: "buffered",
		Counted: "bytes that the trims and lst.Store.Reclaim read from segment files, " +
			"excluding reads that start at a leaf, table or root frame; exact"}
	index := c.kinds[frameLeaf] + c.kinds[frameTable] + c.kinds[frameRoot]
	res.exact(float64(c.bytes - index))
	res.Note("%d segments of %d MiB dropped; index bytes read: %d; /proc/self/io: %d bytes in %d reads; seed %d",
		dropped, segment>>20, index, io.rchar, io.syscr, r.Seed)
	if dropped == 0 {
		return nil, fmt.Errorf("nothing was dropped of a store of %d segments", s.Stats().Segments)
	}
	return []Result{res}, nil
}

// dropCarry measures the bytes that a drop writes to carry idle streams and keys forward. The
// result should not depend on the number of records.
func dropCarry(r *run) ([]Result, error) {
	const idle, keys, busy = 5000, 1000, 20
	small := r.Scale.of(100_000, 1_000_000, 1_000_000)
	segment := r.Scale.pick(1<<20, 2<<20, 2<<20)
	last := int(2 * segment / 32)
	var carried [2]int64
	var notes []string
	for i, messages := range []int{small, 10 * small} {
		dir := r.dir()
		opt := byRecords(2 * last)
		// Use Inline. Otherwise the store would drop segments by itself before everything is
		// trimmed, and would write an extra snapshot to do so.
		opt.SegmentBytes, opt.TailCacheBytes, opt.Inline = segment, -1, true
		s, _, err := lst.Open(dir, opt)
		if err != nil {
			return nil, err
		}
		l := newLoader(s, busy+idle, 32, r.Seed)
		// Each idle stream gets one record, which is trimmed later. Its state and the keys stay in
		// the oldest segment.
		for k := busy; k < busy+idle; k++ {
			if err := l.commit(1, func() int { return k }); err != nil {
				return nil, err
			}
		}
		l.b.Reset()
		var key [8]byte
		for k := range keys {
			binary.BigEndian.PutUint64(key[:], uint64(k))
			l.b.Put(key[:], l.payload)
		}
		if _, err := s.Commit(&l.b, lst.Acknowledged); err != nil {
			return nil, err
		}
		if err := l.fill(r, idle+messages, 100, func() int { return int(l.records/100) % busy }); err != nil {
			return nil, err
		}
		// Take a snapshot, then write more than two segments but less than one interval. When the
		// drop begins, no snapshot is running, and the newest one lies in a segment to be dropped.
		if err := s.Snapshot(); err != nil {
			return nil, err
		}
		if err := l.fill(r, idle+messages+last, 100, func() int { return int(l.records/100) % busy }); err != nil {
			return nil, err
		}
		if err := l.trimAll(0); err != nil {
			return nil, err
		}
		// The contents frame for the trims is written 4 KiB after them. Make the store write it
		// now, or it might be counted as part of the drop.
		for range 2 {
			l.b.Reset()
			l.b.Put(key[:], make([]byte, 5<<10))
			if _, err := s.Commit(&l.b, lst.Acknowledged); err != nil {
				return nil, err
			}
		}
		before := s.Stats().WrittenBytes
		dropped, err := s.Reclaim()
		if err != nil {
			return nil, err
		}
		st := s.Stats()
		carried[i] = st.WrittenBytes - before
		notes = append(notes, fmt.Sprintf("%d messages: %d segments dropped, %d bytes written, "+
			"%d streams and %d keys remain", messages, dropped, carried[i], st.Streams, st.KVs))
		if st.Streams != busy+idle || st.KVs != keys || dropped == 0 {
			return nil, fmt.Errorf("after the drop: %s", notes[i])
		}
		if err := s.Close(); err != nil {
			return nil, err
		}
		if err := removeContents(r.Dir); err != nil {
			return nil, err
		}
	}
	res := Result{
		What: fmt.Sprintf("dropping segments: bytes carried forward with %d messages relative to %d, "+
			"same streams and keys",
			10*small, small),
		Unit: "×",
		Must: most(1.02),
		Mode: "buffered",
		Counted: "increase of Stats.WrittenBytes during lst.Store.Reclaim, after all records were trimmed. " +
			"The count is exact. The limit allows 2 % extra because higher sequence numbers need one more byte",
	}
	res.exact(float64(carried[1]) / float64(max(carried[0], 1)))
	res.Notes = append(res.Notes, notes...)
	return []Result{res}, nil
}

// tailSide is one of the two stores of commitTail.
type tailSide struct {
	l     *loader
	probe *probeFS
}

func (r *run) newTailSide(every int) (*tailSide, error) {
	opt := byRecords(every)
	opt.SegmentBytes, opt.Mode, opt.FS = 1<<20, lst.Direct, newProbe()
	s, _, err := lst.Open(r.dir(), opt)
	if err != nil {
		return nil, err
	}
	t := &tailSide{l: newLoader(s, 2000, smallRecord, r.Seed), probe: opt.FS.(*probeFS)}
	for k := 0; k < len(t.l.seq); k += 100 {
		next := k - 1
		if err := t.l.commit(100, func() int { next++; return next }); err != nil {
			return nil, err
		}
	}
	t.l.d = lst.Forced
	return t, nil
}

// commits measures the time of the given number of forced commits. It runs the callback, if any,
// after each one.
func (t *tailSide) commits(ops int, after func(i int)) (p50, p99 float64, err error) {
	times := make([]float64, 0, ops)
	for i := range ops {
		begin := time.Now()
		if err := t.l.whenRoom(t.l.commit(1, t.l.uniform)); err != nil {
			return 0, 0, err
		}
		times = append(times, since(begin))
		if after != nil {
			after(i)
		}
	}
	return Quantile(times, .5), Quantile(times, .99), nil
}

// commitTail measures how snapshots and drops affect the tail latency of commits. The control is a
// store without snapshots and drops. While the control runs, a plain file receives the same amount
// of synced writes instead.
func commitTail(r *run) ([]Result, error) {
	var all []Result
	dirs := []string{r.Dir}
	if shm, err := os.MkdirTemp("/dev/shm", "lstbench-"); err == nil {
		defer os.RemoveAll(shm)
		dirs = append(dirs, shm)
	}
	for _, dir := range dirs {
		in := *r
		in.Dir = dir
		res, err := in.commitTailIn()
		if err != nil {
			return all, err
		}
		res.Device = DeviceOf(dir)
		all = append(all, res)
	}
	return all, nil
}

func (r *run) commitTailIn() (Result, error) {
	busy, err := r.newTailSide(500)
	if err != nil {
		return Result{}, err
	}
	defer busy.l.s.Close()
	calm, err := r.newTailSide(1 << 40)
	if err != nil {
		return Result{}, err
	}
	defer calm.l.s.Close()
	const size = 16 << 20
	raw, err := directFile(filepath.Join(r.Dir, "beside"), size)
	if err != nil {
		return Result{}, err
	}
	defer raw.Close()
	ops, blocks := r.Scale.of(500, 1000, 2000), r.Scale.of(20, 30, 60)
	if strings.HasPrefix(DeviceOf(r.Dir), "tmpfs") {
		ops *= 4
	}
	var busyTotal, calmTotal, besideTotal int64
	var balance int64 // bytes by which the control lags behind
	var a99, b99, a50, b50, pairs []float64
	for i := -1; i < blocks; i++ {
		if err := r.progress(max(i, 0), blocks); err != nil {
			return Result{}, err
		}
		for _, t := range []*tailSide{busy, calm} {
			if err := t.l.trimAll(0); err != nil {
				return Result{}, err
			}
		}
		if _, err := calm.l.s.Reclaim(); err != nil { // not timed; keeps the control from growing
			return Result{}, err
		}
		before := busy.probe.written()
		x50, x99, err := withBackground(busy, ops)
		if err != nil {
			return Result{}, err
		}
		more := busy.probe.written() - before
		before = calm.probe.written()
		// A new segment can add more bytes than the control can write during one block. Carry the
		// difference over to the next block.
		balance += more
		y50, y99, wrote, err := besideWriter(calm, raw, size, ops, max(balance, 0))
		if err != nil {
			return Result{}, err
		}
		balance -= calm.probe.written() - before + wrote
		if i < 0 {
			continue // the first blocks warm up
		}
		busyTotal, calmTotal, besideTotal = busyTotal+more, calmTotal+calm.probe.written()-before, besideTotal+wrote
		a50, a99, b50, b99, pairs =
			append(a50, x50), append(a99, x99), append(b50, y50), append(b99, y99), append(pairs, x99/y99)
	}
	res := Result{
		What: "p99 of a forced commit during index snapshots and segment drops, relative to a control that writes " +
			"and syncs as many bytes",
		Must: most(1.5),
		Unit: "×",
		Mode: "direct, Forced",
		Counted: "one caller makes forced 128-byte commits in alternating blocks. Side A takes an index snapshot " +
			"every 500 records, and one goroutine calls Snapshot and Reclaim continuously. Side B does neither. " +
			"Instead, one goroutine writes to a separate file with O_DIRECT|O_DSYNC every 200 µs, " +
			"so that B writes as many bytes as A. The value compares the median p99 of each side's blocks",
	}
	res.Value, res.Low, res.High, res.Blocks =
		Quantile(a99, .5)/Quantile(b99, .5), Quantile(pairs, .25), Quantile(pairs, .75), blocks
	st := busy.l.s.Stats()
	perBlock := func(n int64) float64 { return float64(n) / 1e6 / float64(blocks) }
	if st.Dropped == 0 {
		return res, fmt.Errorf("nothing was dropped in %d blocks", blocks)
	}
	if n := busy.l.refused + calm.l.refused; n > 0 {
		res.Note("%d commits were retried because the next segment was missing; their times include the retries", n)
	}
	res.Note("%d commits per block; p99 %.0f µs (A) and %.0f µs (B); p50 %.0f µs (A) and %.0f µs (B)",
		ops, Quantile(a99, .5)*1e6, Quantile(b99, .5)*1e6, Quantile(a50, .5)*1e6, Quantile(b50, .5)*1e6)
	res.Note("A took %d index snapshots, dropped %d segments and wrote %.2f MB per block. B wrote %.2f MB per block, "+
		"plus %.2f MB to the separate file; seed %d", st.Snapshots, st.Dropped,
		perBlock(busyTotal), perBlock(calmTotal), perBlock(besideTotal), r.Seed)
	return res, nil
}

// withBackground commits while another goroutine continuously takes snapshots and reclaims.
func withBackground(t *tailSide, ops int) (p50, p99 float64, err error) {
	stop, done := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				done <- nil
				return
			default:
			}
			if err := t.l.s.Snapshot(); err != nil && !errors.Is(err, lst.ErrNoSpace) {
				done <- err
				return
			}
			if _, err := t.l.s.Reclaim(); err != nil && !errors.Is(err, lst.ErrNoSpace) {
				done <- err
				return
			}
		}
	}()
	p50, p99, err = t.commits(ops, nil)
	close(stop)
	if berr := <-done; err == nil {
		err = berr
	}
	return p50, p99, err
}

// besideEvery is the polling interval of the control's writer. It matches the pace of
// Store.Snapshot.
const besideEvery = 200 * time.Microsecond

// besideWriter commits while another goroutine writes to the raw file. Together they write the
// given total of bytes, spread evenly over the commits. The goroutine polls instead of being woken
// by each commit. Waking it would keep the second CPU awake just when the store needs it, which
// would favor the control.
func besideWriter(
	t *tailSide, raw vfs.File, size int64, ops int, total int64,
) (p50, p99 float64, wrote int64, err error) {
	start := t.probe.written()
	var due atomic.Int64
	stop, done := make(chan struct{}), make(chan error, 1)
	page := aligned(32 << 10)
	writeDue := func() error {
		for n := due.Load() - wrote - (t.probe.written() - start); n >= 4096; n = due.Load() - wrote -
			(t.probe.written() - start) {
			p := page[:min(n, int64(len(page)))/4096*4096]
			if _, err := raw.WriteAt(p, wrote%(size-int64(len(page)))/4096*4096); err != nil {
				return err
			}
			wrote += int64(len(p))
		}
		return nil
	}
	go func() {
		tick := time.NewTicker(besideEvery)
		defer tick.Stop()
		for {
			select {
			case <-stop:
				done <- writeDue()
				return
			case <-tick.C:
			}
			if err := writeDue(); err != nil {
				done <- err
				return
			}
		}
	}()
	p50, p99, err = t.commits(ops, func(i int) { due.Store(total * int64(i+1) / int64(ops)) })
	close(stop)
	if berr := <-done; err == nil {
		err = berr
	}
	return p50, p99, wrote, err
}

// descriptors counts write descriptors and non-sequential writes while 100,000 streams are written.
func descriptors(r *run) ([]Result, error) {
	const streams = 100_000
	dir, err := filepath.EvalSymlinks(r.Dir)
	if err != nil {
		return nil, err
	}
	dir = filepath.Join(dir, "store")
	probe := newProbe()
	probe.keepWrites = true
	s, _, err := lst.Open(dir, lst.Options{FS: probe, SegmentBytes: 16 << 20})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	probe.reset()
	l := newLoader(s, streams, smallRecord, r.Seed)
	next := -1
	if err := l.fill(r, streams, 20, func() int { next++; return next }); err != nil {
		return nil, err
	}
	var samples []float64
	for i := range r.Scale.of(10_000, 30_000, 100_000) {
		if err := l.commit(10, l.uniform); err != nil {
			return nil, err
		}
		if i%100 == 0 {
			n, err := writeDescriptors(dir)
			if err != nil {
				return nil, err
			}
			samples = append(samples, float64(n))
		}
	}
	res := Result{
		What: "write descriptors with 100,000 streams, directory and lock not counted",
		Unit: "descriptors",
		Must: most(2), // the current segment, and the next or the previous one
		Mode: "buffered",
		Counted: "segment files that are open for writing in /proc/self/fd, sampled during appends; " +
			"median and quartiles",
	}
	res.spread(samples)
	worst := Quantile(samples, 1)
	probe.mu.Lock()
	writes, mostOpen, readied := probe.writes, probe.c.mostOpen, probe.c.readied
	probe.mu.Unlock()
	res.Note("the maximum was %.0f in %d samples, and the file system saw up to %d. "+
		"The next segment is also open while it is prepared, and the previous segment stays open until it is synced",
		worst, len(samples), mostOpen)
	back, headers, heads := 0, 0, map[uint32]bool{}
	var last place
	for _, w := range writes {
		if w.offset == 0 && w.bytes <= 4096 && !heads[w.segment] {
			headers, heads[w.segment] = headers+1, true
			continue
		}
		if w.segment < last.segment || w.segment == last.segment && w.offset < last.offset+int64(last.bytes) {
			back++
		}
		last = w
	}
	off := Result{What: "non-sequential writes, with 100,000 streams", Unit: "writes", Must: most(0), Mode: "buffered",
		Counted: "segment number and offset of every write, excluding segment headers and pre-zeroing; exact"}
	off.exact(float64(back))
	off.Note("%d writes, excluding %d segment headers and %d pre-zeroing writes; seed %d",
		len(writes)-headers, headers, readied, r.Seed)
	return []Result{res, off}, nil
}

// writeDescriptors counts this process's descriptors of files in dir that are open for writing,
// except the lock.
func writeDescriptors(dir string) (int, error) {
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return 0, err
	}
	n := 0
	for _, fd := range fds {
		target, err := os.Readlink("/proc/self/fd/" + fd.Name())
		if err != nil || filepath.Dir(target) != dir || !strings.HasSuffix(target, ".lst") {
			continue // it may be closed by now
		}
		info, err := os.ReadFile("/proc/self/fdinfo/" + fd.Name())
		if err != nil {
			continue
		}
		for _, line := range strings.Split(string(info), "\n") {
			if v, ok := strings.CutPrefix(line, "flags:"); ok {
				flags, err := strconv.ParseUint(strings.TrimSpace(v), 8, 64)
				if err != nil {
					return 0, err
				}
				if flags&3 != 0 { // O_WRONLY or O_RDWR
					n++
				}
			}
		}
	}
	return n, nil
}
