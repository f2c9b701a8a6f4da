package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

const (
	// beatEvery is how often a session looks at the others.
	beatEvery = 250 * time.Millisecond
	// lease is how long a commit in the membership log vouches for answers that may lag. It is far
	// below the shortest silence after which a session is fenced.
	lease = 2 * beatEvery
	// MinSilence is that shortest silence.
	MinSilence = 2 * lease
	// commitPatience is how long a confirmation waits for its commit, before it asks the nodes.
	commitPatience = beatEvery
	// settleAfter is how long the others wait for a gateway that has left, before they even out.
	settleAfter = time.Minute
)

// Session is this gateway's membership, until it is fenced. It is safe for concurrent use.
type Session struct {
	Gateway
	catalog   *Catalog
	silence   time.Duration             // after which another gateway is replaced
	log       *btrlog.Writer            // of the membership log; the session ends with it
	confirmed atomic.Pointer[time.Time] // when a confirmation that succeeded had begun
	stuckAt   atomic.Uint64             // the last LSN that was not committed within commitPatience
	silent    sync.Map                  // the sessions of others that are due to be replaced
	yielded   [Slots]atomic.Int32       // the terms below this one are given up
	producers atomic.Int64              // how many ids were handed out
}

func (c *Catalog) memberLog(id int32) string { return fmt.Sprint(c.Name, "-gateway-", id) }

// Membership describes the log in which a gateway shows that it is alive.
func (c *Catalog) Membership(id int32, silence time.Duration) own.Config {
	o := c.Options
	o.RetainBytes = 1 // its records are empty
	return own.Config{
		Log:           c.memberLog(id),
		Mark:          btrlog.Mark{Kind: Kind, Label: fmt.Sprint("membership of gateway ", id), Trimmable: true},
		Create:        &o,
		TakeoverAfter: silence,
		Logger:        c.Logger,
	}
}

// Join begins a session. It returns btrlog.ErrWriterActive until the last one with this ID has
// left, or has been silent for long enough.
func (c *Catalog) Join(ctx context.Context, g Gateway, silence time.Duration) (*Session, error) {
	isSelf := func(member Gateway) bool { return member.ID == g.ID }
	cfg := c.Membership(g.ID, silence)
	cfg.Force = !slices.ContainsFunc(c.View().Gateways, isSelf) // its last session has ended
	cfg.Healthy = func() bool { return ctx.Err() == nil }

	// The heartbeats begin before the roster has the session, or the others would find it silent.
	log, err := own.Acquire(ctx, c.Client, cfg)
	if err != nil {
		return nil, err
	}

	g.Epoch = log.Info().Epoch
	s := &Session{Gateway: g, catalog: c, silence: silence, log: log.Writer}
	s.confirmed.Store(new(time.Time))

	if err = c.replace(ctx, g, true); err == nil {
		for _, member := range c.View().Gateways {
			if member.ID == g.ID && member.Epoch == g.Epoch {
				s.Gateway = member
				return s, nil
			}
		}
		err = &btrlog.Error{Kind: btrlog.ErrFenced, Op: "join"}
	}

	_ = log.Close(ctx) // it has no records
	return nil, err
}

func (c *Catalog) replace(ctx context.Context, g Gateway, joins bool) error {
	return c.change(ctx, func(v *View) (table.Changes, error) {
		return table.Changes{rosterKey: v.replace(g, joins)}, nil
	})
}

// Close ends the session without telling the others, who replace it once it is silent.
func (s *Session) Close(ctx context.Context) {
	_ = s.log.Close(ctx) // whatever the result, nothing is confirmed any more
}

// Leave hands the session's slots to the others. As in yield, it stops using them only once it has
// the catalog's log, which can take a second. Close must follow.
func (s *Session) Leave(ctx context.Context) error {
	return s.catalog.change(ctx, func(v *View) (table.Changes, error) {
		for slot := range Slots {
			if v.Owners[slot] == s.Session {
				s.yielded[slot].Store(v.Terms[slot] + 1) // rule 1
			}
		}
		return table.Changes{rosterKey: v.replace(Gateway{ID: s.ID, Epoch: s.Epoch + 1}, false)}, nil
	})
}

// Term returns a slot's term if this session has it, as far as it knows, and otherwise −1.
func (s *Session) Term(slot int) int32 {
	select {
	case <-s.log.Done():
		return -1
	default:
	}
	v := s.catalog.View()
	if v.owesRecovery() || v.Owners[slot] != s.Session || v.Terms[slot] < s.yielded[slot].Load() {
		return -1
	}
	return v.Terms[slot]
}

// Confirm proves that the session was alive after the call began. What was read before the call is
// then not stale, if Term is still the same after it.
func (s *Session) Confirm(ctx context.Context) error {
	// The lease counts from before the proof. The session may be fenced while the reply is on its
	// way.
	began := time.Now()
	// Full nodes commit nothing, but consumers must still get what they have.
	if !s.commits(ctx) {
		if err := s.log.Confirm(ctx); err != nil {
			return err
		}
	}

	s.confirmed.Store(&began)
	return nil
}

