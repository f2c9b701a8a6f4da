package access

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/tenancy"
)

// User is a client that has proved who it is. A nil User may do everything, without a limit.
type User struct {
	*tenancy.Identity
	guard *Guard
	// verify checks the proof against the present keys or logins.
	verify func(basis) (*tenancy.Identity, error)
	basis  basis // of the last verification
}

// basis is what a verification depends on. While it stays the same, so does the result.
type basis struct {
	material *tenancy.Material
	login    *Login // of the user's name, or nil
}

// ErrPending means that a token can be neither accepted nor refused yet. Its sender should retry.
var ErrPending = errors.New("the token has a new key, and its issuer has not answered yet")

// ByToken verifies a token. It may wait briefly for the keys of another issuer.
func (g *Guard) ByToken(ctx context.Context, token string) (*User, error) {
	u := &User{guard: g, verify: func(b basis) (*tenancy.Identity, error) {
		return b.material.VerifyToken(token, g.Rules, time.Now())
	}}
	verified, err := u.Recheck()
	key, unknown := errors.AsType[*tenancy.UnknownKey](err)
	if !unknown || g.AwaitKey == nil {
		return verified, err
	}
	known := func() bool {
		_, err := u.Recheck()
		return !errors.As(err, new(*tenancy.UnknownKey))
	}
	if g.AwaitKey(ctx, key.Issuer, key.KeyID, known) != nil {
		return nil, ErrPending
	}
	return u.Recheck()
}

// ByCertificate verifies a chain whose private key the client has proved to hold.
func (g *Guard) ByCertificate(chain []*x509.Certificate) (*User, error) {
	u := &User{guard: g, verify: func(b basis) (*tenancy.Identity, error) {
		id, err := b.material.VerifyChain(chain, x509.ExtKeyUsageClientAuth, time.Now())
		if err == nil && id.Node { // its right to append is only for moving logs
			return nil, fmt.Errorf("the certificate belongs to node %s, not to a client", id.Subject)
		}
		return id, err
	}}
	return u.Recheck()
}

// byPassword returns the user who has proved to know the password of a verifier.
func (g *Guard) byPassword(name string, m Mechanism, proved Verifier) (*User, error) {
	u := &User{guard: g, Identity: &tenancy.Identity{Subject: name, Kind: tenancy.Password}}
	u.verify = func(b basis) (*tenancy.Identity, error) {
		if b.login == nil || !b.login.Passwords[m].equal(proved) {
			return nil, fmt.Errorf("the user %q was deleted, or has a new password", name)
		}
		return &tenancy.Identity{
			Grant:   *cmp.Or(b.login.Grant, new(tenancy.Grant)),
			Subject: name,
			Kind:    tenancy.Password,
			Issued:  proved.Set,
			Expires: never,
		}, nil
	}
	return u.Recheck()
}

var never = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)

// Recheck fails if the proof has expired, was revoked, or is no longer trusted. It verifies the
// proof again only after its basis has changed, and then returns a new User.
func (u *User) Recheck() (_ *User, err error) {
	now := basis{material: u.guard.files.Current()}
	if u.Identity != nil && u.Kind == tenancy.Password {
		now.login = u.guard.LoginOf(u.Subject)
	}
	if now != u.basis {
		u = &User{guard: u.guard, verify: u.verify, basis: now}
		if u.Identity, err = u.verify(now); err != nil {
			return nil, err
		}
	}
	if err := u.guard.policy.Load().Admits(u.Identity, time.Now()); err != nil {
		return nil, err
	}
	return u, nil
}

// May reports whether the user has one of the operations on a topic or a group.
func (u *User) May(ops tenancy.Ops, name string) bool { return u == nil || u.Allows(ops, name) }
