package drill

import (
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestLedgerIgnoresCancelledWaitsAndCountsMissingRows(t *testing.T) {
	db := pgtest.StartDB(t, pgtest.Options{})
	db.SQL(CreateTable)
	pgtest.Check(t, Synchronize(t.Context(), db.Server, "absent", 0))
	var ledger Clients
	stop := ledger.Start(t.Context(), db.Server, 1)
	defer stop()

	db.Await("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'", "t")
	// The second commit waits, and the first is visible.
	db.Await("SELECT count(*) FROM ledger, pg_stat_activity WHERE wait_event = 'SyncRep'", "1")
	if ledger.Acknowledged() != 0 {
		t.Fatal("a commit with a warning counts as acknowledged")
	}

	db.Set("synchronous_standby_names", "")
	pgtest.Check(t, ledger.AwaitMore(t.Context(), &Site{}, 5))
	stop()
	db.SQL("DELETE FROM ledger WHERE id IN (SELECT id FROM ledger ORDER BY id LIMIT 3)")
	if lost, err := ledger.Lost(t.Context(), db.Server); lost != 2 || err != nil {
		t.Fatalf("Lost returned %d, %v; want 2, because row 1 was not acknowledged", lost, err)
	}
}
