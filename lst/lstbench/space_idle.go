package lstbench

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lst"
)

// held measures the disk usage of two stores with little live data. One is nearly empty. The other
// is idle after its keys were overwritten many times. Both use the default options, without calls
// to Reclaim.
func held(r *run) ([]Result, error) {
	var all []Result
	for _, mode := range []lst.Mode{lst.Buffered, lst.Direct} {
		res, err := r.heldEmpty(mode)
		if err != nil {
			return all, err
		}
		all = append(all, res)
	}
	keys, err := r.heldKeys()
	return append(all, keys...), err
}

const countedHeld = "disk blocks allocated to the store's files, including preallocated space"

func (r *run) heldEmpty(mode lst.Mode) (Result, error) {
	dir := r.dir()
	s, _, err := lst.Open(dir, lst.Options{Mode: mode})
	if err != nil {
		return Result{}, err
	}
	defer s.Close()
	var b lst.Batch
	b.Append(lst.StreamID{1}, 0, []byte("first"))
	if _, err := s.Commit(&b, lst.Forced); err != nil {
		return Result{}, err
	}
	// The next segment is made in the background.
	for deadline := time.Now().Add(time.Minute); !s.Stats().SpareReady; {
		if time.Now().After(deadline) {
			return Result{}, fmt.Errorf("the next segment was not made within a minute")
		}
		time.Sleep(time.Millisecond)
	}
	size, err := allocated(dir)
	res := Result{What: "disk space used by a store with one record", Unit: "MB", Must: most(4), Mode: "buffered",
		Counted: countedHeld + "; exact"}
	if mode == lst.Direct {
		res.Mode = "direct"
	}
	res.exact(float64(size) / 1e6)
	return res, err
}

func (r *run) heldKeys() ([]Result, error) {
	const keys, value, rounds, batch = 10_000, 200, 70, 10
	probe := newProbe()
	dir := r.dir()
	s, _, err := lst.Open(dir, lst.Options{FS: probe})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	l := newLoader(s, 1, value, r.Seed)
	var key [8]byte
	for round := range rounds {
		if err := r.progress(round, rounds); err != nil {
			return nil, err
		}
		for k := 0; k < keys; k += batch {
			l.b.Reset()
			for i := range batch {
				binary.BigEndian.PutUint64(key[:], uint64(k+i))
				binary.LittleEndian.PutUint64(l.payload, l.random.Uint64())
				l.b.Put(key[:], l.payload)
			}
			if _, err := s.Commit(&l.b, lst.Acknowledged); err != nil {
				return nil, err
			}
		}
	}
	live, put := int64(keys*(len(key)+value)), int64(keys*(len(key)+value)*rounds)
	busy, err := allocated(dir)
	if err != nil {
		return nil, err
	}
	rest := time.Minute
	for begin := time.Now(); time.Since(begin) < rest; time.Sleep(100 * time.Millisecond) {
		if err := r.progress(rounds, rounds); err != nil {
			return nil, err
		}
	}
	size, err := allocated(dir)
	if err != nil {
		return nil, err
	}
	if n := s.Stats().KVs; n != keys {
		return nil, fmt.Errorf("%d keys are present, %d were put", n, keys)
	}
	res := Result{
		What: fmt.Sprintf("disk space relative to live data, after overwriting %d keys %d times and idling for "+
			"a minute",
			keys, rounds),
		Unit:    "×",
		Must:    most(4),
		Mode:    "buffered",
		Counted: countedHeld + ", divided by the size of the live keys and values; exact",
	}
	res.exact(float64(size) / float64(live))
	res.Note("keys of %d bytes, values of %d bytes, batches of %d; %.1f MB live, %.1f MB on disk, "+
		"%.1f MB before idling",
		len(key), value, batch,
		float64(live)/1e6, float64(size)/1e6, float64(busy)/1e6)
	written := Result{
		What: "bytes written per byte put, same workload including the idle minute",
		Unit: "×",
		Must: most(2),
		Mode: "buffered",
		Counted: "bytes written to the file system, excluding pre-zeroing, divided by the total size of the keys and " +
			"values in all puts; exact",
	}
	written.exact(float64(probe.written()) / float64(put))
	return []Result{res, written}, nil
}

// allocated returns the bytes on disk of all files in a directory and below it.
func allocated(dir string) (bytes int64, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok {
			bytes += st.Blocks * 512
		}
		return nil
	})
	return bytes, err
}
