package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

func TestAServerThatWasPromotedByHandGetsTheLogIfItHasEveryCommit(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	b.receive(b.db.Port, standby.Port)
	b.commit(b.db)
	standby.CatchUp(b.db)
	standby.Promote()
	result := b.beginCommit(standby, "on")

	p := b.mustPromote(standby)
	b.equal("the sealed timeline", p.Seal.Timeline, Timeline(1))
	b.check(result())
	b.verify(standby)
	b.beginCommit(b.db, "on")
	b.equal("a repeat", b.mustPromote(standby), Promotion{Primary: true})
}

func TestAServerThatWasPromotedByHandLeavesACommittingPrimaryAlone(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	b.receive(b.db.Port, standby.Port)
	standby.Promote()
	b.commit(b.db)

	b.refusesPromotion(standby, ErrDiverged, "that primary is alive, so keep it")
	findings, err := Doctor(b.ctx(), b.client, Source{DSN: pgtest.DSN(standby.Port, b.db.Port), Log: testbedLog})
	b.check(err)
	var advice string
	for _, f := range findings {
		if f.Check == "primary" {
			advice = f.Fix
		}
	}
	if !strings.HasPrefix(advice, fmt.Sprintf("keep 127.0.0.1:%d,", b.db.Port)) {
		t.Errorf("doctor advises %q", advice)
	}
	b.verify(b.db)
}

// A paused Patroni does that if it looks in the middle of a promotion.
func TestAPromotedServerThatIsRestartedAsAStandbyCanBePromotedAgain(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	b.record(b.db)
	b.mustPromote(standby)
	standby.Promote()
	standby.Stop()
	b.check(standby.Follow(b.db.Port))
	standby.Start()

	b.equal("the next timeline", b.mustPromote(standby).Seal.Next, Timeline(3))
	standby.Promote()
	b.receive(standby.Port)
	b.verify(standby)
	b.equal("the rows", b.rows(standby), "2")
}
