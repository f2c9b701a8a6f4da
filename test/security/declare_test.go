package security_test

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

// A switch moves what a log needs, so a tenant must not name the logs of another.
func TestAppendIsEnoughToDeclareOnlyOnesOwnLogs(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	ctx := cluster.Patient(t)
	admin := c.Client()
	c.Create(admin, "acme.orders", btrlog.LogOptions{})
	app := c.Client(through(c, token(c, "app", auth.Grant{Tenant: "acme", Ops: auth.Append})))

	cfg := own.Config{Log: "acme.orders", Mark: btrlog.Mark{Kind: "shop"}, Force: true}
	cfg.Declares.Needs = []btrlog.Ref{{Name: "acme.prices"}}
	log, err := own.Acquire(ctx, app, cfg)
	cluster.Must(t, err)
	for _, other := range []string{"other.prices", "*", "acme*"} {
		err := log.Declare(ctx, btrlog.Declaration{Needs: []btrlog.Ref{{Name: other}}})
		wantDenied(t, other, err, "use log")
	}
	cluster.Must(t, log.Close(ctx))

	info, err := admin.Info(ctx, "acme.orders")
	cluster.Must(t, err)
	if needs := info.Declared.Needs; info.Mark != cfg.Mark || len(needs) != 1 || needs[0].Name != "acme.prices" {
		t.Fatalf("the log has the mark %v and the needs %v", info.Mark, needs)
	}
}
