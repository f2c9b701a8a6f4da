package main_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestRotationLeavesOutTheRevoked(t *testing.T) {
	t.Parallel()
	c := startSecure(t)
	before := map[string]string{}
	for _, name := range []string{"noted", "elsewhere", "leaky", "late", "undone"} {
		c.good("cert", "issue", "--client", name, "--tenant", name)
		before[name] = c.show(c.path("clients/" + name)).ID
	}
	remote := filepath.Join(t.TempDir(), "admin") // an administrator without the CA directory
	noError(t, os.CopyFS(remote, os.DirFS(c.admin)))
	c.do(c.admin, "cert revoke --id "+before["noted"]+" --id "+before["undone"])
	c.do(c.admin, "cert revoke --undo --id "+before["undone"])
	c.do(remote, "cert revoke --id "+before["elsewhere"])
	c.do(remote, "tenant set leaky --revoke-issued")
	c.do(remote, "tenant set late --disable")
	c.good("cert", "rotate", "add")

	offline := &testCA{t, filepath.Join(t.TempDir(), "ca")}
	noError(t, os.CopyFS(offline.dir, os.DirFS(c.dir)))
	hasAll(t, offline.good("cert", "rotate", "switch"), "left out client noted")

	bad(t, c.run("cert", "rotate", "switch", "--nodes", closedPort(t), "--timeout", "100ms"), 1, "nothing was changed")
	hasAll(t, c.good("cert", "rotate", "switch", "--nodes", strings.Join(c.addresses, ",")),
		"left out client noted", "left out client elsewhere", "left out client leaky")
	c.good("cert", "rotate", "drop")
	res := c.run("cert", "renew", "--all")
	hasAll(t, res.err, "left out client leaky")
	if res.code != 0 {
		t.Errorf("renewing the others: %+v", res)
	}
	for name, id := range before {
		renewed := !strings.Contains(c.run("cert", "show", c.path("clients/"+name)).out, id)
		if renewed != (name == "late" || name == "undone") {
			t.Errorf("%s: renewed is %v", name, renewed)
		}
	}
}

func TestTenantSeesItsOwnArchive(t *testing.T) {
	t.Parallel()
	c := &secureCluster{testCA: initCA(t), store: storeURL(t)}
	c.good("cert", "issue", "--node", "n1")
	_, address := nodeProcess(t, "n1", t.TempDir(), c.store, "--credentials", c.path("nodes/n1"), "--pack-every", "1s")
	c.admin = c.path("admin")
	c.addresses = []string{address}
	c.good("cert", "issue", "--client", "app", "--tenant", "acme")
	for _, log := range []string{"acme.orders", "rival.plans"} {
		c.do(c.admin, "log create --n 1 --qw 1 --flush-age 1s "+log)
	}
	type listed struct {
		Ranges []struct{ Object string }
	}
	// The writers stay open, so that their records are archived by age and share a pack.
	var inputs []io.Writer
	for _, log := range []string{"acme.orders", "rival.plans"} {
		cmd := command(context.Background(), c.as(c.admin, "log append "+log)...)
		input, err := cmd.StdinPipe()
		noError(t, err)
		mustStart(t, cmd)
		inputs = append(inputs, input)
	}
	wait.For(t, "the logs share a pack", func() bool {
		for _, input := range inputs {
			_, err := io.WriteString(input, "record\n")
			noError(t, err)
		}
		theirs := c.do(c.admin, "archive ls rival.plans")
		for _, r := range jsonLines[listed](t, c.do(c.admin, "archive ls --json acme.orders"))[0].Ranges {
			if strings.Contains(theirs, r.Object) {
				return true
			}
		}
		return false
	})
	for _, acme := range []string{c.path("clients/app"), c.token("billing", "--tenant", "acme", "--ops", "read")} {
		hasAll(t, c.do(acme, "archive ls acme.orders"), "pack/")
		hasAll(t, c.do(acme, "archive verify --deep acme.orders"), "sound")
		for _, line := range []string{"archive ls", "archive verify"} {
			if out := c.do(acme, line); !strings.Contains(out, "acme.orders") || strings.Contains(out, "rival") {
				t.Errorf("%s:\n%s", line, out)
			}
			bad(t, c.try(acme, line+" rival.plans"), 1, "may not")
		}
	}
}

func TestTenantSeesItsOwnQuota(t *testing.T) {
	t.Parallel()
	c := &secureCluster{testCA: initCA(t), store: storeURL(t)}
	c.good("cert", "issue", "--node", "n1")
	dir := t.TempDir()
	first, _ := nodeProcess(t, "n1", dir, c.store, "--credentials", c.path("nodes/n1"))
	good(t, "", "tenant", "set", "--store", c.store, "acme", "--appends", "1234")
	good(t, "", "tenant", "set", "--store", c.store, "rival", "--appends", "5678")
	first.end(syscall.SIGTERM) // a start reads the policy at once
	_, address := nodeProcess(t, "n1", dir, c.store, "--credentials", c.path("nodes/n1"))
	c.addresses = []string{address}
	acme := c.token("billing", "--tenant", "acme", "--ops", "read")
	for _, line := range []string{"tenant show", "tenant show acme", "tenant show --json"} {
		if out := c.do(acme, line); !strings.Contains(out, "1234") || strings.Contains(out, "rival") {
			t.Errorf("%s:\n%s", line, out)
		}
	}
	bad(t, c.try(acme, "tenant show rival"), 1, "may not")
	hasAll(t, c.do(c.token("new", "--tenant", "newcomer"), "tenant show"), "newcomer", "no settings")
}
