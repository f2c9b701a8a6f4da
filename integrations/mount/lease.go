package mount

import "time"

// extendLease notes that a record which was appended after began has been committed.
func (v *volume) extendLease(began time.Duration) {
	wanted := int64(began + Lease)
	for {
		end := v.leaseEnd.Load()
		if end >= wanted || v.leaseEnd.CompareAndSwap(end, wanted) {
			return
		}
	}
}

// followCommits extends the lease by the commits of any records, and reports each new end. A lease
// record alone would have to compete with bulk writes for the window, and then wait behind them.
func (v *volume) followCommits(renewed func(end time.Duration)) {
	type sample struct {
		at   time.Duration
		last uint64 // all later records were appended after that time
	}
	samples := make([]sample, 0, Lease/beatInterval)
	var told int64
	for v.ctx.Err() == nil {
		for _, s := range samples {
			if uint64(v.writer.Committed()) > s.last {
				v.extendLease(s.at)
			}
		}
		if end := v.leaseEnd.Load(); end != told {
			told = end
			renewed(time.Duration(end))
		}
		if len(samples) == cap(samples) {
			samples = append(samples[:0], samples[1:]...)
		}
		v.mu.Lock()
		samples = append(samples, sample{at: bootClock(), last: v.tree.Last})
		v.mu.Unlock()
		<-v.beat().Done()
	}
}
