package peers

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/btrlog/btrlog/lst/lstbench"
)

// Bench is one run of the comparisons.
type Bench struct {
	Dir    string // on the device to measure; the benchmark removes its files
	Blocks int
	Seed   uint64
	Device string
	// Progress, if not nil, receives progress reports. If it returns an error, the run stops.
	Progress func(row string, done, total int) error
	runs     int
}

// pair opens lst and a peer beside each other, in fresh directories.
func (b *Bench) pair(e Engine, forced bool, fn func(ours, theirs Log) error) error {
	b.runs++
	dir := filepath.Join(b.Dir, fmt.Sprintf("pair-%d", b.runs))
	defer os.RemoveAll(dir)
	ours, err := LST.Open(filepath.Join(dir, "lst"), forced)
	if err != nil {
		return err
	}
	defer ours.Close()
	theirs, err := e.Open(filepath.Join(dir, "peer"), forced)
	if err != nil {
		return fmt.Errorf("%s: %w", e.Name, err)
	}
	defer theirs.Close()
	return fn(ours, theirs)
}

func (b *Bench) progress(row string) func(done, total int) error {
	return func(done, total int) error {
		if b.Progress == nil {
			return nil
		}
		return b.Progress(row, done, total)
	}
}

func records(n int) [][]byte {
	recs := make([][]byte, n)
	for i := range recs {
		recs[i] = make([]byte, recordBytes)
		Record(recs[i], uint64(i))
	}
	return recs
}

// fastest applies the target to the result in which lst has the smallest lead, and moves that
// result to the front.
func fastest(all []lstbench.Result, must float64) []lstbench.Result {
	best := -1
	for i, r := range all {
		if r.Verdict != lstbench.Void && (best < 0 || r.Value < all[best].Value) {
			best = i
		}
	}
	if best >= 0 {
		all[best].Must = &lstbench.Limit{AtLeast: true, Value: must}
		all[0], all[best] = all[best], all[0]
	}
	for i := range all {
		all[i].Judge()
	}
	return all
}

// Unforced compares unsynced appends in batches of sixteen 128-byte records. Only peers that passed
// the kill -9 test count towards the target. The other peers are measured too, and marked in the
// results.
func (b *Bench) Unforced(proofs []Proof) ([]lstbench.Result, error) {
	survives := map[string]bool{}
	for _, p := range proofs {
		survives[p.Engine] = p.Survives
	}
	var all []lstbench.Result
	for _, e := range Others {
		// A block is 20 MB, the size of one tidwall/wal segment. That engine's speed varies within
		// a segment, so the median of shorter blocks would reflect only its most common phase.
		ops := 10_000
		if e.OnlyForced {
			ops = 500 // a synced write each
		}
		recs := records(batchRecords)
		res := lstbench.Result{
			Row:     "peers-unforced",
			What:    "unforced append of 128 bytes, batch 16, rate relative to " + e.Name,
			Device:  b.Device,
			Mode:    "lst: " + LST.Unforced + "; " + e.Name + ": " + e.Unforced,
			Counted: "one caller appends to both engines in alternating blocks. The value is the ratio of the medians",
		}
		err := b.pair(e, false, func(ours, theirs Log) error {
			side := func(l Log) lstbench.Side {
				return func(int) (time.Duration, error) {
					begin := time.Now()
					for range ops {
						if err := l.Append(recs); err != nil {
							return 0, err
						}
					}
					return time.Since(begin), nil
				}
			}
			x, err := lstbench.Interleave(b.Blocks, side(theirs), side(ours), b.progress("unforced "+e.Name))
			res.SetRatio(x, e.Name, "lst", ops)
			return err
		})
		if err != nil {
			return all, err
		}
		switch {
		case e.OnlyForced:
			res.Mode = "lst: " + LST.Unforced + "; " + e.Name + ": " + e.Forced
			res.Verdict = lstbench.Void
			res.Note("different durability class: %s has no unforced appends", e.Name)
		case !survives[e.Name]:
			res.Verdict = lstbench.Void
			res.Note("different durability class: kill -9 lost acknowledged records")
		case !survives[LST.Name]:
			return all, fmt.Errorf("lst lost acknowledged records by kill -9: nothing to compare")
		}
		all = append(all, res)
	}
	return fastest(all, 2), nil
}

// Forced compares durable appends of single 128-byte records from 64 concurrent callers.
func (b *Bench) Forced() ([]lstbench.Result, error) {
	const callers, each = 64, 20
	var all []lstbench.Result
	for _, e := range Others {
		recs := records(callers)
		res := lstbench.Result{
			Row:    "peers-forced",
			What:   "forced append of 128 bytes, 64 callers, rate relative to " + e.Name,
			Device: b.Device,
			Mode:   "lst: " + LST.Forced + "; " + e.Name + ": " + e.Forced,
			Counted: "in each of the alternating blocks, 64 goroutines append 20 records each. " +
				"The value is the ratio of the medians. A kill cannot test power loss, " +
				"so the benchmark trusts the peer's documentation on that point",
		}
		err := b.pair(e, true, func(ours, theirs Log) error {
			side := func(l Log) lstbench.Side {
				return func(int) (time.Duration, error) {
					errs := make([]error, callers)
					var wg sync.WaitGroup
					begin := time.Now()
					for c := range callers {
						wg.Go(func() {
							for range each {
								if errs[c] = l.Append(recs[c : c+1]); errs[c] != nil {
									return
								}
							}
						})
					}
					wg.Wait()
					took := time.Since(begin)
					for _, err := range errs {
						if err != nil {
							return 0, err
						}
					}
					return took, nil
				}
			}
			x, err := lstbench.Interleave(b.Blocks, side(theirs), side(ours), b.progress("forced "+e.Name))
			res.SetRatio(x, e.Name, "lst", callers*each)
			return err
		})
		if err != nil {
			return all, err
		}
		all = append(all, res)
	}
	return fastest(all, 1), nil
}
