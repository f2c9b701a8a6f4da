package coordinator

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// A promotion or an accepted loss cuts each log at another point. A recovery gathers what all of
// them have left, judges each transaction as a whole (verdict.go), and carries that out. If it is
// interrupted, the next one comes to the same verdict.

const (
	// These three bound one step of a recovery.
	repairsAtOnce    = 500
	placesAtOnce     = 32
	recoveryPatience = 5 * time.Minute
	progressEvery    = 10 * time.Second
)

// Recover begins a recovery, unless one is under way. A participant asks for it until its gap is
// settled.
func (c *Coordinator) Recover(ctx context.Context) error {
	_, err := c.inTurn(ctx, func() error {
		c.recovering = true
		return nil
	})
	return err
}

func (c *Coordinator) recover() error {
	ev, err := c.gather()
	if err != nil {
		return err
	}

	// A coordinator that was replaced would take its successor's transactions for strays.
	if err := c.commit(c.ctx, func() error { return nil }); err != nil {
		return err
	}

	v := ev.judge()
	if err := c.carryOut(v); err != nil {
		return err
	}

	// The report comes while the evidence lasts. After a crash, it is made twice.
	c.report(v.damages)
	c.reportFolded(ev)

	// The log notes the recovery only after the repairs, or a successor would take them for done.
	if err := c.commit(c.ctx, func() error { return c.conclude(ev, v) }); err != nil {
		return err
	}

	// Only now may consumers go on.
	err = c.atEach(slices.Collect(maps.Keys(ev.surveys)), func(p txn.Place) []txn.Order {
		if gap := ev.surveys[p].Gap; gap != (txn.Gap{}) {
			return []txn.Order{{Repair: &txn.Repair{Settled: gap}}}
		}
		return nil
	})
	if err != nil {
		return err
	}

	c.host.Logger.Warn("the transactions are settled after a loss of records", "damaged", len(v.damages))
	return c.commit(c.ctx, func() error {
		c.recovering = false
		return nil
	})
}

// gather asks every participant, because the record of who has taken part may be lost.
func (c *Coordinator) gather() (*evidence, error) {
	ev := &evidence{
		surveys: map[txn.Place]txn.Survey{},
		commits: map[int64]txn.Decision{},
		offsets: map[position]txn.Redo{},
	}
	var last btrlog.LSN
	err := c.commit(c.ctx, func() error {
		ev.entries = maps.Clone(c.journal.entries)
		ev.hasGap = c.journal.hasGap()
		ev.settled = c.journal.header.beyondDoubt()
		ev.latest = c.journal.header.Settled
		last = c.journal.last + 1 // the record of this commit
		return nil
	})
	if err != nil {
		return nil, err
	}

	all := c.host.Places()
	told := time.Now()
	for places := range slices.Chunk(all, placesAtOnce) {
		answers, err := c.send(places, txn.Order{Survey: &ev.settled})
		if err != nil {
			return nil, err
		}
		for i, a := range answers {
			ev.surveys[places[i]] = a.Survey
		}
		if time.Since(told) > progressEvery {
			told = time.Now()
			c.host.Logger.Info("looking for transactions after a loss", "logs", len(ev.surveys), "of", len(all))
		}
	}

	// The decisions are read after the surveys, because addCommit compares each with their gaps.
	for r, err := range c.journal.scan(c.ctx, 0, last, `"shares":`) {
		if err != nil {
			return nil, err
		}
		for name, e := range r.Entries {
			if e != nil && len(e.Shares) > 0 {
				ev.addCommit(name, e)
			}
		}
	}
	return ev, nil
}

func (c *Coordinator) send(places []txn.Place, o txn.Order) ([]txn.Answer, error) {
	ctx, cancel := context.WithTimeout(c.ctx, recoveryPatience)
	defer cancel()
	return c.host.Send(ctx, places, o)
}

