// Package access applies BtrLog's credentials, tenants and quotas to Kafka's clients. The name of a
// topic or a group stands where that of a log would.
package access

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// Config is what a Guard needs beside its client.
type Config struct {
	Dir   string // of the gateway's credentials
	Rules tenancy.TokenRules
	TLS12 bool // is allowed too
	// LoginOf returns the stored user with a name, or nil.
	LoginOf func(name string) *Login
	// AwaitKey, if not nil, has an issuer's keys fetched again. It returns nil once the answer of
	// the function known is final.
	AwaitKey func(ctx context.Context, issuer, keyID string, known func() bool) error
}

// Guard verifies credentials, and keeps the tenants' rates. It is safe for concurrent use, except
// that only one Refresh may run at a time. It is nil if the gateway has no credentials.
type Guard struct {
	Config
	files    *tenancy.Files
	policies *tenancy.PolicyReader
	policy   atomic.Pointer[tenancy.Policy]
	buckets  sync.Map // from an account to its buckets, one for each rate
	revision int64    // of the policy; only Refresh uses it
}

// Open reads a gateway's credentials, and the cluster's policy.
func Open(ctx context.Context, client *btrlog.Client, cfg Config) (g *Guard, err error) {
	g = &Guard{Config: cfg}
	if g.files, err = tenancy.OpenFiles(cfg.Dir); err != nil {
		return nil, err
	}
	if own := g.files.Current().Certificate; own == nil || !tenancy.IsGateway(own.Leaf) {
		return nil, fmt.Errorf("%s has no gateway's certificate; get one with 'btrlog cert issue --gateway NAME=HOST'",
			cfg.Dir)
	}
	if g.policies, err = tenancy.NewPolicyReader(client.ObjectStore()); err != nil {
		return nil, err
	}
	return g, g.Refresh(ctx)
}

// TrustKeys makes the guard use a JWK set that was fetched from an issuer.
func (g *Guard) TrustKeys(issuer string, set []byte) error {
	g.files.Reload() // the issuer may have been listed just now
	return g.files.TrustKeys(issuer, set)
}

// Refresh reads the tenants and the revocations. After an error, the last ones stay in force.
func (g *Guard) Refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	policy, revision, err := g.policies.Read(ctx)
	if err != nil {
		return err
	}
	if revision < g.revision { // going back would undo revocations
		return errors.New("the object store has lost the policy, or has an older one")
	}
	g.revision = revision
	g.policy.Store(policy)
	return nil
}

// TLS returns the configuration of the gateway's listeners.
func (g *Guard) TLS() *tls.Config {
	c := g.files.ServerTLS()
	c.NextProtos = nil
	if g.TLS12 {
		c.MinVersion = tls.VersionTLS12
		c.CipherSuites = []uint16{ // all have forward secrecy and authenticated encryption
			tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
			tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
			tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
		}
	}
	return c
}

// Covers returns an error unless the certificate names a host.
func (g *Guard) Covers(host string) error {
	return g.files.Current().Certificate.Leaf.VerifyHostname(host)
}

// MaxLogs returns the quota of a topic's tenant, or 0.
func (g *Guard) MaxLogs(topic string) int64 {
	if g == nil {
		return 0
	}
	return g.policy.Load().Tenants[tenancy.TenantOf(topic)].Logs
}

// account is what shares a quota. New rates make a new one.
type account struct {
	tenant, class string
	tenancy.Rates
}

func (u *User) account() account {
	tenant := u.guard.policy.Load().Tenants[u.Tenant]
	if rates, known := tenant.Classes[u.Class]; known {
		return account{u.Tenant, u.Class, rates}
	}
	return account{u.Tenant, "", tenant.Rates}
}

// ReadBytes returns what the user may read in a second. A larger reply would be delayed for too
// long.
func (u *User) ReadBytes() int64 {
	if u == nil {
		return math.MaxInt64
	}
	return cmp.Or(u.account().ReadBytes, math.MaxInt64)
}

// began is the zero of the buckets' clock.
var began = time.Now()

// Charge pays for work, and may leave a debt.
func (u *User) Charge(cost tenancy.Rates) { u.forBuckets(cost, (*tenancy.Bucket).Charge) }

// Debt returns how long the user must wait before more work of the kinds that are not zero.
func (u *User) Debt(kinds tenancy.Rates) (wait time.Duration) {
	u.forBuckets(kinds, func(b *tenancy.Bucket, _ int64, now time.Duration) { wait = max(wait, b.Take(0, now)) })
	return wait
}

// forBuckets calls use for each rate that is not zero in cost. A user without a tenant has no
// limits. The buckets are this gateway's own, so each gateway grants the full rates.
func (u *User) forBuckets(cost tenancy.Rates, use func(b *tenancy.Bucket, amount int64, now time.Duration)) {
	if u == nil || u.Tenant == "" {
		return
	}
	key := u.account()
	now := time.Since(began)
	buckets, ok := u.guard.buckets.Load(key)
	if !ok {
		fresh := new([4]tenancy.Bucket)
		for i, rate := range each(key.Rates) {
			fresh[i].SetRate(rate, now)
		}
		buckets, _ = u.guard.buckets.LoadOrStore(key, fresh)
	}
	for i, amount := range each(cost) {
		if amount > 0 {
			use(&buckets.(*[4]tenancy.Bucket)[i], amount, now)
		}
	}
}

func each(r tenancy.Rates) [4]int64 { return [4]int64{r.Appends, r.Bytes, r.Opens, r.ReadBytes} }