// commits reports whether an empty record was committed promptly. It appends none behind one that
// is stuck.
func (s *Session) commits(ctx context.Context) bool {
	if uint64(s.log.Committed()) < s.stuckAt.Load() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, commitPatience)
	defer cancel()
	lsn, err := s.log.Append(ctx, nil)
	if err != nil {
		return false
	}
	if s.log.Sync(ctx, lsn) != nil {
		s.stuckAt.Store(uint64(lsn))
		return false
	}
	return true
}

// Leaderless reports whether a slot has no owner, or one that is silent and not replaced yet.
func (s *Session) Leaderless(v *View, slot int) bool {
	_, silent := s.silent.Load(v.Owners[slot])
	return silent || v.Owner(slot).ID < 0
}

// Renew is like Confirm, but relies on a recent confirmation and the clock.
func (s *Session) Renew(ctx context.Context) error {
	if time.Since(*s.confirmed.Load()) < lease {
		return nil
	}
	return s.Confirm(ctx)
}

// ProducerID returns an id that no session has ever returned, or −1 if this one has used up its
// own.
func (s *Session) ProducerID() int64 {
	if n := s.producers.Add(1); n < 1<<32 {
		return int64(s.Session)<<32 | n
	}
	return -1
}

// Run replaces silent gateways and evens out the shares, until the session or ctx ends.
func (s *Session) Run(ctx context.Context) {
	readers := map[int32]*btrlog.Reader{} // of the others' membership logs
	var members int
	var quietUntil time.Time
	for s.log.Err() == nil && retry.Sleep(ctx, beatEvery) == nil {
		if !s.outlastLoss(ctx) {
			return
		}

		v := s.catalog.View()
		var checks sync.WaitGroup
		for _, g := range v.Gateways {
			if readers[g.ID] == nil && g.ID != s.ID {
				readers[g.ID], _ = s.catalog.Client.OpenReader(ctx, s.catalog.memberLog(g.ID)) // or next time
			}
			if r := readers[g.ID]; r != nil {
				checks.Go(func() { s.replaceIfSilent(ctx, g, r) })
			}
		}
		checks.Wait()

		// A new gateway gets its share at once. One that has gone may only be restarting.
		v = s.catalog.View()
		if len(v.Gateways) != members {
			quietUntil = time.Now()
			if len(v.Gateways) < members {
				quietUntil = quietUntil.Add(settleAfter)
			}
			members = len(v.Gateways)
		}

		if err := s.yield(ctx, v, time.Now().After(quietUntil)); err != nil && ctx.Err() == nil {
			s.catalog.Logger.Warn("cannot hand over partitions; trying again", "error", err)
		}
	}
}

// replaceIfSilent fences a silent gateway's membership log, and only then deals out its slots. In
// the other order, that gateway could still confirm answers that its successor has made stale.
func (s *Session) replaceIfSilent(ctx context.Context, g Gateway, r *btrlog.Reader) {
	silence, err := r.WriterSilence(ctx)
	if err != nil {
		return
	}
	if silence < s.silence {
		s.silent.Delete(g.Session)
		return
	}
	s.silent.Store(g.Session, true)

	w, err := s.catalog.Client.OpenWriter(ctx, r.Name(), btrlog.WriterOptions{IfSilentFor: s.silence})
	if err == nil {
		g.Epoch = w.Info().Epoch
		err = s.catalog.replace(ctx, g, false)
		_ = w.Close(ctx) // the open has fenced the session
	}

	if err == nil {
		s.silent.Delete(g.Session)
		s.catalog.Logger.Warn("a gateway fell silent, and its partitions were reassigned", "silent", g.ID)
	} else if !errors.Is(err, btrlog.ErrWriterActive) && !errors.Is(err, btrlog.ErrFenced) && ctx.Err() == nil {
		s.catalog.Logger.Warn("cannot replace a silent gateway", "silent", g.ID, "error", err)
	}
}

// yield gives away the slots that should be another's. It stops using them only once it has the
// catalog's log, so an outage of the object store does not leave them without a leader.
func (s *Session) yield(ctx context.Context, v *View, evenOut bool) error {
	// A slot that was given up in a change that then failed is due too.
	due := func(v *View, slot int) bool {
		return v.Owner(slot).Session == s.Session &&
			(evenOut && v.fair(slot) != s.Session || v.Terms[slot] < s.yielded[slot].Load())
	}

	some := false
	for slot := range Slots {
		some = some || due(v, slot)
	}
	if !some {
		return nil
	}

	return s.catalog.change(ctx, func(v *View) (table.Changes, error) {
		r := v.Roster
		for slot := range Slots {
			if due(v, slot) {
				// The slot is out of use before the change is appended, because the next owner may
				// see that sooner than this gateway does (rule 1).
				s.yielded[slot].Store(r.Terms[slot] + 1)
				r.give(slot, r.fair(slot))
			}
		}
		return table.Changes{rosterKey: r}, nil
	})
}
