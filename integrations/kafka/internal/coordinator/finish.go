package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	checkEvery  = 250 * time.Millisecond
	expireEvery = time.Minute
	// idLife is how long a transactional id is remembered after its last use.
	idLife = 7 * 24 * time.Hour
	// Beyond allIDs, or tenantIDs for one tenant, the longest unused are forgotten early. Flink
	// takes new ones for each checkpoint.
	allIDs, tenantIDs = 200_000, 20_000
	// markPatience limits one attempt to write a transaction's markers.
	markPatience = 15 * time.Second
)

// run does the work that no client asks for, until the coordinator ends.
func (c *Coordinator) run() {
	expired := time.Now()
	for ; c.ctx.Err() == nil; _ = retry.Sleep(c.ctx, checkEvery) {
		var recovering bool
		_, err := c.inTurn(c.ctx, func() error {
			recovering = c.recovering
			if recovering {
				return nil
			}
			if time.Since(expired) < expireEvery {
				return c.endDue()
			}
			expired = time.Now()
			return c.expire()
		})
		c.host.Warn("cannot end overdue transactions", err)

		if recovering {
			if err := c.recover(); err != nil {
				c.host.Warn("cannot settle the transactions after a loss; trying again", err)
				_ = retry.Sleep(c.ctx, 4*checkEvery) // the loop checks the context
			}
		}
	}
}

// endDue aborts the overdue transactions, and finishes those that a predecessor has decided.
func (c *Coordinator) endDue() error {
	now := time.Now()
	for name, e := range c.journal.active {
		switch {
		case e.Phase == decided:
			c.beginFinish(name)
		case e.isOverdue(now):
			c.host.Warn("aborting a transaction", fmt.Errorf("%s has exceeded its timeout of %d ms", name, e.Timeout))
			if err := c.abort(name, *e, byAbort); err != nil {
				return err
			}
		}
	}
	return nil
}

// expire forgets transactional ids, the longest unused first.
func (c *Coordinator) expire() error {
	j := c.journal
	isDue := func(e *Entry) bool {
		return !e.isActive() && (time.Since(time.UnixMilli(e.Changed)) > idLife || j.excess(e.Tenant) > 0)
	}
	due := slices.DeleteFunc(slices.Collect(maps.Keys(j.entries)), func(name string) bool {
		return !isDue(j.entries[name])
	})
	slices.SortFunc(due, func(a, b string) int { return cmp.Compare(j.entries[a].Changed, j.entries[b].Changed) })
	for _, name := range due {
		if isDue(j.entries[name]) { // the excess shrinks
			if err := j.put(c.ctx, map[string]*Entry{name: nil}); err != nil {
				return err
			}
		}
	}
	return nil
}

// beginFinish has a decision carried out, unless that is under way. Its caller has the turn.
func (c *Coordinator) beginFinish(name string) {
	if c.journal.entry(name).Phase != decided {
		panic("coordinator: markers would be written for a transaction that is not decided")
	}
	if c.finishing[name] == nil {
		c.finishing[name] = make(chan struct{})
		go c.finish(name, c.journal.entry(name), c.journal.last)
	}
}

// finish writes the markers of the decision at an LSN. It gives up only with the coordinator, whose
// successor then finds the decision.
func (c *Coordinator) finish(name string, e Entry, lsn btrlog.LSN) {
	pauses := retry.Backoff{First: 20 * time.Millisecond, Longest: time.Second}
	for {
		err := c.mark(e, lsn)
		if err == nil {
			break
		}
		c.host.Warn("cannot write the markers of a transaction; trying again", err)
		if retry.Sleep(c.ctx, pauses.Next()) != nil {
			return
		}
	}

	if e.Decision.Commits() {
		c.host.Counters.Committed.Add(1)
	} else {
		c.host.Counters.Aborted.Add(1)
	}

	// Nobody waits for this record. Without it, a successor only repeats the markers.
	_, err := c.inTurn(c.ctx, func() error {
		close(c.finishing[name])
		delete(c.finishing, name)
		e.Phase = finished
		e.Places = nil
		e.Shares = nil
		return c.store(name, e)
	})
	c.host.Warn("cannot note the end of a transaction", err)
}

func (c *Coordinator) mark(e Entry, lsn btrlog.LSN) error {
	ctx, cancel := context.WithTimeout(c.ctx, markPatience)
	defer cancel()

	// The decision is committed first (rule 3). Otherwise a successor could abort a transaction
	// that one partition already shows as committed.
	if err := c.journal.writer.Sync(ctx, lsn); err != nil {
		return err
	}

	_, err := c.host.Send(ctx, e.Places, txn.Order{Mark: &e.Decision})
	return err
}
