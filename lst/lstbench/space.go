package lstbench

import (
	"encoding/binary"
	"fmt"
	"path/filepath"

	"github.com/btrlog/btrlog/lst"
)

const countedIndex = "everything in the segment files counts as index, except payloads and the headers of records " +
	"and batches (together, lst.Batch.Bytes). The total is divided by the number of records"

func indexDense(r *run) ([]Result, error) {
	return indexBytes(r, "index bytes per message, one dense stream", 1, r.Scale.of(250_000, 2_000_000, 5_000_000),
		most(8), most(4))
}

func indexStreams(r *run) ([]Result, error) {
	return indexBytes(r, "index bytes per message, 10,000 streams chosen uniformly", 10_000,
		r.Scale.of(1_000_000, 4_000_000, 10_000_000), most(25), most(12))
}

func indexBytes(r *run, what string, streams, records int, must, aim *Limit) ([]Result, error) {
	const payload, batch, every = 150, 20, 100_000
	dir := r.dir()
	opt := byRecords(every)
	opt.TailCacheBytes = -1
	s, _, err := lst.Open(dir, opt)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	l := newLoader(s, streams, payload, r.Seed)
	pick := first
	if streams > 1 {
		pick = l.uniform
	}
	if err := l.fill(r, records, batch, pick); err != nil {
		return nil, err
	}
	size, _, err := fileBytes(dir)
	if err != nil {
		return nil, err
	}
	res := Result{What: what, Unit: "bytes", Must: must, Aim: aim, Counted: countedIndex, Mode: "buffered"}
	res.exact(float64(size-l.batches) / float64(l.records))
	res.Note("%d records of %d bytes in batches of %d, a snapshot every %d records, seed %d",
		records, payload, batch, every, r.Seed)
	res.Note("headers, not counted as index: %.1f bytes per record; files: %d bytes",
		float64(l.batches-l.payloadBytes())/float64(l.records), size)
	return []Result{res}, nil
}

// spaceSteady measures the space overhead under a budget, once with DropOldest and once with
// explicit trims.
func spaceSteady(r *run) ([]Result, error) {
	var all []Result
	for _, own := range []bool{true, false} {
		res, err := r.spaceSteady(own)
		if err != nil {
			return all, err
		}
		all = append(all, res)
		if err := removeContents(r.Dir); err != nil {
			return all, err
		}
	}
	return all, nil
}

func (r *run) spaceSteady(own bool) (Result, error) {
	const payload, batch, streams, segments = 150, 20, 100, 64
	segment := r.Scale.pick(2<<20, 8<<20, 64<<20)
	const samplesWanted = 200
	// With explicit trims, six segments of the budget are left for dead bytes, the index and the
	// spare.
	window := (segments - 6) * segment / (payload + 10) / batch // batches
	type arrival struct {
		stream int
		to     uint64 // sequence after the batch
	}
	var alive []arrival // only with explicit trims; oldest first
	s, _, err := lst.Open(r.dir(),
		lst.Options{SegmentBytes: segment, DiskBudgetBytes: segments * segment, DropOldest: own, TailCacheBytes: -1})
	if err != nil {
		return Result{}, err
	}
	defer s.Close()
	dir := filepath.Join(r.Dir, fmt.Sprintf("%s-%d", r.row, r.dirs))
	l := newLoader(s, streams, payload, r.Seed)
	total := 3 * segments * segment
	var samples []float64
	var peak int64
	headers := 0.0
	for i := 1; l.batches < total; i++ {
		k := l.random.IntN(streams)
		if err := l.whenRoom(l.commit(batch, func() int { return k })); err != nil {
			return Result{}, err
		}
		if !own {
			alive = append(alive, arrival{k, l.seq[k]})
		}
		if !own && int64(i)%(segment/(payload+10)/batch/4) == 0 && int64(len(alive)) > window { // four times a segment
			old := alive[:int64(len(alive))-window]
			alive = alive[len(old):]
			upTo := map[int]uint64{}
			for _, a := range old {
				upTo[a.stream] = a.to
			}
			l.b.Reset()
			for k := range streams {
				if upTo[k] > 0 {
					l.b.Trim(streamID(k), upTo[k])
				}
			}
			if _, err := s.Commit(&l.b, lst.Acknowledged); err != nil {
				return Result{}, err
			}
			if _, err := s.Reclaim(); err != nil {
				return Result{}, err
			}
		}
		n := int64(len(samples))
		if l.batches < 2*segments*segment || l.batches-2*segments*segment < n*segments*segment/samplesWanted {
			continue // not in the steady state yet, or no sample is due
		}
		if err := r.progress(int(n), samplesWanted); err != nil {
			return Result{}, err
		}
		size, _, err := fileBytes(dir)
		if err != nil {
			return Result{}, err
		}
		var sum lst.Stat
		for k := range streams {
			st, _ := s.View().Stat(streamID(k))
			sum.Count, sum.Bytes = sum.Count+st.Count, sum.Bytes+st.Bytes
		}
		headers = float64(l.batches-l.payloadBytes()) / float64(l.records)
		peak = max(peak, size)
		samples = append(samples, 100*(float64(size)-float64(sum.Bytes)-headers*float64(sum.Count))/float64(sum.Bytes))
	}
	res := Result{
		What: "dead and index bytes relative to payload, 150-byte messages, steady state; " +
			"the store enforces the disk budget",
		Unit: "%",
		Must: below(6),
		Aim:  below(4),
		Mode: "buffered, DropOldest",
		Counted: "the overhead is the size of the segment files minus the live payloads and their headers. " +
			"Stat gives the payload size, and headers count at their mean size. " +
			"The overhead includes trimmed records, trims, index snapshots and leaves, " +
			"but not space preallocated past the end of a file. The benchmark writes enough new data to replace " +
			"everything in the store. The value is the median of 200 samples from that period",
	}
	if !own {
		res.What, res.Mode = "the same, but the application enforces the budget by trimming", "buffered"
		res.Note("four times per segment, the benchmark trims all but the newest %d batches and calls Reclaim", window)
	}
	res.spread(samples)
	res.Note("budget of %d segments of %d MiB, %d streams, single-stream batches of %d, seed %d; "+
		"the files peaked at %d MiB", segments, segment>>20, streams, batch, r.Seed, peak>>20)
	res.Note("%d commits rejected for lack of space and retried after Reclaim", l.refused)
	res.Note("largest sample: %.2f %%; headers, not counted: %.2f %% of the payload",
		Quantile(samples, 1), 100*headers/payload)
	return res, nil
}

