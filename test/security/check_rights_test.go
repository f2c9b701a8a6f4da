package security_test

import (
	"errors"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// Each kind of credential learns of a missing right in the words of the node's own refusal.
func TestCheckRights(t *testing.T) {
	t.Parallel()
	const issuer = "https://issuer.example"
	c := cluster.NewSecure(t, func(cfg *node.Config) {
		authtest.Trust(cfg.Credentials, issuer, "keys.jwks") // append and create, for tenant acme
		authtest.Write(cfg.Credentials, "keys.jwks", authtest.KeySet("key"))
	})
	ctx := cluster.Patient(t)
	c.Create(c.Client(), "acme.orders", btrlog.LogOptions{})
	grant := auth.Grant{Tenant: "acme", Ops: auth.Append | auth.Create}
	outside := t.TempDir()
	authtest.Write(outside, auth.CAFile, c.CA.Bundle)
	authtest.Write(outside, auth.TokenFile, []byte(authtest.IssuerKey("key").Token(issuer)))

	const writing = btrlog.RightRead | btrlog.RightAppend | btrlog.RightCreate
	clients := map[string]*btrlog.Client{
		"certificate":   c.Client(through(c, c.CA.Client(t.TempDir(), "app", grant))),
		"token":         c.Client(through(c, token(c, "app", grant))),
		"outside token": c.Client(through(c, outside)),
	}
	for kind, client := range clients {
		cluster.Must(t, client.CheckRights(ctx, "acme.new", writing))
		const noTrim = `"app" may not use the operation trim on log "acme.orders"`
		wantDenied(t, kind, client.CheckRights(ctx, "acme.orders", writing|btrlog.RightTrim), noTrim)
		wantDenied(t, kind, client.SetHold(ctx, "acme.orders", btrlog.Hold{Name: "h"}), noTrim)
		wantDenied(t, kind, client.CheckRights(ctx, "acme.orders", btrlog.RightTrim|btrlog.RightDelete), "trim,delete")
		wantDenied(t, kind, client.CheckRights(ctx, "other.orders", btrlog.RightRead), `use log "other.orders"`)
		if err := client.CheckRights(ctx, "acme.orders", 1<<7); !errors.Is(err, btrlog.ErrInvalid) {
			t.Errorf("%s: an unknown right: %v", kind, err)
		}
	}
	direct := c.Client(func(cfg *btrlog.Config) { cfg.Credentials.Dir = outside })
	cluster.Must(t, direct.CheckRights(ctx, "other.orders", btrlog.RightDelete))

	for _, name := range cluster.Three {
		c.Stop(name)
	}
	for kind, client := range clients {
		if err := client.CheckRights(ctx, "acme.orders", writing); err != nil {
			t.Errorf("%s: a repeated check needs a node: %v", kind, err)
		}
	}
}
