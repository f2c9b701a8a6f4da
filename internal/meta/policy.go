package meta

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
)

const (
	policyName = "access.json"
	// maxPolicyBytes allows for tens of thousands of tenants or revocations.
	maxPolicyBytes = 8 << 20
)

// PolicyRecord is the stored form of the cluster's tenants and revocations.
type PolicyRecord struct {
	Format int `json:"format"`
	auth.Policy
	Updated  time.Time `json:"updated"`
	Revision int64     `json:"revision"` // zero if the cluster has no policy
	Write    string    `json:"write"`
}

func (*PolicyRecord) limit() int64              { return maxPolicyBytes }
func (r *PolicyRecord) encode() ([]byte, error) { return json.MarshalIndent(r, "", " ") }

func (r *PolicyRecord) stamp(nonce string, c *Catalog, old *PolicyRecord) {
	r.Format, r.Write, r.Updated, r.Revision = firstVersion, nonce, c.cfg.Now().UTC(), 1
	if old != nil {
		r.Revision = old.Revision + 1
	}
}

func (r *PolicyRecord) decode(body []byte) error {
	if err := decodeStrict(body, r, &r.Format, firstVersion); err != nil {
		return err
	}
	return r.follows(nil)
}

func (r *PolicyRecord) follows(old *PolicyRecord) error {
	if r.Revision < 1 || r.Write == "" || old != nil && (r.Revision != old.Revision+1 || r.Write == old.Write) {
		return fmt.Errorf("revision %d with write nonce %q is out of order", r.Revision, r.Write)
	}
	return r.Check()
}

// LoadPolicy returns the cluster's policy, which is empty if none was ever written. Errors:
// ErrCorrupt, ErrNewer, ErrUnavailable.
func (c *Catalog) LoadPolicy(ctx context.Context) (PolicyRecord, error) {
	v, _, err := load[PolicyRecord](ctx, c, operation{op: "load", object: "access policy"}, c.cfg.Root+policyName)
	return v.Record, err
}

// UpdatePolicy changes the cluster's policy by compare-and-swap. It may call the update function
// several times, so that function must be idempotent. The maps that the function receives are never
// nil. Errors: those of the update function and of LoadPolicy, ErrInvalid, ErrUnknown.
func (c *Catalog) UpdatePolicy(ctx context.Context, update func(*auth.Policy) error) (PolicyRecord, error) {
	w := operation{op: "change", object: "access policy"}
	v, err := swap(ctx, c, w, c.cfg.Root+policyName, nil, func(old *PolicyRecord) (*PolicyRecord, error) {
		if old == nil {
			old = new(PolicyRecord)
		}
		next := &PolicyRecord{Policy: old.Clone()}
		if err := update(&next.Policy); err != nil || len(next.Changes(&old.Policy)) == 0 {
			return nil, err
		}
		return next, nil
	})
	return v.Record, err
}

// CreatePolicy writes an empty policy, unless the cluster has one. Errors: those of UpdatePolicy.
func (c *Catalog) CreatePolicy(ctx context.Context) error {
	w := operation{op: "create", object: "access policy"}
	_, err := swap(ctx, c, w, c.cfg.Root+policyName, nil, func(old *PolicyRecord) (*PolicyRecord, error) {
		if old != nil {
			return nil, nil
		}
		return new(PolicyRecord), nil
	})
	return err
}
