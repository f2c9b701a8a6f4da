package benchcmd

import (
	"math"
	"time"

	"github.com/btrlog/btrlog/internal/loadgen"
)

// cause names a part of a commit's time.
type cause string

const (
	causeNetwork cause = "network"
	causeDisk    cause = "disk"
	causeSize    cause = "size"
)

// split divides the median of a lone commit. Its times are in microseconds.
type split struct {
	Network float64 `json:"network_us"`
	Disk    float64 `json:"disk_us"`
	// Size is what a large record adds to a small one. No probe is as large, so it is unknown how
	// much of that is network.
	Size float64 `json:"size_us"`
	// Cause is the largest part.
	Cause cause `json:"cause"`
}

func median(samples []time.Duration) float64 { return loadgen.QuantilesOf(samples).P50 }

// split returns nil if too few probes were answered.
func (s *loneSamples) split() *split {
	if len(s.trips) < turns/2 {
		return nil
	}
	commit := median(s.commits)
	small := commit
	if len(s.small) > 0 {
		small = min(median(s.small), commit)
	}
	network := min(s.network(), small)

	parts := &split{Network: math.Round(network), Disk: math.Round(small - network), Size: math.Round(commit - small)}
	switch max(parts.Network, parts.Disk, parts.Size) {
	case parts.Network:
		parts.Cause = causeNetwork
	case parts.Disk:
		parts.Cause = causeDisk
	default:
		parts.Cause = causeSize
	}
	return parts
}

// network returns the round trip on the way of the appends. But where other logs keep slow disks
// busy, most of that is a wait for the shards, and would put the blame on the network. The round
// trip that avoids the shards is then nearer to the truth, although it includes the cost of HTTP.
func (s *loneSamples) network() float64 {
	var directs, shards, hosts []time.Duration
	for _, trip := range s.trips {
		directs = append(directs, trip.Direct)
		shards = append(shards, trip.Shard)
		hosts = append(hosts, trip.Host)
	}
	direct, host := median(directs), median(hosts)
	// A request by HTTP waits for half of a write on average. A direct one also waits for that of
	// its own batch, and so about three times as long.
	if wait := median(shards) - host; 5*wait > direct-host {
		return min(direct, host)
	}
	return direct
}
