package world

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
)

// This file tests the lag at random moments, against what a promotion would really lose then.

const (
	// longestSamplePause is the longest time between two samples of a region.
	longestSamplePause = 12 * time.Second
	// mirrorStart is the time in which a new mirror must have reached its logs.
	mirrorStart = 10 * time.Second
)

// Samples counts the times at which the lag of a copy was asked for.
type Samples struct {
	All int
	// Shown counts those with a lag, each of which was tested.
	Shown int
	// Calm counts those of a copy whose mirror runs, and which no fault or operator has touched.
	// Known is how many of them had a lag.
	Calm, Known int
}

// Add adds the samples of another run.
func (s *Samples) Add(other Samples) {
	s.All += other.All
	s.Shown += other.Shown
	s.Calm += other.Calm
	s.Known += other.Known
}

// sampleLag takes samples in every region, until the returned function is called.
func (w *world) sampleLag() (stop func()) {
	ctx, cancel := context.WithCancel(w.ctx)
	for i := 0; i < len(w.regions) && len(w.regions) > 1; i++ {
		luck := rand.New(rand.NewPCG(uint64(w.luck), uint64(i)))
		w.aside(func() {
			for !awaits(ctx.Done(), time.Duration(luck.Int64N(int64(longestSamplePause)))) {
				w.sample(w.regions[i])
			}
		})
	}
	return cancel
}

func (w *world) sample(r *region) {
	isCopy := func(record *meta.LogRecord) bool { return record.Role.Kind == meta.Copy }
	if !slices.ContainsFunc(r.bucket.logs(), isCopy) {
		return
	}
	ctx, cancel := r.within(userPatience)
	defer cancel()
	began := time.Now()
	status, err := mirror.ReadStatus(ctx, r.auditor, nil)
	if err != nil {
		return
	}

	var samples Samples
	for _, log := range status.Logs {
		record := r.bucket.record(log.Name)
		if log.Role != "copy" || log.Deleted || record == nil || !isCopy(record) || record.Role.Home != log.Home {
			continue
		}
		samples.All++
		if log.LagSeconds != nil {
			samples.Shown++
			shown := time.Duration(*log.LagSeconds * float64(time.Second))
			w.wantAllBefore(ctx, r, record, began.Add(-shown-ageOfReport(&status, &log, began)))
		}
		if !w.isUndisturbed(r, record) {
			continue
		}
		samples.Calm++
		if log.LagSeconds != nil {
			samples.Known++
		} else {
			w.note("  the lag of %s in %s is unknown: %s", log.Name, r.name, log.Problem)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.samples.Add(samples)
}

// ageOfReport returns that of the newest report about a log's source.
func ageOfReport(status *mirror.Status, log *mirror.LogStatus, now time.Time) time.Duration {
	var newest time.Time
	for _, m := range status.Mirrors {
		if m.Source == log.Home && m.Reported.After(newest) {
			newest = m.Reported
		}
	}
	if newest.IsZero() {
		return reportAge
	}
	return max(now.Sub(newest), 0)
}

// sourceOf returns the region that a copy follows, or nil if that was rebuilt.
func (w *world) sourceOf(replica *meta.LogRecord) *region {
	for _, r := range w.regions {
		if r.id == replica.Role.Cluster {
			return r
		}
	}
	return nil
}

// wantAllBefore fails the run if a copy lacks a record that its source had before a time.
func (w *world) wantAllBefore(ctx context.Context, r *region, replica *meta.LogRecord, before time.Time) {
	source := w.sourceOf(replica)
	reader, err := r.auditor.OpenReader(ctx, replica.Name)
	if source == nil || err != nil || protocol.LogID(reader.ID()) != replica.ID {
		return
	}
	tail, err := own.Tail(ctx, reader)
	if err != nil || !w.spared(place{r, replica.Name}, before, w.nodes) || w.lostPower(r, replica, before) {
		return
	}

	owed := w.ledger.kept(source, replica.ID, func(e *entry) bool { return e.wasOwedBy(source, before) })
	if n := len(owed); n > 0 && owed[n-1].lsn > protocol.LSN(tail) {
		w.fail(Truth, "by its lag, %s in %s has all from before %.3f s, but it ends at LSN %d and lacks LSN %d",
			replica.Name, r.name, before.Sub(w.began).Seconds(), tail, owed[n-1].lsn)
	}
	if replica.Options.Durability != meta.Memory {
		return
	}
	// Only such a log can get another record at the same LSN. The bytes of all other copies are
	// compared at the end, because a scan at each sample would be slow.
	if err := r.compare(replica.Name, owed); errors.Is(err, errOtherBytes) {
		w.fail(Truth, "by its lag, %s in %s has all from before %.3f s, but: %v",
			replica.Name, r.name, before.Sub(w.began).Seconds(), err)
	}
}

// lostPower reports whether a power failure may have taken records of a log since a time.
func (w *world) lostPower(r *region, log *meta.LogRecord, since time.Time) (lost bool) {
	w.ledger.with(log.ID, func(h *history) { lost = h.powerLost[r].After(since) })
	return lost
}

// isUndisturbed reports whether nothing could explain an unknown lag of a copy.
func (w *world) isUndisturbed(r *region, replica *meta.LogRecord) bool {
	source := w.sourceOf(replica)
	if source == nil || len(w.troubles.since(w.began)) > 0 {
		return false
	}
	original := source.bucket.record(replica.Name)
	if original == nil || original.ID != replica.ID || original.Role.Kind != meta.Writable {
		return false
	}
	touched := false
	w.ledger.with(replica.ID, func(h *history) { touched = h.promoted || h.hasLoss() })
	return !touched && w.isFollowedFor(source, r, mirrorStart)
}

// clusterID returns the id of a region's cluster, as a role has it.
func (r *region) clusterID() string {
	return fmt.Sprintf("%016x", uint64(parsed(r.bucket.catalog.LoadCluster(context.Background())).ID))
}
