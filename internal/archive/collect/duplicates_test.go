package collect

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node deletes a duplicate within two turns after its thorough round, even if it skips that
// round. It does not wait for its next thorough round, which is more than a day later.
func TestDuplicateIsCollectedSoon(t *testing.T) {
	for _, skip := range []bool{false, true} {
		p := newPlace(t, Rules{})
		part := protocol.Segment{Log: p.log.ID, Label: 1, SegStart: 1, First: 10, Last: 10, CLSN: 40}
		_, err := p.arch.Flush(t.Context(), part, func(yield func(archive.Record, error) bool) {
			yield(archive.Record{LSN: 10, Label: 1, Data: []byte{10}}, nil)
		})
		if err != nil {
			t.Fatal(err)
		}
		cfg := p.c.cfg
		cfg.Thorough, cfg.Settled = defaultThorough, 5*time.Minute
		cfg.Archive, err = archive.New(p.store, archive.Options{Root: "r", Elapsed: cfg.Elapsed, Settled: cfg.Settled})
		if err != nil {
			t.Fatal(err)
		}
		c := New(cfg)
		l := Known{ID: p.log.ID, Name: "orders", Peers: []protocol.Incarnation{testInc, 8, 9}, Archived: 40}
		const cycle = 3 * defaultThorough
		thorough := 2*cycle - uint64(l.ID)%cycle
		for round := thorough - 1; round <= thorough+6; round++ {
			p.elapsed, p.wall = p.elapsed+10*time.Minute, p.wall.Add(10*time.Minute)
			if skip && round == thorough {
				continue
			}
			if err := c.Round(t.Context(), round, []Known{l}); err != nil {
				t.Fatal(err)
			}
			if n := p.objects(); round <= thorough && n != 5 {
				t.Fatalf("%d objects before the other copy has settled, want 5", n)
			}
		}
		if n := p.objects(); n != 4 {
			t.Errorf("thorough round skipped %v: %d objects, want 4", skip, n)
		}
	}
}
