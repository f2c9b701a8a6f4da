package main_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestARevocationFailsUnlessItReachesTheCopies(t *testing.T) {
	t.Parallel()
	east, west := startSecure(t), startSecure(t)
	east.do(east.admin, "log create acme.orders")
	mirror := mustStart(t, command(context.Background(), between(east, west, "run --scan-every 1s")...))
	wait.For(t, "the copy", func() bool { return west.try(west.admin, "mirror status --check").code == 0 })

	east.do(east.admin, "tenant set acme --disable")
	hasAll(t, west.do(west.admin, "tenant show acme"), "disabled")
	bad(t, west.try(west.admin, "tenant set acme --enable"), 1, "a mirror has brought")

	mirror.end(syscall.SIGKILL)
	id := strings.Repeat("a", 40)
	res := east.try(east.admin, "cert revoke --id "+id)
	if res.code != 1 || !strings.Contains(res.err, "may have stopped") {
		t.Errorf("a revocation beside a dead mirror: %+v", res)
	}
	hasAll(t, east.do(east.admin, "cert revoke --here-only --id "+id), "already revoked")
}

func TestARevocationOutlastsRenewals(t *testing.T) {
	t.Parallel()
	c := startSecure(t)
	c.good("cert", "issue", "--client", "bob", "--tenant", "acme")
	c.good("cert", "issue", "--client", "eve", "--tenant", "leaky")
	bob, stolen := c.path("clients/bob"), filepath.Join(t.TempDir(), "stolen")
	noError(t, os.CopyFS(stolen, os.DirFS(bob)))
	c.good("cert", "renew", bob)

	hasAll(t, c.do(c.admin, "cert revoke "+bob), c.show(bob).ID+": revoked", c.show(stolen).ID+": revoked")
	c.do(c.admin, "tenant set leaky --revoke-issued")
	for _, dir := range []string{bob, c.path("clients/eve")} {
		bad(t, c.run("cert", "renew", dir), 1, "it is revoked")
	}
}
