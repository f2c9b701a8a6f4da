package benchcmd

import (
	"math"
	"slices"
	"time"

	"github.com/btrlog/btrlog/lab/loadgen"
)

// cause names a part of a commit's time.
type cause string

const (
	causeNetwork cause = "network"
	causeDisk    cause = "disk"
	causeSize    cause = "size"
	causeWaiting cause = "waiting"
)

// split divides the median of a lone commit. Its times are in microseconds.
type split struct {
	Network float64 `json:"network_us"`
	Disk    float64 `json:"disk_us"`
	// Size is what a large record adds to a small one. No probe is as large, so it is unknown how
	// much of that is network.
	Size float64 `json:"size_us"`
	// Waiting is what also delays a request that writes nothing, though not every time. A wait for
	// a CPU and one in the network's queues look the same.
	Waiting float64 `json:"waiting_us"`
	// Cause is the largest part.
	Cause cause `json:"cause"`
}

func median(samples []time.Duration) float64 { return loadgen.QuantilesOf(samples).P50 }

func shortest(samples []time.Duration) float64 { return loadgen.Micros(slices.Min(samples)) }

// split returns nil if too few probes were answered.
func (s *loneSamples) split() *split {
	if len(s.trips) < turns/2 {
		return nil
	}
	commit, smalls := median(s.commits), s.commits
	if len(s.small) > 0 {
		smalls = s.small
	}
	small := min(median(smalls), commit)
	trips := s.roundTrips()
	network := min(shortest(trips), small)
	if best := s.trips[len(s.trips)-1].Best; best > 0 {
		network = min(network, loadgen.Micros(best))
	}
	// A probe wakes more threads than a lone commit. So on a busy host, its median can reach that
	// of the commits, and would hide the write. The shortest of each have waited least.
	disk := max(small-median(trips), min(shortest(smalls), small)-network)

	parts := &split{
		Network: math.Round(network), Disk: math.Round(disk), Size: math.Round(commit - small),
		Waiting: math.Round(max(small-network-disk, 0)),
	}
	switch max(parts.Network, parts.Disk, parts.Size, parts.Waiting) {
	case parts.Network:
		parts.Cause = causeNetwork
	case parts.Disk:
		parts.Cause = causeDisk
	case parts.Waiting:
		parts.Cause = causeWaiting
	default:
		parts.Cause = causeSize
	}
	return parts
}

// roundTrips returns those on the way of the appends. But where other logs keep slow disks busy,
// they mostly wait for the shards, and would put the blame on the network. The round trips that
// avoid the shards are then nearer to the truth, although they include the cost of HTTP.
func (s *loneSamples) roundTrips() []time.Duration {
	var directs, shards, hosts []time.Duration
	for _, trip := range s.trips {
		directs = append(directs, trip.Direct)
		shards = append(shards, trip.Shard)
		hosts = append(hosts, trip.Host)
	}
	direct, host := median(directs), median(hosts)
	// A request by HTTP waits for half of a write on average. A direct one also waits for that of
	// its own batch, and so about three times as long. A wait below the time of the request itself
	// proves nothing, because a busy host needs that long to wake the shard's thread.
	if wait := median(shards) - host; host < direct && wait > host && 5*wait > direct-host {
		return hosts
	}
	return directs
}