func spaceKeyValue(r *run) ([]Result, error) {
	const keys, value = 10_000, 100
	const segment, budget = 16 << 20, 6 * 16 << 20
	dir := r.dir()
	s, _, err := lst.Open(dir, lst.Options{SegmentBytes: segment, DiskBudgetBytes: budget, TailCacheBytes: -1})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	l := newLoader(s, 1, value, r.Seed)
	rewrites := r.Scale.of(500_000, 1_500_000, 20_000_000)
	var key [8]byte
	live := int64(keys * (len(key) + value))
	var samples []float64
	written := int64(0)
	for n := 0; n < rewrites; n += 20 {
		l.b.Reset()
		for i := range 20 {
			k := l.random.IntN(keys)
			if n+i < keys {
				k = n + i
			}
			binary.BigEndian.PutUint64(key[:], uint64(k))
			binary.LittleEndian.PutUint64(l.payload, l.random.Uint64())
			l.b.Put(key[:], l.payload)
		}
		written += int64(l.b.Bytes())
		_, err := s.Commit(&l.b, lst.Acknowledged)
		if err = l.whenRoom(err); err != nil {
			return nil, err
		}
		if n%(rewrites/400/20*20) == 0 {
			if err := r.progress(n, rewrites); err != nil {
				return nil, err
			}
			if n > rewrites/2 {
				size, _, err := fileBytes(dir)
				if err != nil {
					return nil, err
				}
				samples = append(samples, 100*float64(size-live)/float64(live))
			}
		}
	}
	st := s.Stats()
	res := Result{
		What: "dead and index bytes relative to payload, frequently overwritten keys, with a disk budget",
		Unit: "%",
		Mode: "buffered",
		Counted: "the overhead is the size of the segment files minus the live keys and values. " +
			"The value is the median for the second half of the run. Dead values remain until their segment is " +
			"dropped, so the result reflects the ratio of the budget to the live data",
	}
	res.spread(samples)
	res.Note("%d keys of 8 bytes, values of %d bytes, %d uniformly random overwrites in batches of 20, "+
		"budget of %d MiB in segments of %d MiB, seed %d", keys, value, rewrites, budget>>20, segment>>20, r.Seed)
	res.Note("%d segments dropped, %d commits rejected and retried after Reclaim", st.Dropped, l.refused)
	amplification := Result{
		Row:     "space-keyvalue",
		What:    "bytes written per byte of keys and values, same workload",
		Unit:    "×",
		Mode:    "buffered",
		Counted: "Stats.WrittenBytes divided by the total size of the keys and values in all puts",
	}
	amplification.exact(float64(st.WrittenBytes) / (float64(rewrites) * (8 + value)))
	amplification.Note("batches and their headers account for %.2f ×, and index snapshots for the rest",
		float64(written)/(float64(rewrites)*(8+value)))
	if st.KVs != keys {
		return nil, fmt.Errorf("%d keys are present, %d were put", st.KVs, keys)
	}
	return []Result{res, amplification}, nil
}
