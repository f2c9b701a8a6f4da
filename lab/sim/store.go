package sim

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// store is the object store as a process sees it. A request travels for some time, is applied
// atomically, and its reply travels back. Other processes run in the meantime, so compare-and-swaps
// can race. A request in flight is applied even if its sender dies.
type store struct {
	sched    *scheduler
	rng      *rand.Rand
	params   *params
	counters *counters
	inner    *memory.Store
	puts     *countingStore
	faulty   *faulty.Store
	down     protocol.Time // end of the current outage
	slow     protocol.Time // end of the current slow phase
	late     protocol.Time // every listing lags until this time
	readOnly bool          // writes are refused
	policies []policy      // the spells in force; see policies.go
	healed   bool

	clock  func() time.Time // provides the modification times of objects
	stalls *rand.Rand       // chooses the requests that stall

	// killNode kills the node that a proc belongs to, if any. The random stream "kills" decides
	// when.
	killNode func(*proc)
	kills    *rand.Rand
	// cutOff reports whether the store is currently unreachable for a proc.
	cutOff func(*proc) bool
	// refused is called when the read-only store refuses a write of a proc.
	refused func(*proc)

	created []creation // recent objects, oldest first; a lagging listing omits them
}

// creation is an object that was created a short while ago.
type creation struct {
	key string
	at  protocol.Time
}

func newStore(s *scheduler, rng *rand.Rand, seed uint64, p *params, c *counters) *store {
	var st *store
	inner := memory.New(memory.Options{Name: "sim", Now: func() time.Time { return st.clock() }})
	puts := &countingStore{Store: inner}
	st = &store{
		clock:    func() time.Time { return wallAt(s.now) },
		stalls:   derive(seed, "stalls at the store"),
		sched:    s,
		rng:      rng,
		params:   p,
		counters: c,
		inner:    inner,
		puts:     puts,
		faulty:   faulty.New(puts, faulty.Config{Seed: seed}),
		killNode: func(*proc) {},
		cutOff:   func(*proc) bool { return false },
		kills:    derive(seed, "kills at the store"),
	}
	puts.created = func(key string) { st.created = append(st.created, creation{key, s.now}) }
	puts.stored, puts.wrote, puts.removed = func(string, bool) {}, func(string, bool) {}, func(string) {}
	for _, r := range []faulty.Rule{
		{Ops: faulty.AllOps, Fault: faulty.Unavailable, Probability: p.storeUnavailable},
		{Ops: faulty.Puts, Fault: faulty.Conflict, Probability: p.storeConflict},
		{Ops: faulty.Puts, Fault: faulty.LostRequest, Probability: p.storeLost},
		{Ops: faulty.Puts, Fault: faulty.LostReply, Probability: p.storeLost},
		{Ops: faulty.PutIfAbsent | faulty.PutIfMatch, Fault: faulty.HiddenRetry, Probability: p.storeLost},
		{Ops: faulty.Puts, Fault: faulty.Late, Probability: p.storeLate},
		{Ops: faulty.Get, Fault: faulty.CutBody, Probability: p.storeUnavailable},
		{Ops: faulty.AllOps, Fault: faulty.Replied, Probability: p.storeReplies},
	} {
		if r.Probability > 0 {
			st.faulty.Add(r)
		}
	}
	for _, r := range p.storeSpells {
		st.faulty.Add(r)
	}
	return st
}

// heal ends all store faults and applies the delayed PUTs.
func (t *store) heal() {
	t.healed = true
	t.down, t.slow = 0, 0
	t.faulty.Heal()
	t.faulty.Release(context.Background())
}

func (t *store) latency() protocol.Time {
	d := t.params.storeDelay + protocol.Time(t.rng.ExpFloat64()*float64(t.params.storeDelay))
	if t.sched.now < t.slow {
		d *= 10
	}
	return d
}

// request runs the "apply" callback at the store and returns when the reply arrives. It takes no
// time if ctx has no proc, as is the case for the checkers.
func (t *store) request(
	ctx context.Context, op, key string, apply func(context.Context, objstore.Store) error,
) error {
	p := procOf(ctx)
	if p == nil {
		return apply(ctx, t.faulty)
	}
	if p.dead {
		panic(killed{})
	}
	if err := ctx.Err(); err != nil {
		return &objstore.Error{Store: t.String(), Op: op, Key: key, Kind: objstore.ErrUnavailable, Err: err}
	}
	var err error
	done := false
	stall := func() protocol.Time { // delays the request or the reply
		if t.healed || p.stalls == 0 || t.stalls.Float64() >= p.stalls {
			return 0
		}
		t.counters.add(&t.counters.Stalls)
		return between(t.stalls, second, 8*second)
	}
	t.sched.after(t.latency()+stall(), func() {
		t.counters.add(&t.counters.StoreRequests)
		policy := t.policyFor(p)
		if t.sched.now < t.down || t.cutOff(p) {
			t.counters.add(&t.counters.StoreOutages)
			err = &objstore.Error{Store: t.String(), Op: op, Key: key, Kind: objstore.ErrUnavailable}
		} else if t.readOnly && (op == "put" || op == "delete") {
			t.refused(p)
			err = &objstore.Error{Store: t.String(), Op: op, Key: key, Kind: objstore.ErrDenied}
		} else {
			kill := !t.healed && t.params.storeKill > 0 && t.kills.Float64() < t.params.storeKill
			if kill && t.kills.IntN(2) == 0 {
				t.killNode(p) // the request is lost with the node
				return
			}
			if err = apply(context.Background(), policy.store); errors.Is(err, objstore.ErrDenied) {
				t.counters.add(&t.counters.StoreDenials)
			}
			if kill {
				t.killNode(p)
			}
		}
		t.sched.after(t.latency()+stall()+policy.stall, func() {
			done = true
			p.wake()
		})
	})
	for !done {
		p.wait(t.sched.now + 3600*1000*protocol.Millisecond)
	}
	return err
}