// atEach sends each place its orders, one after the other.
func (c *Coordinator) atEach(places []txn.Place, ordersOf func(txn.Place) []txn.Order) error {
	var all errgroup.Group
	all.SetLimit(placesAtOnce)
	for _, p := range places {
		all.Go(func() error {
			for _, o := range ordersOf(p) {
				if _, err := c.send([]txn.Place{p}, o); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return all.Wait()
}

func (c *Coordinator) carryOut(v *verdict) error {
	return c.atEach(slices.Collect(maps.Keys(v.tasks)), func(p txn.Place) (orders []txn.Order) {
		t := v.tasks[p]

		// The note of an abort precedes its marker, because nothing tells of it afterwards.
		for some := range slices.Chunk(t.repair.Abandon, repairsAtOnce) {
			orders = append(orders, txn.Order{Repair: &txn.Repair{Abandon: some}})
		}

		// A commit may have overtaken the offsets of a transaction that began before it.
		slices.SortStableFunc(t.marks, func(a, b txn.Decision) int { return cmp.Compare(a.Commit, b.Commit) })
		for _, d := range t.marks {
			orders = append(orders, txn.Order{Mark: &d})
		}
		for some := range slices.Chunk(t.repair.Revoke, repairsAtOnce) {
			orders = append(orders, txn.Order{Repair: &txn.Repair{Revoke: some}})
		}
		for some := range slices.Chunk(t.repair.Redo, repairsAtOnce) {
			orders = append(orders, txn.Order{Repair: &txn.Repair{Redo: some}})
		}
		return orders
	})
}

// conclude brings the entries in line with a verdict that has been carried out.
func (c *Coordinator) conclude(ev *evidence, v *verdict) (err error) {
	j := c.journal
	for name := range ev.entries {
		switch e := j.entry(name); {
		case ev.hasGap && e.Phase != lost:
			err = c.store(name, Entry{Tenant: e.Tenant, Producer: e.Producer, Timeout: e.Timeout, Phase: lost})
		case e.Phase == ongoing && slices.ContainsFunc(e.Places, ev.hasGapAt):
			err = c.abort(name, e, byAbort)
		}
		if err != nil {
			return err
		}
	}

	// The header changes last. Every record carries it, so after a crash an earlier one would
	// declare the gap crossed with entries still to change.
	j.header.Number = max(j.header.Number, v.highest)
	j.header.Settled = j.header.Number
	j.header.Recovered = time.Now().UTC().Truncate(time.Second)
	j.header.Judged = ev.settled
	j.header.Crossed = j.lostTo
	return j.put(c.ctx, nil)
}

// reportFolded names the partitions that have commits of which neither a decision nor a marker
// tells.
func (c *Coordinator) reportFolded(ev *evidence) {
	for p, survey := range ev.surveys {
		if !p.IsShard() && survey.Folded > ev.latest {
			c.host.Logger.Warn("transactions whose markers are compacted or deleted may have lost a part",
				"partition", c.host.Describe(p), "committed_after", time.UnixMicro(ev.latest).UTC(),
				"up_to", time.UnixMicro(survey.Folded).UTC())
		}
	}
}

func (c *Coordinator) report(damages []damage) {
	names := func(places []txn.Place) string {
		var all []string
		for _, p := range places {
			all = append(all, c.host.Describe(p))
		}
		slices.Sort(all)
		return strings.Join(all, ", ")
	}
	for _, d := range damages {
		message := "a committed transaction has lost a part, and the rest stays committed"
		counter := &c.host.Counters.Torn
		switch {
		case d.isRevoked:
			message = "a committed transaction cannot be kept whole, so the rest of it is aborted"
			counter = &c.host.Counters.Revoked
		case d.isUncertain:
			message = "a committed transaction may have lost a part, and the rest stays committed"
		}
		counter.Add(1)
		c.host.Logger.Warn(message, "transactional_id", d.name, "producer", d.decision.Producer.ID,
			"committed", time.UnixMicro(d.decision.Commit).UTC(), "records", d.decision.Records,
			"left_in", names(d.left), "lost_in", cmp.Or(names(d.lost), "unknown"))
	}
}
