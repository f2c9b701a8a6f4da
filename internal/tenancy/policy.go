package tenancy

import (
	"context"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/quota"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
)

type (
	// Policy holds a cluster's tenants and revocations.
	Policy = auth.Policy
	// Rates is what a tenant may use in a second, or what a request costs.
	Rates = auth.Rates
	// Bucket limits one rate.
	Bucket = quota.Bucket
)

// PolicyReader reads a cluster's policy from its object store.
type PolicyReader struct{ catalog *meta.Catalog }

// NewPolicyReader takes the results of the client's method ObjectStore.
func NewPolicyReader(store objstore.Store, root string) (*PolicyReader, error) {
	catalog, err := meta.New(store, meta.Config{
		Root:   strings.TrimSuffix(root, "/"),
		Now:    time.Now,
		Random: rand.Uint64,
		Sleep:  func(context.Context, time.Duration) error { return context.DeadlineExceeded },
	})
	if err != nil {
		return nil, err
	}
	return &PolicyReader{catalog: catalog}, nil
}

// Read returns the policy, and its revision, which grows with each change. A cluster without a
// policy has an empty one of revision 0. Read fails instead of waiting for another try, because a
// gateway calls it again anyway.
func (r *PolicyReader) Read(ctx context.Context) (_ *Policy, revision int64, _ error) {
	record, err := r.catalog.LoadPolicy(ctx)
	if err != nil {
		return nil, 0, err
	}
	return &record.Policy, record.Revision, nil
}

// IsUnusableLog reports whether an error from the client's list of logs concerns only one log's
// metadata. That log may be alive, and then counts against its tenant's quota.
func IsUnusableLog(err error) bool { return meta.Unusable(err) }