func (t *store) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	body = append([]byte(nil), body...)
	var info objstore.Info
	err := t.request(ctx, "put", key, func(ctx context.Context, s objstore.Store) (err error) {
		before := t.puts.applied
		info, err = s.Put(ctx, key, body, meta, cond)
		switch applied := t.puts.applied > before; {
		case applied && errors.Is(err, objstore.ErrUnknown):
			t.counters.add(&t.counters.AppliedButUnknown)
		case applied && errors.Is(err, objstore.ErrPrecondition):
			t.counters.add(&t.counters.HiddenRetries)
		case errors.Is(err, objstore.ErrConflict):
			t.counters.add(&t.counters.StoreConflicts)
		case errors.Is(err, objstore.ErrPrecondition):
			t.counters.add(&t.counters.StoreRefusals)
		}
		if t.params.storeLate > 0 && !t.healed {
			t.sched.after(protocol.Time(t.rng.Int64N(int64(2000*protocol.Millisecond))), func() {
				t.faulty.Release(context.Background())
			})
		}
		return err
	})
	return info, err
}

func (t *store) Get(
	ctx context.Context, key string, r objstore.Range,
) (rc io.ReadCloser, info objstore.Info, err error) {
	err = t.request(ctx, "get", key, func(ctx context.Context, s objstore.Store) (err error) {
		rc, info, err = s.Get(ctx, key, r)
		return err
	})
	return rc, info, err
}

func (t *store) Head(ctx context.Context, key string) (info objstore.Info, err error) {
	err = t.request(ctx, "head", key, func(ctx context.Context, s objstore.Store) (err error) {
		info, err = s.Head(ctx, key)
		return err
	})
	return info, err
}

func (t *store) List(ctx context.Context, prefix, startAfter string, limit int) (page objstore.Page, err error) {
	err = t.request(ctx, "list", prefix, func(ctx context.Context, s objstore.Store) (err error) {
		page, err = s.List(ctx, prefix, startAfter, limit)
		if err == nil && !t.healed && t.params.storeStale > 0 &&
			(t.rng.Float64() < t.params.storeStale || t.sched.now < t.late) {
			t.lag(&page)
		}
		return err
	})
	return page, err
}

// lag removes the objects younger than listLag from a page.
func (t *store) lag(page *objstore.Page) {
	for len(t.created) > 0 && t.created[0].at+t.params.listLag < t.sched.now {
		t.created = t.created[1:]
	}
	old := slices.DeleteFunc(slices.Clone(page.Objects), func(o objstore.Info) bool {
		return slices.ContainsFunc(t.created, func(c creation) bool { return c.key == o.Key })
	})
	if len(old) == len(page.Objects) || len(old) == 0 && page.More {
		return // an empty page would end the listing and hide old objects
	}
	page.Objects = old
	t.counters.add(&t.counters.StaleLists)
}

func (t *store) Delete(ctx context.Context, key string) error {
	return t.request(ctx, "delete", key, func(ctx context.Context, s objstore.Store) error {
		return s.Delete(ctx, key)
	})
}

func (t *store) String() string { return "mem://sim" }
func (t *store) Close() error   { return nil }

// countingStore observes every write that is applied, regardless of the reply that its sender gets.
type countingStore struct {
	objstore.Store
	applied int
	created func(key string)
	stored  func(key string, created bool)
	wrote   func(key string, refused bool) // a create-only PUT; refused if the object existed
	removed func(key string)
}

func (s *countingStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	info, err := s.Store.Put(ctx, key, body, meta, cond)
	if cond.IsIfAbsent() && (err == nil || errors.Is(err, objstore.ErrPrecondition)) {
		s.wrote(key, err != nil)
	}
	if err == nil {
		s.applied++
		if cond.IsIfAbsent() {
			s.created(key)
		}
		s.stored(key, cond.IsIfAbsent())
	}
	return info, err
}

func (s *countingStore) Delete(ctx context.Context, key string) error {
	_, gone := s.Store.Head(ctx, key)
	err := s.Store.Delete(ctx, key)
	if err == nil && gone == nil {
		s.removed(key)
	}
	return err
}
