package read

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Public converts an error as the root package does for its callers. That package sets it.
var Public func(error) error

// Holder lets the consumer of a scan or a follower keep records, and apply the sieve's rule when it
// passes them on. The cursors of libbtrlog need that. Its methods may be called once the iteration
// has yielded a record.
type Holder struct {
	rule    *sieve // the first iteration's, of which only the fields that never change are used
	current *sieve
}

type holderKey struct{}

// Attach returns the context for the iteration. That may run several times, but not at once.
func (h *Holder) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, holderKey{}, h)
}

// introduce tells the context's Holder, if it has one, about the iteration.
func (s *sieve) introduce(ctx context.Context) {
	if h, has := ctx.Value(holderKey{}).(*Holder); has {
		h.current = s
		if h.rule == nil {
			h.rule = s
		}
	}
}

// Seen returns a time at which the record that is being yielded was certainly not gone, or zero.
// Only the body of the loop may call it.
func (h *Holder) Seen() int64 { return int64(h.current.seen) }

// Permit says which records may be passed on, and for how long. It ends early if the same client
// destroys records.
type Permit struct {
	From, To uint64
	Lasts    time.Duration
}

// Check never waits. Its permit covers record x, and those around it that were seen no earlier.
// Without a permit, Admit must decide.
func (h *Holder) Check(x uint64, seen int64) (_ Permit, granted bool) {
	r := h.rule.reader
	now := r.client.Now()
	age := now - max(protocol.Time(seen), r.knownAt())
	if age >= renewAfter {
		if f := r.refreshIfDue(now); f != nil && age >= leaseTime && f.patience(now) > 0 {
			return Permit{}, false
		}
	}
	if r.isVoid() || r.known.deleted.Load() != nil {
		return Permit{}, false
	}
	lasts := (leaseTime - age) / 2 // the other half is for the refresh, and for a timer that is late
	if age >= leaseTime {
		lasts = renewAfter / 2 // the store is slow or down
	}
	e := r.intactAround(protocol.LSN(x))
	return Permit{From: uint64(e.from), To: uint64(e.to), Lasts: time.Duration(lasts)}, e.has(protocol.LSN(x))
}

// Admit returns the error with which the iteration would end at record x now, or nil. It may wait
// for the log's metadata.
func (h *Holder) Admit(ctx context.Context, x uint64, seen int64) error {
	r := h.rule.reader
	if err := h.rule.judge(ctx, protocol.LSN(x), protocol.Time(seen)); err != nil {
		return Public(r.client.Finish("read", r.name, err))
	}
	return nil
}
