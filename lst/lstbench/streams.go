package lstbench

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/btrlog/btrlog/lst"
)

// The rows in this file use stores whose records go to their streams at random.

const (
	manyStreams  = 10_000
	streamsBatch = 16
	// maxRecordBytes is the largest Config.RecordBytes.
	maxRecordBytes = 1 << 20
)

func (r *run) recordBytes() int { return cmp.Or(r.RecordBytes, smallRecord) }

// mixedRecords returns the number of records in such a store. Larger records do not enlarge it.
func (r *run) mixedRecords() int {
	return r.Scale.of(400_000, 1_000_000, 4_000_000) * smallRecord / max(smallRecord, r.recordBytes())
}

// mixedStore is an open store and the loader that has filled it.
type mixedStore struct {
	*loader
	dir string
}

// withMixedStores fills a store for each number of streams, calls fn, and closes the stores.
func withMixedStores(r *run, streams []int, fn func([]mixedStore) error) (err error) {
	var stores []mixedStore
	defer func() {
		for _, m := range stores {
			err = errors.Join(err, m.s.Close())
		}
	}()
	for _, n := range streams {
		dir := r.dir()
		s, _, err := lst.Open(dir, lst.Options{})
		if err != nil {
			return err
		}
		m := mixedStore{newLoader(s, n, r.recordBytes(), r.Seed), dir}
		stores = append(stores, m)
		if err := m.fill(r, r.mixedRecords(), streamsBatch, m.uniform); err != nil {
			return err
		}
	}
	return fn(stores)
}

// scan reads all streams, one after another.
func (m mixedStore) scan(int) (time.Duration, error) {
	begin := time.Now()
	for k, want := range m.seq {
		got := uint64(0)
		it := m.s.View().Range(streamID(k), 0, math.MaxInt64)
		for it.Next() {
			got++
		}
		if it.Err() != nil || got != want {
			return 0, errors.Join(fmt.Errorf("stream %d has %d of %d records", k, got, want), it.Err())
		}
	}
	return time.Since(begin), nil
}

func rangeStreams(r *run) (results []Result, err error) {
	for _, streams := range []int{200, manyStreams} {
		err = withMixedStores(r, []int{1, streams}, func(stores []mixedStore) error {
			one, many := stores[0], stores[1]
			first, err := many.scan(0)
			if err != nil {
				return err
			}
			x, err := Interleave(r.Scale.of(5, 10, 10), one.scan, many.scan, r.progress)
			if err != nil {
				return err
			}
			res := Result{
				What: fmt.Sprintf("rate of a range read among %d streams, relative to one", streams),
				Must: least(0.25), Aim: least(0.5),
				Mode: "buffered, page cache warm, index in memory",
				Counted: "each block reads all streams of a store with lst.View.Range, one after another. Both " +
					"stores have the same number of records. The value is the ratio of the medians",
			}
			res.SetRatio(x, "one stream", "many", r.mixedRecords())
			res.Note("the first pass, which has to read each page with a system call: %s, %s ×",
				each(first, r.mixedRecords()), Number(x.A.Seconds()/first.Seconds()))
			res.Note("records of %d bytes, seed %d", r.recordBytes(), r.Seed)
			results = append(results, res)
			return nil
		})
		if err = errors.Join(err, removeContents(r.Dir)); err != nil {
			break
		}
	}
	return results, err
}

// poll commits one record, and returns the time of the Refresh that finds it.
func (m mixedStore) poll(reader *lst.Reader) (time.Duration, error) {
	if err := m.commit(1, first); err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := reader.Refresh(); err != nil {
		return 0, err
	}
	took := time.Since(begin)
	_, err := reader.View().Get(streamID(0), m.seq[0]-1, nil)
	return took, err
}

