package sim

import (
	"context"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A calm world has no faults. Each log keeps its one writer, and all nodes stay up. Every PUT must
// then add new records to the object store (A2). A redundant PUT means that one node failed to wait
// for another. If the store is slow, the nodes first have to learn how long to wait, so redundant
// PUTs are counted but tolerated.

const packPrefix = "sim/pack/"

// uploads tracks the records that the nodes of a calm world have sent to the object store.
type uploads struct {
	has           map[protocol.LogID]map[protocol.LSN]bool
	packs         map[string]bool
	puts, useless int
}

// calmDown turns off every parameter that could make a second copy necessary.
func (p *params) calmDown() {
	r := derive(p.seed, "calm")
	p.calm, p.slowStore = true, r.IntN(2) == 0
	p.netLoss, p.netDup, p.netStall, p.moveLoss = 0, 0, 0, 0
	p.storeDelay = between(r, 100*1000, millisecond)
	if p.slowStore {
		p.storeDelay = between(r, 5*millisecond, 50*millisecond) // ten times longer during the slow phase
	}
	p.storeUnavailable, p.storeConflict, p.storeLost, p.storeLate, p.storeStale, p.storeKill = 0, 0, 0, 0, 0, 0
	p.flushAge = pick(r, 0, 2*second) // much longer than a planner's grace, as in a real node
	p.segmentAge = p.flushAge         // as in every client
	p.writers, p.life, p.flushEvery, p.chaos = 1, 1000*second, flushEvery, between(r, 4*second, 10*second)
	p.budget, p.reserve, p.keepBytes, p.keepFor, p.disasters = 0, 0, 0, 0, 0
	p.logs, p.packEvery = min(p.logs, 4), scaled(40*second)
	p.trims, p.deletes, p.faults = false, false, nil
}

// wrote is called for each create-only PUT. If the "refused" flag is set, the object already
// existed.
func (w *world) wrote(key string, refused bool) {
	if !w.params.calm || w.healed || !strings.HasPrefix(key, archPrefix) && !strings.HasPrefix(key, packPrefix) {
		return
	}
	s := &w.uploads
	if s.has == nil {
		s.has, s.packs = map[protocol.LogID]map[protocol.LSN]bool{}, map[string]bool{}
	}
	news := 0
	note := func(log protocol.LogID, first, last protocol.LSN) {
		if s.has[log] == nil {
			s.has[log] = map[protocol.LSN]bool{}
		}
		for lsn := first; lsn <= last; lsn++ {
			if !s.has[log][lsn] {
				s.has[log][lsn] = true
				news++
			}
		}
	}
	arch := w.newArchive(true, w.ids)
	if k, err := arch.ParseKey(key); refused {
	} else if err == nil {
		note(k.Log, k.First, k.Last)
	} else if err := arch.NewPacks(context.Background(), s.packs, time.Time{}, func(p archive.Packed) {
		for _, m := range p.Objects {
			note(p.Log, m.First, m.Last)
		}
	}); err != nil {
		w.fail("archive", "%s: %v", key, err)
	}
	s.puts++
	if news > 0 {
		return
	}
	s.useless++
	w.tracef("PUT for nothing: %s", key)
	// Skip this check if a mutant breaks a protocol rule: other checks have to notice the
	// consequences.
	if !w.params.slowStore && w.mutant.Rules == (protocol.Rules{}) {
		w.fail("A2", "redundant PUT in a world without faults: %s", key)
	}
}
