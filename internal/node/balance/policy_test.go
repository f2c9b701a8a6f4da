package balance

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

const floor = 1000

// play runs a policy on shards whose logs have the given loads, each varied by up to "noise" in
// every period. It carries out the choices, and returns their number and the shards' final loads.
func play(p Policy, room int64, noise float64, shards ...[]uint64) (handovers int, totals []uint64) {
	var rates []uint64
	var owners []int
	for i, logs := range shards {
		rates = append(rates, logs...)
		owners = append(owners, slices.Repeat([]int{i}, len(logs))...)
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range 3 * rest {
		loads := make([]shard.Load, len(shards))
		for i := range loads {
			loads[i].Room = room
		}
		for log, rate := range rates {
			l := &loads[owners[log]]
			load := uint64(float64(rate) * (1 + noise*(2*r.Float64()-1)))
			l.Total += load
			l.Logs = append(l.Logs, shard.Weight{Log: protocol.LogID(log), Load: load,
				Bytes: 10})
		}
		if c, ok := p.Choose(loads); ok {
			owners[c.Log] = c.To
			handovers++
		}
	}
	totals = make([]uint64, len(shards))
	for log, rate := range rates {
		totals[owners[log]] += rate
	}
	return handovers, totals
}

func TestOnlyHandoversThatEvenOutRealLoadAreChosen(t *testing.T) {
	type loads = [][]uint64
	for name, c := range map[string]struct {
		shards    loads
		targets   int
		room      int64
		handovers int
		totals    []uint64
	}{
		"two logs and an idle shard":  {loads{{5000, 5000}, {}}, 2, 100, 1, []uint64{5000, 5000}},
		"the light log goes":          {loads{{9000, 1500}, {}}, 2, 100, 1, []uint64{9000, 1500}},
		"a lone log":                  {loads{{9000}, {}}, 2, 100, 0, []uint64{9000, 0}},
		"beside a trickle":            {loads{{9000, 10}, {}}, 2, 100, 0, []uint64{9010, 0}},
		"three logs on two shards":    {loads{{5000, 5000}, {5000}}, 2, 100, 0, []uint64{10000, 5000}},
		"little load":                 {loads{{300, 300}, {}}, 2, 100, 0, []uint64{600, 0}},
		"nearly even":                 {loads{{4000, 4000, 1000}, {8000}}, 2, 100, 0, []uint64{9000, 8000}},
		"no room":                     {loads{{5000, 5000}, {}}, 2, 20, 0, []uint64{10000, 0}},
		"a shard that takes no logs":  {loads{{5000, 5000}, {}}, 1, 100, 0, []uint64{10000, 0}},
		"the busiest cannot be split": {loads{{9000}, {2000, 2000}, {}}, 3, 100, 1, []uint64{9000, 2000, 2000}},
		"four logs, four shards": {loads{{2000, 2000, 2000, 2000}, {}, {}, {}}, 4, 100, 3,
			[]uint64{2000, 2000, 2000, 2000}},
	} {
		for _, noise := range []float64{0, 0.1} {
			handovers, totals := play(Policy{Floor: floor, Targets: c.targets}, c.room, noise, c.shards...)
			if handovers != c.handovers || !slices.Equal(totals, c.totals) {
				t.Errorf("%s, noise %v: %d handovers leave %v, want %d and %v", name, noise, handovers, totals,
					c.handovers, c.totals)
			}
		}
	}
}

func TestBurstsMoveNothingAndAChosenLogRests(t *testing.T) {
	busy := []shard.Load{{Total: 8000, Logs: []shard.Weight{{Log: 1, Load: 4000}}}, {Room: 100}}
	p := Policy{Floor: floor, Targets: 2}
	for period := range 10 * patience {
		loads := busy
		if period%patience == patience-1 {
			loads = make([]shard.Load, 2)
		}
		if c, ok := p.Choose(loads); ok {
			t.Fatalf("a burst causes %+v", c)
		}
	}
	var chosen []int // the log stays, as if each handover failed
	for period := range rest + patience {
		if _, ok := p.Choose(busy); ok {
			chosen = append(chosen, period)
		}
	}
	if want := []int{patience - 1, patience - 1 + rest}; !slices.Equal(chosen, want) {
		t.Errorf("chosen in periods %v, want %v", chosen, want)
	}
}
