package mirror

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func (r *region) changePolicy(change func(*auth.Policy)) meta.PolicyRecord {
	return must[meta.PolicyRecord](r.T)(r.Catalog().UpdatePolicy(r.T.Context(), func(p *auth.Policy) error {
		change(p)
		return nil
	}))
}

// awaitReceipt waits until the mirror has seen the present policy, and says the given text or, for
// "", nothing.
func (r *region) awaitReceipt(problem string) {
	r.T.Helper()
	revision := r.changePolicy(func(*auth.Policy) {}).Revision
	wait.Until(r.T, wait.Patience, func() string {
		all := must[[]meta.Receipt](r.T)(r.Catalog().Receipts(r.T.Context()))
		if len(all) == 1 && all[0].Revision >= revision && strings.Contains(all[0].Problem, problem) &&
			(problem == "") == (all[0].Problem == "") {
			return ""
		}
		return fmt.Sprintf("a receipt of revision %d with %q; there are %+v", revision, problem, all)
	})
}

func (r *region) wantRefused(want ...string) {
	r.T.Helper()
	p := must[meta.PolicyRecord](r.T)(r.Catalog().LoadPolicy(r.T.Context()))
	var refused []string
	for _, id := range []auth.Identity{
		{Kind: auth.Certificate, ID: "laptop"}, {Kind: auth.Token, ID: "job"}, {Kind: auth.Token, ID: "local"},
		{Kind: auth.Token, ID: "disabled", Grant: auth.Grant{Tenant: "off"}},
		{Kind: auth.Token, ID: "early", Grant: auth.Grant{Tenant: "leaky"}},
	} {
		id.Expires = time.Now().Add(time.Hour)
		if p.Admits(&id, time.Now()) != nil {
			refused = append(refused, id.ID)
		}
	}
	if !slices.Equal(refused, want) {
		r.T.Errorf("the cluster refuses %v instead of %v", refused, want)
	}
}

func TestRevocationsAndTheirEndsReachTheCopiesBothWays(t *testing.T) {
	east, west := twoSecureRegions(t)
	east.changePolicy(func(p *auth.Policy) {
		p.Certificates["laptop"] = auth.Revocation{At: time.Now()}
		p.Tokens["job"] = auth.Revocation{At: time.Now()}
		p.Tenants["off"] = auth.Tenant{Disabled: true}
		p.Tenants["leaky"] = auth.Tenant{RevokedThrough: time.Now()}
	})
	west.changePolicy(func(p *auth.Policy) { p.Tokens["local"] = auth.Revocation{At: time.Now()} })
	startMirror(t, east.granted(auth.Grant{Ops: auth.Mirror}), west.granted(auth.Grant{Ops: auth.Admin}))
	startMirror(t, west.client, east.client)
	settle := func(refused ...string) {
		t.Helper()
		for _, r := range []*region{east, west, east} {
			r.awaitReceipt("")
		}
		east.wantRefused(refused...)
		west.wantRefused(refused...)
	}
	settle("laptop", "job", "local", "disabled", "early")

	east.changePolicy(func(p *auth.Policy) {
		delete(p.Certificates, "laptop")
		delete(p.Tenants, "off")
	})
	settle("job", "local", "early")
}

func TestARevocationThatCannotBeCarriedIsAProblemAndStopsNoRecord(t *testing.T) {
	east, west := twoSecureRegions(t)
	w := east.fill("orders", 1)
	startMirror(t, east.granted(auth.Grant{Ops: auth.Mirror}),
		west.granted(auth.Grant{Ops: auth.AnyOnLog | auth.Mirror}))
	east.awaitReceipt("")
	awaitOrder := func(want bool) {
		t.Helper()
		wait.For(t, fmt.Sprint("a status whose order is ", want), func() bool {
			s := must[Status](t)(ReadStatus(t.Context(), west.client, nil))
			return s.InOrder() == want
		})
	}
	awaitOrder(true)

	revoke := func(p *auth.Policy) { p.Certificates["laptop"] = auth.Revocation{At: time.Now()} }
	east.changePolicy(revoke)
	east.awaitReceipt("lacks the right admin")
	awaitOrder(false)
	cluster.Fill(t, w, 1)
	awaitCopy(t, east, west, "orders")
	_, err := Switch(t.Context(), east.client, west.granted(auth.Grant{Ops: auth.AnyOnLog}), Options{})
	wantError(t, err, "certificate laptop")

	west.changePolicy(revoke)
	east.awaitReceipt("")
	awaitOrder(true)
}

func TestCopiesWithoutCredentialsCannotRefuseAnybody(t *testing.T) {
	t.Parallel()
	east, west := &region{Cluster: cluster.NewSecure(t)}, newRegion(t)
	east.changePolicy(func(p *auth.Policy) { p.Tokens["job"] = auth.Revocation{At: time.Now()} })
	startMirror(t, east.Client(), west.client)
	east.awaitReceipt("checks no credentials")
}

// If such a mirror stopped, a revocation would succeed and leave the copies readable.
func TestAMirrorWhoseReceiptsAreRefusedIsAProblem(t *testing.T) {
	east, west := twoSecureRegions(t)
	east.fill("orders", 1)
	m := startMirror(t, east.granted(auth.Grant{Ops: auth.Read}), west.client)
	m.awaitReport(t, "the advice", func(r meta.MirrorReport) bool {
		return strings.Contains(r.Unrevoked, "right mirror")
	})
	awaitCopy(t, east, west, "orders")
	wait.For(t, "a status that is not in order", func() bool {
		s := must[Status](t)(ReadStatus(t.Context(), west.client, nil))
		return len(s.Logs) == 1 && s.Logs[0].State == Following && !s.InOrder()
	})
}
