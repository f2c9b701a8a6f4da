package main

import (
	"fmt"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

// targets compares BtrLog with the best configuration of the best peer.
func (r *report) targets(o *options) (rows stats.Rows) {
	all := func(*result) bool { return true }
	spinning := func(s *result) bool { return s.Peer == aeronPeer }
	sleeping := func(s *result) bool { return !spinning(s) }
	flood := func(s *result) *stats.Ratio { return s.Flood }
	p50 := func(s *result) *stats.Ratio { return s.P50 }
	lower := func(a, b float64) bool { return a < b }
	higher := func(a, b float64) bool { return a > b }

	v, name := r.hardest(all, flood, lower)
	if o.floods > 0 {
		rows.AtLeast(fmt.Sprintf("highest rate of records of %d bytes, %d logs, over the best peer (%s), "+
			"with BtrLog's archive on tmpfs", o.floodBytes, o.logs, name), v, 1.5, 3)
	}
	v, name = r.hardest(sleeping, p50, higher)
	rows.AtMost("p50 of a lone durable append over the best of etcd, NATS, BookKeeper and Kafka ("+name+")",
		v, 0.5, 0.25)
	v, name = r.hardest(spinning, p50, higher)
	rows.AtMost("p50 of a lone durable append over Aeron ("+name+")", v, 1.1, 0.7)
	if o.deliveries == 0 {
		return rows
	}
	followed := func(s *result) bool { return hasFollowers(s.Peer) }
	for _, n := range followerCounts {
		v, name = r.hardest(followed, func(s *result) *stats.Ratio { return s.Delivery[n] }, higher)
		rows.AtMost(fmt.Sprintf("p50 from append to delivery with %d following, over the best of NATS and Kafka "+
			"(%s): %.0f over %.0f µs", n, name, v.A, v.B), v, 0.5, 0.25)
	}
	return rows
}

// hardest returns the ratio that is worst for BtrLog among some peers, and that peer's name. The
// ratio is zero, which makes a row void, if one of them failed or if a sync was not proven: the
// missing peer may have been the best.
func (r *report) hardest(
	among func(*result) bool, ratio func(*result) *stats.Ratio, worse func(a, b float64) bool,
) (worst stats.Ratio, name string) {
	name = "none was run"
	for _, s := range r.Results {
		if s.Name == "file" || s.Name != product && !among(s) {
			continue
		}
		if s.Error != "" || s.Class == nil || !s.Class.Proven {
			return stats.Ratio{}, s.Name + " failed, or its syncs were not proven"
		}
		if v := ratio(s); v != nil && (worst.Ratio == 0 || worse(v.Ratio, worst.Ratio)) {
			worst = *v
			name = s.Name
		}
	}
	return worst, name
}
