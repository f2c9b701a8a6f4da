// Package coordinator decides Kafka's transactions. One gateway at a time runs it, on one log. Its
// decisions therefore have one order, and a second region always has a prefix of them.
//
//  1. A place is committed as a part of a transaction before it takes any of its records.
//  2. Before a commit, each part says what it has. The decision records that, so that a recovery
//     can tell what is missing.
//  3. A decision is committed before its first marker, and before any client hears of it.
//  4. A producer's next transaction begins only when all markers of its last are committed.
//
// requests.go answers clients, finish.go writes markers, journal.go keeps the log, and recovery.go
// settles the transactions after a loss.
package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// Host is what a coordinator needs from its gateway.
type Host struct {
	// Send passes an order to the leaders of some places, and returns their answers in that order.
	Send func(context.Context, []txn.Place, txn.Order) ([]txn.Answer, error)
	// Places returns all partitions and shards, and Describe names one for an operator.
	Places   func() []txn.Place
	Describe func(txn.Place) string
	// ProducerID returns one that was never used, or −1.
	ProducerID func() int64
	// Warn logs a failure that may recur.
	Warn     func(string, error)
	Logger   *slog.Logger
	Counters *Counters
}

// Counters outlive a coordinator.
type Counters struct {
	Committed, Aborted atomic.Int64
	// Revoked and Torn count the committed transactions that have lost a part.
	Revoked, Torn atomic.Int64
}

// Coordinator is safe for concurrent use. It lasts as long as its writer.
type Coordinator struct {
	host Host
	ctx  context.Context // ends with the writer

	// turn guards the rest. It is a channel, because its holder appends and may have to wait.
	turn    chan struct{}
	journal *journal
	// finishing has a channel for each decided transaction. It closes after the last marker.
	finishing map[string]chan struct{}
	// recovering keeps clients out, so that a recovery sees transactions that stand still.
	recovering bool
}

// Open reads a log whose writer was just opened, and goes on with its transactions.
func Open(
	ctx context.Context, client *btrlog.Client, w *btrlog.Writer, r *btrlog.Reader, host Host,
) (*Coordinator, error) {
	j, err := openJournal(ctx, client, w, r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	c := &Coordinator{
		host:       host,
		ctx:        ctx,
		turn:       make(chan struct{}, 1),
		journal:    j,
		finishing:  map[string]chan struct{}{},
		recovering: j.hasGap(),
	}
	go func() {
		defer cancel()
		select {
		case <-w.Done():
		case <-ctx.Done():
		}
	}()
	go c.run()
	return c, nil
}

// inTurn runs a step, and returns the last LSN that it may have seen.
func (c *Coordinator) inTurn(ctx context.Context, step func() error) (btrlog.LSN, error) {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	err := step()
	return c.journal.last, err
}

// commit runs a step, and returns its result once that is certain. A step that writes nothing gets
// an empty record, whose commit proves that no successor has changed what it saw.
func (c *Coordinator) commit(ctx context.Context, step func() error) error {
	var result error
	lsn, err := c.inTurn(ctx, func() error {
		before := c.journal.last
		result = step()
		if c.journal.last == before {
			return c.journal.put(c.ctx, nil)
		}
		return nil
	})

	// A refusal waits for the commit too, because it may rest on a change in flight. The wait is
	// outside the turn, so that other steps go on meanwhile.
	if err == nil {
		err = c.journal.writer.Sync(ctx, lsn)
	}
	if err != nil {
		return err
	}
	return result
}

// errAgain asks serve for another run of a step.
var errAgain = errors.New("the step must run again")

// serve is like commit, for a client's request about one transactional id. The step gets a copy of
// the entry, which is zero if there is none. It never sees a transaction that lacks markers.
func (c *Coordinator) serve(ctx context.Context, name string, step func(Entry) error) error {
	for {
		if !c.awaitMarkers(ctx, name) {
			return kerr.ConcurrentTransactions
		}
		err := c.commit(ctx, func() error {
			e := c.journal.entry(name)
			switch {
			case c.recovering:
				return kerr.CoordinatorLoadInProgress
			case e.Phase == decided:
				c.beginFinish(name)
				return errAgain
			}
			return step(e)
		})
		if err != errAgain {
			return err
		}
	}
}

// markerPatience is how long a request waits for markers. Clients pause before they ask again.
const markerPatience = 2 * time.Second

// awaitMarkers reports whether the last decision for a transactional id has been carried out.
func (c *Coordinator) awaitMarkers(ctx context.Context, name string) bool {
	var finished chan struct{}
	_, err := c.inTurn(ctx, func() error {
		finished = c.finishing[name]
		return nil
	})
	if finished == nil {
		return err == nil
	}
	select {
	case <-finished:
		return true
	case <-time.After(markerPatience):
	case <-ctx.Done():
	}
	return false
}

// store replaces an entry. Its caller has the turn.
func (c *Coordinator) store(name string, e Entry) error {
	e.Changed = time.Now().UnixMilli()
	if err := c.journal.put(c.ctx, map[string]*Entry{name: &e}); err != nil {
		return err
	}

	// This follows the append, because the markers wait for the journal's last LSN, which must
	// cover the decision.
	if e.Phase == decided {
		c.beginFinish(name)
	}
	return nil
}
