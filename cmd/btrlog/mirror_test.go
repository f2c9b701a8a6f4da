package main_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// between completes a command of the mirror for two clusters, each with its own authority.
func between(from, to *secureCluster, line string) []string {
	return append(from.as(from.admin, "mirror "+line),
		"--to-nodes", strings.Join(to.addresses, ","), "--to-credentials", to.admin)
}

// move runs a command that reports its progress on standard error.
func move(t *testing.T, from, to *secureCluster, line string) {
	t.Helper()
	if res := run(t, "", between(from, to, line)...); res.code != 0 {
		t.Fatalf("%s exits with %d: %s", line, res.code, res.err)
	}
}

func awaitRecords(t *testing.T, c *secureCluster, keys, want string) {
	t.Helper()
	wait.For(t, "the records "+want, func() bool {
		return c.try(c.admin, "log cat acme.orders --lines --key-file "+keys).out == want
	})
}

// The mirror gets no keys, and the commands are those of docs/REGIONS.md.
func TestMirrorBetweenSecureClusters(t *testing.T) {
	t.Parallel()
	east, west := startSecure(t), startSecure(t)
	keys := filepath.Join(t.TempDir(), "keys")
	good(t, "", "key", "new", keys)
	add := func(c *secureCluster, record string) result {
		return run(t, record+"\n", c.as(c.admin, "log append acme.orders --key-file "+keys)...)
	}
	east.do(east.admin, "tenant set acme --logs 5")
	east.do(east.admin, "log create acme.orders --key-file "+keys)
	bad(t, run(t, "", east.as(east.admin, "mirror run")...), 2, "--to-nodes")
	mirror := mustStart(t, command(context.Background(), between(east, west, "run --scan-every 1s")...))
	add(east, "tea")
	awaitRecords(t, west, keys, "tea\n")
	bad(t, add(west, "refused"), 2, "read-only", east.addresses[0])
	checkReadiness(t, east, west, keys)
	checkDeletion(t, east, west)

	bad(t, west.try(west.admin, "mirror status nosuch"), 1, "nosuch")
	hasAll(t, run(t, "", between(west, east, "switch")...).out, "Nothing was moved")
	move(t, east, west, "switch")
	bad(t, add(east, "refused"), 2, "read-only", west.addresses[0])
	add(west, "cake")
	move(t, west, east, "switch")
	awaitRecords(t, east, keys, "tea\ncake\n")

	mirror.end(syscall.SIGTERM)
	add(east, "stranded")
	bad(t, west.try(west.admin, "mirror promote"), 2, "--accept-loss")
	hasAll(t, west.try(west.admin, "mirror promote --accept-loss").out, "acme.orders 2 10000000000003", "NOT fenced")
	hasAll(t, west.try(west.admin, "log cat acme.orders --from 3 --key-file "+keys).err, "has given them up")
	if res := west.try(west.admin, "mirror promote --accept-loss nosuch"); res.code != 1 ||
		strings.Contains(res.err, "again") {
		t.Errorf("the promotion of a missing log exits with %d: %s", res.code, res.err)
	}
	saved := t.TempDir()
	move(t, west, east, "rejoin --save "+saved)
	files, _ := filepath.Glob(saved + "/*") // the pattern is valid
	if len(files) != 1 {
		t.Fatalf("the rejoin has saved %v", files)
	}
	hasAll(t, good(t, "", "log", "export", "--read", files[0], "--key-file", keys), "stranded")
	bad(t, add(east, "refused"), 2, "read-only")
}

// checkDeletion frees the name of a deleted log's copy, as the runbook says.
func checkDeletion(t *testing.T, east, west *secureCluster) {
	line := recipe.Take(t, "docs/runbooks/mirror-behind.md", "log delete", "NAME", "acme.late")
	line = strings.TrimPrefix(line, "btrlog ")
	bad(t, west.try(west.admin, line), 2, "read-only")
	east.do(east.admin, line)
	wait.For(t, "the mirror to notice", func() bool {
		return strings.Contains(west.do(west.admin, "mirror status"), "copy of a deleted log")
	})
	west.do(west.admin, line)
}

// checkReadiness gives the second region what it lacks, one thing after the other.
func checkReadiness(t *testing.T, east, west *secureCluster, keys string) {
	wantProblems := func(flags string, problems ...string) {
		t.Helper()
		res := run(t, "", between(east, west, "check "+flags)...)
		if res.code != 1 {
			t.Errorf("check %s exits with %d", flags, res.code)
		}
		hasAll(t, res.out, problems...)
	}
	wantProblems("", "policy PROBLEM", "give --program-credentials", "needs the key ring")
	west.do(west.admin, "tenant set acme --logs 5")
	stale := keys + ".stale"
	if err := os.Link(keys, stale); err != nil {
		t.Fatal(err)
	}
	good(t, "", "key", "rotate", "--prepare", keys)
	good(t, "", "key", "rotate", keys)
	wantProblems("--program-credentials "+east.token("shop", "--tenant", "acme"), "policy ok", "credentials PROBLEM")
	wantProblems("--program-credentials "+west.token("shop", "--tenant", "other"), "none of the credentials")

	// The quotes are those of a configuration file that was pasted.
	flags := `--program-credentials "` + west.token("shop", "--tenant", "acme") + `" --program-key-file `
	wait.For(t, "a check without problems", func() bool {
		return run(t, "", between(east, west, "check "+flags+`"`+stale+`"`)...).code == 0
	})
	good(t, "", east.as(east.admin, "log create acme.late --key-file "+keys)...)
	good(t, "late\n", east.as(east.admin, "log append acme.late --key-file "+keys)...)
	wait.For(t, "the new key to be missed", func() bool {
		res := run(t, "", between(east, west, "check "+flags+stale)...)
		return strings.Contains(res.out, "copy the present key file")
	})
	// The key is missed as soon as the copy exists, which may be before it is complete.
	wait.For(t, "a check without problems", func() bool {
		res := run(t, "", between(east, west, "check "+flags+keys)...)
		hasAll(t, res.out, "keys ok")
		return res.code == 0
	})
}
