package homes

import (
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/client/write"
	"github.com/btrlog/btrlog/metrics"
)

// ListingLag returns the longest lag among the clusters that have answered.
func (s *Set) ListingLag() (longest time.Duration) {
	for _, c := range s.connected() {
		longest = max(longest, c.ListingLag())
	}
	return longest
}

// Stats returns the sums over all clusters.
func (s *Set) Stats() (sum write.Stats) {
	for _, c := range s.connected() {
		one := write.StatsOf(c.Conn)
		sum.Writers += one.Writers
		sum.Window += one.Window
		sum.WindowInUse += one.WindowInUse
		sum.WaitingForSpace += one.WaitingForSpace
		sum.WaitingForCommit += one.WaitingForCommit
		sum.QueuedMessages += one.QueuedMessages
		sum.QueuedBytes += one.QueuedBytes
		sum.WatermarkLag += one.WatermarkLag
		sum.RetainedRecords += one.RetainedRecords
		sum.RetainedBytes += one.RetainedBytes
		sum.Connections += one.Connections
	}
	return sum
}

// Metrics returns the sums over all clusters, so that no counter falls when a log moves. A gauge of
// time, such as that until an expiry, has no sum. It is that of the latest home.
func (s *Set) Metrics() (sums []metrics.Family) {
	for _, c := range s.connected() {
		for _, family := range c.Metrics() {
			i := slices.IndexFunc(sums, func(f metrics.Family) bool { return f.Name == family.Name })
			if i < 0 {
				sums = append(sums, family)
				continue
			}
			for _, sample := range family.Samples {
				addSample(&sums[i], sample)
			}
		}
	}
	return sums
}

func addSample(family *metrics.Family, sample metrics.Sample) {
	i := slices.IndexFunc(family.Samples, func(s metrics.Sample) bool { return slices.Equal(s.Labels, sample.Labels) })
	switch {
	case i < 0:
		family.Samples = append(family.Samples, sample)
	case sample.Histogram != nil:
		sum := *family.Samples[i].Histogram
		sum.Sum += sample.Histogram.Sum
		for bucket, count := range sample.Histogram.Counts {
			sum.Counts[bucket] += count
		}
		family.Samples[i].Histogram = &sum
	case family.Kind != metrics.Gauge || family.Unit != "seconds":
		family.Samples[i].Value += sample.Value
	}
}
