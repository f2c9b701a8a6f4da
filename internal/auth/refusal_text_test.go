package auth

import (
	"errors"
	"testing"
	"time"
)

func TestRefusalsAreRecognizedByTheirTextAlone(t *testing.T) {
	now := time.Now()
	id := &Identity{Kind: Token, ID: "1", Subject: "n2", Grant: Grant{Tenant: "acme"}, Expires: now.Add(time.Hour)}
	admits := func(p Policy) error { return p.Admits(id, now) }
	revoked := admits(Policy{Tokens: map[string]Revocation{"1": {At: now}}})
	expired := id.checkTime(id.Expires)

	for _, c := range []struct {
		refusal  error
		byPolicy bool
	}{
		{revoked, true},
		{admits(Policy{Tenants: map[string]Tenant{"acme": {Disabled: true}}}), true},
		{admits(Policy{Tenants: map[string]Tenant{"acme": {RevokedThrough: now}}}), true},
		{RefuseAtLogLimit("acme", 3), true},
		{expired, false},
		{id.Forbid("append"), false},
	} {
		sent := errors.New(c.refusal.Error())
		got := ReadRefusal(sent)
		if errors.Is(got, ErrByPolicy) != c.byPolicy || !errors.Is(got, sent) || got.Error() != sent.Error() {
			t.Errorf("%q is read as %#v; want its text, and ErrByPolicy: %v", sent, got, c.byPolicy)
		}
	}

	for want, refusal := range map[Reason]error{Revoked: revoked, Expired: expired} {
		if got, found := ReadPeerProblem(refusal.Error(), "n2"); !found || got != want {
			t.Errorf("%q is read as %v, %v; want %v", refusal, got, found, want)
		}
		if got, found := ReadPeerProblem(refusal.Error(), "n1"); found {
			t.Errorf("%q is read as %v of n1", refusal, got)
		}
	}
}
