package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// maxPlaces keeps a decision within one record.
const maxPlaces = 10_000

var errManyPlaces = fmt.Errorf("%w A transaction has at most %d partitions", kerr.PolicyViolation, maxPlaces)

// Start describes a producer that asks for an epoch.
type Start struct {
	Name, Tenant string
	Timeout      int32 // of its transactions, in milliseconds
	// Was has a negative id, unless the producer recovers from an error.
	Was txn.Producer
}

// Init aborts what a transactional id has under way, and shuts its earlier producers out.
func (c *Coordinator) Init(ctx context.Context, s Start) (p txn.Producer, _ error) {
	recovers := s.Was.ID >= 0
	err := c.serve(ctx, s.Name, func(e Entry) (err error) {
		next := Entry{Tenant: s.Tenant, Producer: e.Producer, Timeout: s.Timeout, Phase: idle}
		switch {
		case e.Phase == unknown && c.journal.excess(s.Tenant) > tenantIDs:
			return kerr.CoordinatorLoadInProgress // until expire has made room
		case e.Phase == unknown || e.Phase == lost:
			err = next.renumber(c.host.ProducerID)
		case recovers && s.Was != e.Producer && !e.wasJust(s.Was):
			return kerr.ProducerFenced
		case e.wasJust(s.Was): // no batch has used the present epoch yet
		case e.Phase == ongoing && recovers:
			return cmp.Or(c.abort(s.Name, e, byAbort), errAgain)
		case e.Phase == ongoing:
			return cmp.Or(c.abort(s.Name, e, byRival), errAgain)
		default:
			err = next.raise(byRival, c.host.ProducerID)
		}
		if err != nil {
			return err
		}

		if recovers {
			next.Previous = s.Was
			next.Cause = byInit
		}
		p = next.Producer
		return c.store(s.Name, next)
	})
	return p, err
}

// abort ends a transaction without its producer. That must not go on in the same epoch, or it could
// commit the rest of the transaction. The caller has the turn.
func (c *Coordinator) abort(name string, e Entry, why cause) error {
	e.decide()
	if err := e.fence(why, c.host.ProducerID); err != nil {
		return err
	}
	return c.store(name, e)
}

// look returns an entry that may be neither committed nor current.
func (c *Coordinator) look(ctx context.Context, name string) (e Entry, _ btrlog.LSN, _ error) {
	lsn, err := c.inTurn(ctx, func() error {
		if c.recovering {
			return kerr.CoordinatorLoadInProgress
		}
		e = c.journal.entry(name)
		return nil
	})
	return e, lsn, err
}

// Enlist makes some places parts of a producer's transaction, which it begins if there is none.
func (c *Coordinator) Enlist(ctx context.Context, in txn.Enlistment) (serial int64, _ error) {
	// A stale yes does no harm: a place that has its marker refuses the serial.
	e, lsn, err := c.look(ctx, in.Name)
	if err != nil {
		return 0, err
	}
	if e.Phase == ongoing && e.Producer == in.Producer && len(missing(e.Places, in.Places)) == 0 {
		return e.Decision.Serial, c.journal.writer.Sync(ctx, lsn)
	}

	err = c.serve(ctx, in.Name, func(e Entry) error {
		if err := e.admit(in.Producer); err != nil {
			return err
		}
		added := missing(e.Places, in.Places)
		switch {
		case len(added) > 0 && in.VerifyOnly:
			return kerr.TransactionAbortable
		case len(e.Places)+len(added) > maxPlaces:
			return errManyPlaces
		case e.Phase != ongoing:
			e.Phase = ongoing
			e.Cause = byRival // so a late request about the last transaction is refused
			e.Began = time.Now().UnixMilli()
			e.Decision = txn.Decision{Serial: c.journal.nextNumber()}
		}
		serial = e.Decision.Serial
		e.Places = slices.Concat(e.Places, added)
		return c.store(in.Name, e)
	})
	return serial, err
}

// missing returns each wanted place that a list lacks, once.
func missing(list, wanted []txn.Place) (places []txn.Place) {
	has := make(map[txn.Place]bool, len(list))
	for _, p := range list {
		has[p] = true
	}
	for _, p := range wanted {
		if !has[p] {
			has[p] = true
			places = append(places, p)
		}
	}
	return places
}

// Ending is a producer's request to end its transaction.
type Ending struct {
	Name     string
	Producer txn.Producer
	Commit   bool
	// Raises means that the client takes a new epoch after each transaction, as in KIP-890.
	Raises bool
}

