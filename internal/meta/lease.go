package meta

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

const leaseName = "healer.json"

// LeaseRecord names the node that leads the healing of the cluster. It contains no deadline,
// because clocks may be wrong. Another node may take the lease once it has seen the same revision
// for TermMS on its own clock. The lease only prevents duplicate work: two leaders cannot harm a
// log, because every move is an open.
type LeaseRecord struct {
	Format  int             `json:"format"`
	Holder  protocol.NodeID `json:"holder"` // empty if the lease was released
	Address string          `json:"address"`
	Process string          `json:"process"` // identifies the holder's process
	TermMS  int64           `json:"term_ms"`
	// Majority means that the holder reaches most nodes. If it does not, a node that does may take
	// the lease at once.
	Majority bool `json:"majority"`
	// Rebalancing means that a rebalance is unfinished, so the next holder must continue it.
	Rebalancing bool      `json:"rebalancing,omitempty"`
	Replans     int       `json:"replans,omitempty"` // how many holders have inherited that rebalance
	Updated     time.Time `json:"updated"`
	Revision    int64     `json:"revision"` // zero if there has never been a lease
	Write       string    `json:"write"`
}

func (*LeaseRecord) limit() int64              { return maxSmallBytes }
func (r *LeaseRecord) encode() ([]byte, error) { return json.MarshalIndent(r, "", " ") }

func (r *LeaseRecord) stamp(nonce string, c *Catalog, old *LeaseRecord) {
	r.Format, r.Write, r.Updated, r.Revision = firstVersion, nonce, c.cfg.Now().UTC(), 1
	if old != nil {
		r.Revision = old.Revision + 1
	}
}

// decode reads a damaged lease as a free one. That at most ends a rebalance early, whereas nobody
// could lead while the lease stayed damaged.
func (r *LeaseRecord) decode(body []byte) error {
	err := decodeStrict(body, r, &r.Format, firstVersion)
	if errors.Is(err, ErrNewer) {
		return err
	}
	if err != nil || r.follows(nil) != nil {
		*r = LeaseRecord{Revision: 1, Write: "damaged"}
	}
	return nil
}

func (r *LeaseRecord) follows(*LeaseRecord) error {
	if r.Revision < 1 || r.TermMS < 0 || r.Holder != "" && checkAddress(r.Address) != nil {
		return errors.New("the lease has no revision, a negative term or no address")
	}
	return nil
}

// Lease is the healer's lease with its version.
type Lease = Versioned[LeaseRecord]

// LoadLease returns the healer's lease, which is zero if none was ever written. Errors: ErrCorrupt,
// ErrNewer, ErrUnavailable.
func (c *Catalog) LoadLease(ctx context.Context) (Lease, error) {
	v, _, err := load[LeaseRecord](ctx, c, operation{op: "load", object: "healer's lease"}, c.cfg.Root+leaseName)
	return v, err
}

// SwapLease writes the lease if it is still the one that the caller has seen, or if the caller's
// process holds it. It returns the stored lease, which may be another node's. Errors: those of
// LoadLease, and ErrUnknown.
func (c *Catalog) SwapLease(ctx context.Context, seen Lease, next LeaseRecord) (Lease, error) {
	known := &seen
	if seen.Record.Revision == 0 {
		known = nil
	}
	w, tried := operation{op: "write", object: "healer's lease", urgent: true}, false
	return swap(ctx, c, w, c.cfg.Root+leaseName, known, func(old *LeaseRecord) (*LeaseRecord, error) {
		if old != nil && old.Write != seen.Record.Write && (old.Process != next.Process || tried && old.Holder == "") {
			return nil, nil
		}
		tried = true
		write := next
		return &write, nil
	})
}