func refresh(r *run) (results []Result, err error) {
	const polls = 20
	err = withMixedStores(r, []int{manyStreams}, func(stores []mixedStore) error {
		m := stores[0]
		reader, err := lst.OpenReadOnly(m.dir, lst.Options{})
		if err != nil {
			return err
		}
		defer func() { _ = reader.Close() }()

		follow := func(int) (sum time.Duration, err error) {
			for i := 0; i < polls && err == nil; i++ {
				var took time.Duration
				took, err = m.poll(reader)
				sum += took
			}
			return sum / polls, err
		}
		open := func(int) (time.Duration, error) {
			begin := time.Now()
			fresh, err := lst.OpenReadOnly(m.dir, lst.Options{})
			if err != nil {
				return 0, err
			}
			return time.Since(begin), fresh.Close()
		}
		x, err := Interleave(r.Scale.of(5, 10, 10), follow, open, r.progress)
		if err != nil {
			return err
		}
		read, err := ioBetween(func() error { _, err := m.poll(reader); return err })
		res := Result{
			What: fmt.Sprintf("Refresh for one new record with %d streams, relative to a read-only open", manyStreams),
			Must: most(0.05), Aim: most(0.01),
			Mode: "buffered, page cache warm",
			Counted: fmt.Sprintf("the mean of %d calls of lst.Reader.Refresh, each after one commit, alternates with "+
				"lst.OpenReadOnly. The value is the ratio of the medians", polls),
		}
		res.SetRatio(x, "Refresh", "open", 1)
		res.Note("a poll reads %d bytes in %d calls (/proc/self/io); %d records of %d bytes, seed %d",
			read.rchar, read.syscr, r.mixedRecords(), r.recordBytes(), r.Seed)
		results = append(results, res)
		return err
	})
	return results, err
}

// cycle opens the closed store, reads a record, appends one, and closes it again.
func (m mixedStore) cycle(int) (time.Duration, error) {
	begin := time.Now()
	s, _, err := lst.Open(m.dir, lst.Options{})
	if err != nil {
		return 0, err
	}
	m.s = s
	err = m.commit(1, first)
	if err == nil {
		_, err = s.View().Get(streamID(0), 0, nil)
	}
	err = errors.Join(err, s.Close())
	return time.Since(begin), err
}

func openYoung(r *run) (results []Result, err error) {
	err = withMixedStores(r, []int{1, manyStreams}, func(stores []mixedStore) error {
		one, many := stores[0], stores[1]
		if err := errors.Join(one.s.Close(), many.s.Close()); err != nil {
			return err
		}
		x, err := Interleave(r.Scale.of(5, 10, 10), many.cycle, one.cycle, r.progress)
		if err != nil {
			return err
		}
		res := Result{
			What: fmt.Sprintf("open, append, read and close with %d young streams, relative to one", manyStreams),
			Mode: "buffered, page cache warm",
			Counted: "both stores have the same number of records, too few to finish the index nodes of the many " +
				"streams. Close waits until the index is loaded. The value is the ratio of the medians",
		}
		res.SetRatio(x, "many", "one stream", 1)
		res.Note("%d records of %d bytes, seed %d", r.mixedRecords(), r.recordBytes(), r.Seed)
		results = append(results, res)
		return nil
	})
	return results, err
}

func getKV(r *run) ([]Result, error) {
	const keyCount, ops, largestValue = 20_000, 50_000, 8 << 10
	size := min(cmp.Or(r.RecordBytes, 1<<10), largestValue)
	s, _, err := lst.Open(r.dir(), lst.Options{})
	if err != nil {
		return nil, err
	}
	defer func() { _ = s.Close() }()

	l := newLoader(s, 1, size, r.Seed)
	keys, plain := make([][]byte, keyCount), map[string][]byte{}
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "user/%08d", i)
		plain[string(keys[i])] = append([]byte(nil), l.payload...)
		l.b.Reset()
		l.b.Put(keys[i], l.payload)
		if _, err := s.Commit(&l.b, lst.Acknowledged); err != nil {
			return nil, err
		}
	}
	reads := func(get func(key, dst []byte) ([]byte, error)) Side {
		return func(int) (_ time.Duration, err error) {
			var value []byte
			begin := time.Now()
			for i := 0; i < ops && err == nil; i++ {
				value, err = get(keys[l.random.IntN(keyCount)], value[:0])
			}
			return time.Since(begin), err
		}
	}
	fromMap := func(key, dst []byte) ([]byte, error) { return append(dst, plain[string(key)]...), nil }
	x, err := Interleave(r.Scale.of(5, 20, 20), reads(fromMap), reads(s.View().GetKV), r.progress)
	if err != nil {
		return nil, err
	}
	res := Result{
		What:    fmt.Sprintf("rate of GetKV for values of %d bytes, relative to a map", size),
		Mode:    "buffered",
		Counted: "both sides copy the values of random keys. The value is the ratio of the medians",
	}
	res.SetRatio(x, "map", "GetKV", ops)
	res.Note("%d keys, seed %d", keyCount, r.Seed)
	return []Result{res}, nil
}
