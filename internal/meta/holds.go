package meta

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// MaxHolds limits the holds of one log.
const MaxHolds = 64

// Hold keeps a log's trim point at or below From. It is part of the log's record, so one
// compare-and-swap orders it against every trim.
type Hold struct {
	Name string       `json:"name"`
	From protocol.LSN `json:"from"`
	// ExpiryMS, if not zero, lets a node remove the hold once it has seen the same Stamp for this
	// long.
	ExpiryMS int64 `json:"expiry_ms,omitempty"`
	// StuckAfterMS, if not zero, is the time after Renewed from which status calls the hold stuck.
	StuckAfterMS int64     `json:"stuck_after_ms,omitempty"`
	Holder       string    `json:"holder"`
	Renewed      time.Time `json:"renewed"`
	Stamp        string    `json:"stamp"` // new with each call of SetHold
}

// Protects reports whether the hold keeps no record, and so only stops a deletion.
func (h *Hold) Protects() bool { return h.From == protocol.MaxLSN }

func holdNames(holds []Hold) string {
	var names []string
	for _, h := range holds {
		names = append(names, h.Name)
	}
	return strings.Join(names, ", ")
}

func (h *Hold) validate() error {
	if err := CheckName(h.Name); err != nil {
		return fmt.Errorf("the hold's name: %w", err)
	}
	_, err1 := fromMs(h.ExpiryMS)
	_, err2 := fromMs(h.StuckAfterMS)
	if h.From < 1 || h.From > protocol.MaxLSN || h.Stamp == "" || len(h.Stamp) > 128 || len(h.Holder) > 256 {
		return fmt.Errorf("hold %s has the LSN %d, or a stamp or a holder that is not allowed", h.Name, h.From)
	}
	return cmp.Or(err1, err2, CheckOpener(h.Holder))
}

func (r *LogRecord) validateHolds() error {
	if len(r.Holds) > MaxHolds || len(r.Holds) > 0 && r.State == Deleted {
		return fmt.Errorf("a %s log cannot have %d holds", r.State, len(r.Holds))
	}
	for i, h := range r.Holds {
		if err := h.validate(); err != nil {
			return err
		}
		if h.From < r.TrimBefore || i > 0 && h.Name <= r.Holds[i-1].Name {
			return fmt.Errorf("hold %s is out of order, or below the trim point %d", h.Name, r.TrimBefore)
		}
	}
	return nil
}

// HeldFrom returns the highest trim point that the holds allow.
func (r *LogRecord) HeldFrom() protocol.LSN {
	from := protocol.MaxLSN + 1
	for _, h := range r.Holds {
		from = min(from, h.From)
	}
	return from
}

// SetHold adds a hold, or replaces the one of the same name. A From of zero keeps that one's LSN,
// or else takes the trim point. A non-zero id must match the log's. Errors: ErrTrimmed, and those
// of Trim.
func (c *Catalog) SetHold(ctx context.Context, name string, id protocol.LogID, h Hold) (Log, error) {
	w := logOperation("hold", name)
	h.Stamp = c.Nonce()
	h.Renewed = c.cfg.Now().UTC()
	var refusal error
	log, err := c.change(ctx, w, name, id, func(next *LogRecord) bool {
		i, found := slices.BinarySearchFunc(next.Holds, h, func(a, b Hold) int { return cmp.Compare(a.Name, b.Name) })
		if !found {
			next.Holds = slices.Insert(next.Holds, i, Hold{From: next.TrimBefore})
		}
		old := next.Holds[i]
		next.Holds[i] = h
		refusal = nil
		if next.Holds[i].From = cmp.Or(h.From, old.From); next.Holds[i].From < next.TrimBefore {
			refusal = w.err(ErrTrimmed, fmt.Errorf("LSN %d is gone; the log begins at %d", h.From, next.TrimBefore))
		} else if err := next.validateHolds(); err != nil {
			refusal = w.err(ErrInvalid, err)
		}
		return refusal == nil && old.Stamp != h.Stamp
	})
	return log, cmp.Or(err, refusal)
}

// ReleaseHolds removes the holds that a function selects. Errors are those of Trim.
func (c *Catalog) ReleaseHolds(
	ctx context.Context, name string, id protocol.LogID, selects func(Hold) bool,
) (Log, error) {
	return c.change(ctx, logOperation("release a hold of", name), name, id, func(next *LogRecord) bool {
		before := len(next.Holds)
		next.Holds = slices.DeleteFunc(next.Holds, selects)
		return len(next.Holds) < before
	})
}

// holdChanges describes every difference, for the audit trail.
func holdChanges(old, next []Hold) string {
	var changes []string
	for _, h := range old {
		if !slices.ContainsFunc(next, func(n Hold) bool { return n.Name == h.Name }) {
			changes = append(changes, "release "+h.Name)
		}
	}
	for _, h := range next {
		h.Renewed = h.Renewed.UTC()
		if !slices.ContainsFunc(old, func(o Hold) bool { o.Renewed = o.Renewed.UTC(); return o == h }) {
			change := fmt.Sprintf("%s from LSN %d", h.Name, h.From)
			if h.Protects() {
				change = h.Name + " against deletion"
			}
			changes = append(changes, change)
		}
	}
	return strings.Join(changes, "; ")
}
