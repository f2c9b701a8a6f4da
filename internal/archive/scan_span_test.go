package archive

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// Each run of a short job has an epoch of its own, and the nodes take turns at packing them.
func TestScanJoinsTheEpochsOfAlternatingPacks(t *testing.T) {
	const nodes, rounds, epochsEach = 3, 6, 50
	store := newFaulty()
	a := newArchive(t, store, Options{})
	var last protocol.LSN
	for range rounds {
		var plans [nodes][]PackPlan
		for i := range nodes * epochsEach {
			last++
			plans[i%nodes] = append(plans[i%nodes], packPlan(7, protocol.Epoch(last), last, last))
		}
		for _, own := range plans {
			flushPack(t, a, append(own, packPlan(6, 1, last, last), packPlan(8, 1, last, last))...)
		}
	}

	reader := newArchive(t, store, Options{}).Reader(7)
	if _, err := reader.Read(t.Context(), 1, Watermark{}, nil); err != nil { // it reads the directories
		t.Fatal(err)
	}
	before := store.Requests(faulty.Get)
	labels, err := scanAll(t, reader, 1, last, Watermark{})
	if err != nil || len(labels) != int(last) {
		t.Fatalf("the scan has returned %d of %d records: %v", len(labels), last, err)
	}
	if gets := store.Requests(faulty.Get) - before; gets > 2*nodes*rounds {
		t.Errorf("%d GETs on %d packs", gets, nodes*rounds)
	}
}
