package lstbench

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// idleFS discards writes to files opened for appending, so that only the engine's own work is
// measured.
type idleFS struct{ vfs.FS }

type idleFile struct{ vfs.File }

func (f idleFile) WriteAt(b []byte, _ int64) (int, error) { return len(b), nil }

func (f idleFS) Open(name string, flag vfs.Flag) (vfs.File, error) {
	file, err := f.FS.Open(name, flag)
	if err != nil || flag&vfs.ReadOnly != 0 {
		return file, err
	}
	return idleFile{file}, nil
}

// writer appends to a preallocated file as a store does, with or without pre-zeroing.
type writer struct {
	f     vfs.File
	unit  int
	at    int64
	ready int64
}

func (w *writer) block(ops int, p []byte, size int64) (time.Duration, error) {
	if w.at+int64(ops*len(p)+w.unit) > size {
		return 0, fmt.Errorf("the file of %d bytes is too short", size)
	}
	begin := time.Now()
	for range ops {
		if end := w.at + int64(len(p)); w.unit > 0 && end > w.ready {
			from := max(w.at, w.ready)
			w.ready = (end + int64(w.unit) - 1) / int64(w.unit) * int64(w.unit)
			from = max(from, w.ready-int64(w.unit))
			if err := w.f.(vfs.Readier).Ready(from, int(w.ready-from)); err != nil {
				return 0, err
			}
		}
		if _, err := w.f.WriteAt(p, w.at); err != nil {
			return 0, err
		}
		w.at += int64(len(p))
	}
	return time.Since(begin), nil
}

// appendParts breaks down the cost of an unforced append. It measures the write into the page cache
// with and without pre-zeroing, and a commit without its write.
func appendParts(r *run) ([]Result, error) {
	var all []Result
	blocks := r.Scale.of(20, 40, 60)
	for _, batch := range []int{1, 16} {
		ops := r.Scale.of(2_000, 4_000, 4_000) / batch * 4
		bytes := 0
		{
			var b lst.Batch
			for i := range batch {
				b.Append(streamID(0), uint64(i), make([]byte, smallRecord))
			}
			bytes = b.Bytes()
		}
		p := make([]byte, bytes)
		size := int64((blocks+2)*ops*bytes) + 1<<20
		var sides [2]*writer
		for i := range sides {
			f, err := vfs.OS.Create(filepath.Join(r.Dir, fmt.Sprintf("parts-%d-%d", batch, i)), 0)
			if err != nil {
				return nil, err
			}
			defer f.Close()
			if err := f.Allocate(size); err != nil {
				return nil, err
			}
			sides[i] = &writer{f: f}
			if q, ok := f.(vfs.Readier); ok && i == 0 {
				sides[i].unit = q.ReadyBytes(false)
			}
		}
		x, err := Interleave(blocks, func(int) (time.Duration, error) { return sides[0].block(ops, p, size) },
			func(int) (time.Duration, error) { return sides[1].block(ops, p, size) }, r.progress)
		if err != nil {
			return nil, err
		}
		res := Result{
			What: fmt.Sprintf("pwrite of a batch of %d with pre-zeroing, relative to no pre-zeroing", batch),
			Mode: "buffered",
			Counted: "the benchmark uses pwrite to append batch frames to two preallocated files, " +
				"in alternating blocks. " +
				"One file is pre-zeroed, and its time includes writing the zeros. " +
				"The value is the ratio of the medians",
		}
		res.SetRatio(x, "pre-zeroed", "plain", ops)
		res.Note("%d bytes per write; pre-zeroing in units of %d bytes", bytes, sides[0].unit)
		if sides[0].unit == 0 {
			res.Verdict = Void
			res.Note("pre-zeroing is off because it has no benefit on this file system")
		}
		all = append(all, res)

		opt := byRecords(1 << 40)
		opt.FS = idleFS{vfs.OS}
		s, _, err := lst.Open(r.dir(), opt)
		if err != nil {
			return nil, err
		}
		defer s.Close()
		l := newLoader(s, 1, smallRecord, r.Seed)
		raw, err := newRaw(filepath.Join(r.Dir, fmt.Sprintf("parts-raw-%d", batch)), 64<<20)
		if err != nil {
			return nil, err
		}
		defer raw.f.Close()
		x, err = Interleave(blocks, func(int) (time.Duration, error) { return l.block(ops, batch, first) },
			func(int) (time.Duration, error) { return raw.block(ops, p[:batch*smallRecord]) }, r.progress)
		if err != nil {
			return nil, err
		}
		res = Result{
			What: fmt.Sprintf("commit of a batch of %d excluding its write, relative to one raw write(2) of its "+
				"payloads",
				batch),
			Mode: "buffered, Acknowledged",
			Counted: "blocks of lst.Store.Commit alternate with blocks of write(2) to a preallocated file. " +
				"The store discards its writes and takes no index snapshots. A real commit also pays for its write " +
				"and for that write's effect on the CPU caches. The value is the ratio of the medians",
		}
		res.SetRatio(x, "Commit", "write(2)", ops)
		all = append(all, res)
	}
	return all, nil
}
