package sim

import (
	"context"
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// A policy is a spell in which the object store misbehaves in one way, for everybody or for one
// node alone. It refuses requests with one status, whatever that status seems to say about the
// object. Or it sends the headers of its replies, and never their end.

// policy is one such spell.
type policy struct {
	until protocol.Time
	// only, if not nil, is the one node that meets the policy.
	only *node
	// store is the object store under the policy.
	store objstore.Store
	// stall, if not zero, is how long a reply stalls until its receiver gives up.
	stall protocol.Time
}

// policyFaults are the faults that begin a policy.
var policyFaults = []weighted{{"refuse", 4}, {"stallReplies", 1}}

// refusingStores is a small world in which most uploads and many reads meet a policy.
var refusingStores = &focus{name: "refusing-stores", adjust: func(p *params) {
	p.logs = 2
	p.packs = pick(derive(p.seed, "policies"), 0, 1.0)
	p.faults = policyFaults
	p.faultEvery = 200 * millisecond
}}

// beginPolicy starts a policy that lasts for the given time. A third of them concern only n.
func (w *world) beginPolicy(fault string, n *node, length protocol.Time) {
	r := w.faultRand
	p := policy{until: w.now + length}
	if r.IntN(3) == 0 {
		p.only = n
		w.counters.add(&w.counters.PoliciesForOne)
	}
	rule := faulty.Rule{Fault: faulty.Stalled}
	if fault == "refuse" {
		rule = faulty.Rule{
			Fault:  faulty.Refused,
			Reply:  pick(r, faulty.Refusals()...),
			Ops:    pick(r, faulty.Puts, faulty.Puts, faulty.Writes, faulty.Get|faulty.Head, faulty.AllOps),
			Prefix: "sim/" + pick(r, "", "", archive.SegmentDir, archive.PackDir),
			While:  pick(r, faulty.AbsentOrPresent, faulty.Absent, faulty.Present),
		}
		w.counters.add(&w.counters.Refusing)
	} else {
		p.stall = between(r, 100*millisecond, 2*second)
		w.counters.add(&w.counters.Stalling)
	}
	// The stall takes its time in store.request, because an event cannot wait.
	under := faulty.New(w.store.faulty, faulty.Config{Stall: func(context.Context, faulty.Op, string) {}})
	under.Add(rule)
	p.store = under
	if w.mutant.BelieveRefusals {
		p.store = gullibleStore{under}
	}
	w.tracef("the store's policy for %s, for one node only: %v: %+v", ms(length), p.only != nil, rule)
	w.store.policies = append(w.store.policies, p)
}

// policyFor returns the policy that a process meets now. Without one, it returns a policy that
// changes nothing.
func (t *store) policyFor(p *proc) policy {
	t.policies = slices.DeleteFunc(t.policies, func(p policy) bool { return t.healed || p.until <= t.sched.now })
	for _, newest := range slices.Backward(t.policies) {
		if p != nil && (newest.only == nil || newest.only.runs(p)) {
			return newest
		}
	}
	return policy{store: t.faulty}
}

// gullibleStore implements the mutant BelieveRefusals. It tells objstore.Create that the object has
// been seen whenever a create is refused with 412, so that nobody looks.
type gullibleStore struct{ objstore.Store }

func (s gullibleStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	info, err := s.Store.Put(ctx, key, body, meta, cond)
	if cond.IsIfAbsent() && errors.Is(err, objstore.ErrPrecondition) {
		seen := &objstore.Seen{Exists: true, Info: objstore.Info{Key: key, Size: int64(len(body)), Metadata: meta}}
		err = &objstore.Error{Store: s.String(), Op: "put", Key: key, Kind: objstore.ErrPrecondition, Err: seen}
	}
	return info, err
}