// End returns what the producer is called afterwards. After an error that is not one of Kafka's,
// the outcome is unknown.
func (c *Coordinator) End(ctx context.Context, in Ending) (next txn.Producer, _ error) {
	voted, _, err := c.look(ctx, in.Name)
	if err != nil {
		return next, err
	}

	// The votes are gathered outside the turn, where a slow partition would stop all transactions.
	// So the step below checks that they still cover this one.
	var votes []txn.Answer
	if in.Commit && voted.Phase == ongoing && voted.Producer == in.Producer {
		if votes, err = c.host.Send(ctx, voted.Places, txn.Order{Vote: &voted.Decision.Serial}); err != nil {
			return next, err
		}
	}

	err = c.serve(ctx, in.Name, func(e Entry) error {
		next = e.Producer
		if isRepeated, err := e.judge(in); isRepeated || err != nil {
			return err
		}
		if in.Commit && (e.Decision.Serial != voted.Decision.Serial || len(votes) != len(e.Places)) {
			return kerr.ConcurrentTransactions // it has grown since the vote
		}

		e.decide()
		if in.Commit {
			e.addCommit(c.journal.nextNumber(), votes)
		}
		if in.Raises {
			if err := e.fence(byEnd, c.host.ProducerID); err != nil {
				return err
			}
		}
		next = e.Producer
		return c.store(in.Name, e)
	})

	if err == nil {
		c.awaitMarkers(ctx, in.Name) // the outcome stands either way, but consumers then see it at once
	}
	return next, err
}

// judge says whether a request may end a transaction, or asks for the outcome that the last has
// had.
func (e *Entry) judge(in Ending) (isRepeated bool, _ error) {
	switch refusal := e.admit(in.Producer); {
	case e.wasJust(in.Producer) && e.Cause == byAbort && in.Commit:
		return false, kerr.ProducerFenced // Kafka Streams recovers from this, and from no invalid state
	case e.wasJust(in.Producer) && (e.Cause == byEnd || e.Cause == byAbort && in.Raises):
	case refusal != nil:
		return false, refusal
	case e.Phase == ongoing:
		return false, nil
	case in.Raises && !in.Commit: // the client cannot know whether a batch has begun one
		return false, nil
	case e.Phase == idle || e.Cause != byRival: // this epoch has had no transaction
		return false, kerr.InvalidTxnState
	}
	if in.Commit != e.Decision.Commits() {
		return false, kerr.InvalidTxnState
	}
	return true, nil
}

// Abort ends a transaction for an operator, in all its places. It refuses one that is decided.
func (c *Coordinator) Abort(ctx context.Context, serial int64) error {
	var aborted string
	err := c.commit(ctx, func() error {
		if c.recovering {
			return kerr.CoordinatorLoadInProgress
		}
		for name, e := range c.journal.active {
			if e.Decision.Serial == serial && e.Phase == ongoing {
				aborted = name
				return c.abort(name, *e, byAbort)
			}
		}
		return kerr.InvalidTxnState
	})
	if err == nil {
		c.awaitMarkers(ctx, aborted)
	}
	return err
}

// Entries returns those of some transactional ids, or with nil all.
func (c *Coordinator) Entries(ctx context.Context, names []string) (map[string]*Entry, error) {
	found := map[string]*Entry{}
	return found, c.commit(ctx, func() error {
		if names == nil {
			maps.Copy(found, c.journal.entries)
		}
		for _, name := range names {
			found[name] = c.journal.entries[name]
		}
		return nil
	})
}

// Strays returns those of the serials for which no marker will come any more.
func (c *Coordinator) Strays(ctx context.Context, serials []int64) ([]int64, error) {
	isActive := map[int64]bool{}
	err := c.commit(ctx, func() error {
		for _, e := range c.journal.active {
			isActive[e.Decision.Serial] = true
		}
		return nil
	})
	return slices.DeleteFunc(slices.Clone(serials), func(serial int64) bool { return isActive[serial] }), err
}

// Status is for the gateway's metrics.
type Status struct {
	Open       int
	Oldest     time.Duration
	Recovering bool
}

// Status counts the transactions that hold consumers back.
func (c *Coordinator) Status(ctx context.Context) (s Status, _ error) {
	_, err := c.inTurn(ctx, func() error {
		s.Recovering = c.recovering
		for _, e := range c.journal.active {
			if len(e.Places) > 0 {
				s.Open++
				s.Oldest = max(s.Oldest, time.Since(time.UnixMilli(e.Began)))
			}
		}
		return nil
	})
	return s, err
}
