package main_test

import (
	"encoding/json"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// These tests need no cluster. Those with nodes are in security_test.go.

// testCA is a CA directory from 'btrlog cert init'.
type testCA struct {
	t   *testing.T
	dir string
}

func initCA(t *testing.T) *testCA {
	t.Helper()
	ca := &testCA{t, filepath.Join(t.TempDir(), "ca")}
	ca.good("cert", "init")
	return ca
}

func (ca *testCA) path(name string) string { return filepath.Join(ca.dir, name) }

func (ca *testCA) good(args ...string) string {
	ca.t.Helper()
	return good(ca.t, "", append(args, "--ca", ca.dir)...)
}

func (ca *testCA) run(args ...string) result {
	ca.t.Helper()
	return run(ca.t, "", append(args, "--ca", ca.dir)...)
}

// token issues a token into a new directory, and returns the directory.
func (ca *testCA) token(name string, args ...string) string {
	ca.t.Helper()
	dir := filepath.Join(ca.t.TempDir(), name)
	ca.good(append([]string{"token", "issue", name, "--out", dir}, args...)...)
	return dir
}

// shownCredential is the JSON of 'cert show' and 'token inspect'.
type shownCredential struct {
	Path, Role, Subject, Tenant, Prefix, Ops, Class, Issuer, ID, Problem, Token string

	Hosts           []string
	Issued, Expires time.Time
	Verified        *bool
}

func jsonLines[T any](t *testing.T, text string) (all []T) {
	t.Helper()
	for line := range strings.Lines(text) {
		var one T
		if err := json.Unmarshal([]byte(line), &one); err != nil {
			t.Fatalf("%v in %q", err, line)
		}
		all = append(all, one)
	}
	return all
}

func (ca *testCA) show(path string) shownCredential {
	ca.t.Helper()
	return jsonLines[shownCredential](ca.t, ca.good("cert", "show", "--json", path))[0]
}

func hasAll(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(strings.Join(strings.Fields(text), " "), p) {
			t.Errorf("%q is missing in:\n%s", p, text)
		}
	}
}

// filesBelow returns the content of each file, by relative path.
func filesBelow(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	noError(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files[path] = textOf(t, filepath.Join(dir, path))
		}
		return err
	}))
	return files
}

func textOf(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	noError(t, err)
	return string(text)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestCertIssueAndShow(t *testing.T) {
	ca := initCA(t)
	ca.good("cert", "issue", "--node", "n1=10.0.0.1", "--node", "n2,n1=a.example")
	hasAll(t, ca.good("cert", "issue", "--client", "billing", "--tenant", "acme", "--prefix", "acme.o",
		"--ops", "append", "--class", "batch", "--life", "90d"), "client billing: append on logs named acme.o*")
	want := strings.Fields(`admin/ca.crt admin/tls.crt admin/tls.key ca.crt ca.key
		clients/billing/ca.crt clients/billing/tls.crt clients/billing/tls.key
		nodes/n1/ca.crt nodes/n1/tls.crt nodes/n1/tls.key nodes/n1/token.pub
		nodes/n2/ca.crt nodes/n2/tls.crt nodes/n2/tls.key nodes/n2/token.pub token.key token.pub`)
	if have := slices.Sorted(maps.Keys(filesBelow(t, ca.dir))); !slices.Equal(have, want) {
		t.Fatalf("the files are %v", have)
	}
	for _, name := range append(want, ".") {
		st, err := os.Stat(ca.path(name))
		noError(t, err)
		if (name == "." || strings.HasSuffix(name, ".key")) && st.Mode()&0o077 != 0 {
			t.Errorf("%s has mode %v", name, st.Mode())
		}
	}
	c := ca.show(ca.path("clients/billing"))
	if c.Tenant != "acme" || c.Prefix != "acme.o" || c.Ops != "append" || c.Class != "batch" || !*c.Verified ||
		c.Expires.Sub(c.Issued) != 90*24*time.Hour {
		t.Errorf("the client's certificate is %+v", c)
	}
	hasAll(t, ca.good("cert", "show"), "ca btrlog CA", "client admin rights admin on all logs",
		"node n1 hosts a.example, 10.0.0.1", "node n2", "id "+c.ID, "in 90 days", "verifies yes")

	other := initCA(t)
	res := other.run("cert", "show", ca.path("nodes/n1/tls.crt"))
	bad(t, res, 1, "not valid", "n1/tls.crt")
	hasAll(t, res.out, "verifies no:")
	noError(t, os.Rename(ca.path("nodes/n2/tls.key"), ca.path("nodes/n1/tls.key")))
	hasAll(t, run(t, "", "cert", "show", ca.path("nodes/n1")).out, "verifies no:", "private key does not match")
	bad(t, ca.run("cert", "show", ca.path("ca.key")), 1, "ca.key", "CERTIFICATE is missing")
}

func TestCertCommandsOverwriteNothingByAccident(t *testing.T) {
	ca, other := initCA(t), initCA(t)
	ca.good("cert", "issue", "--node", "n1")
	foreign := other.token("app", "--tenant", "acme")
	ca.good("token", "issue", "app", "--tenant", "acme", "--out", ca.path("clients/app"))
	before, foreignBefore := filesBelow(t, ca.dir), filesBelow(t, foreign)
	for _, c := range []struct {
		code       int
		args, want string
	}{
		{1, "cert init", "already has a CA"},
		{1, "cert issue --node n2 --node n1", "'btrlog cert renew'"},
		{1, "cert issue --node n2 --replace --out " + ca.dir, "signing keys"},
		{1, "cert issue --client app --ops read --replace", "holds a token"},
		{1, "token issue app --ops read --replace --out " + ca.path("admin"), "holds a certificate"},
		{1, "token issue app --ops read --out " + foreign, "another cluster"},
		{1, "cert rotate add " + foreign, "another cluster"},
		{1, "cert rotate switch", "'btrlog cert rotate add' first"},
		{1, "cert renew " + other.path("admin"), "was not issued by the CA"},
		{2, "cert issue", "either --node or --client"},
		{2, "cert issue --node ../n1", "--node"},
		{2, "cert issue --client ../c --ops read", "--client"},
		{2, "cert issue --node n2=a:4460", "without a port"},
		{2, "cert issue --node n2 --ops admin", "only for --client"},
		{2, "cert issue --node n2,n3 --out x", "one holder"},
		{2, "cert issue --client c", "no rights"},
		{2, "cert issue --client c --tenant= --ops read", "--tenant is empty"},
		{2, "cert issue --client c --tenant acme --ops admin", "whole cluster"},
		{2, "cert issue --client c --ops write", "not an operation"},
		{2, "cert issue --client c --ops read --life 0", "such as 30m"},
		{2, "token issue app --ops read --out=", "--out is empty"},
		{2, "cert renew", "--all"},
		{2, "cert rotate", "add, switch or drop"},
	} {
		bad(t, ca.run(strings.Fields(c.args)...), c.code, c.want)
	}
	if !maps.Equal(before, filesBelow(t, ca.dir)) || !maps.Equal(foreignBefore, filesBelow(t, foreign)) {
		t.Error("a refused command changed a file")
	}
	bad(t, run(t, "", "cert", "issue", "--node", "n1", "--ca", t.TempDir()), 1, "'btrlog cert init'")
}

func TestCertRenew(t *testing.T) {
	ca := initCA(t)
	ca.good("cert", "issue", "--node", "n1=10.0.0.1", "--life", "30d")
	dir, key := ca.path("nodes/n1"), ca.path("nodes/n1/tls.key")
	owner := max(os.Getuid(), 1) // as root, another user
	noError(t, os.Chown(key, owner, -1))
	noError(t, os.Chmod(key, 0o640))
	old, oldKey := ca.show(dir), textOf(t, key)
	hasAll(t, ca.good("cert", "renew", "--all"), "client admin: admin on all logs", "node n1")
	now := ca.show(dir)
	if now.ID == old.ID || textOf(t, key) == oldKey || !slices.Equal(now.Hosts, old.Hosts) ||
		now.Expires.Sub(now.Issued) != 30*24*time.Hour {
		t.Errorf("%+v became %+v", old, now)
	}
	st, err := os.Stat(key)
	noError(t, err)
	if uid := st.Sys().(*syscall.Stat_t).Uid; st.Mode() != 0o640 || int(uid) != owner {
		t.Errorf("the new key has mode %v and owner %d", st.Mode(), uid)
	}

	ca.good("cert", "issue", "--client", "brief", "--tenant", "acme", "--life", "1s")
	brief := ca.path("clients/brief")
	wait.For(t, "the certificate expires", func() bool {
		return strings.Contains(ca.run("cert", "show", brief).out, "expired at")
	})
	ca.good("cert", "renew", brief, "--life", "1h")
	if c := ca.show(brief); c.Tenant != "acme" || c.Ops != "read,append,create,trim,delete" {
		t.Errorf("the expired certificate became %+v", c)
	}
}

func TestTokenIssueAndInspect(t *testing.T) {
	ca := initCA(t)
	token := ca.good("token", "issue", "app", "--tenant", "acme", "--ops", "read", "--life", "3h")
	hasAll(t, good(t, token, "token", "inspect", "-", "--ca", ca.dir), "client app rights read on logs named acme.*",
		"in 3 hours", "verifies yes")
	hasAll(t, good(t, token, "token", "inspect", "-"), "client app", "verifies unknown")
	res := run(t, token, "token", "inspect", "-", "--ca", initCA(t).dir)
	bad(t, res, 1, "not valid: standard input")
	hasAll(t, res.out, "not signed with a key")

	dir := ca.token("app", "--prefix", "jobs-", "--audience", "prod")
	hasAll(t, ca.run("token", "inspect", dir).out, "verifies no:", "audience")
	first := jsonLines[shownCredential](t, ca.good("token", "inspect", dir, "--audience", "prod", "--json"))[0]
	second := jsonLines[shownCredential](t,
		ca.good("token", "issue", "app", "--ops", "read", "--out", dir, "--json"))[0]
	if !*first.Verified || first.Prefix != "jobs-" || second.ID == first.ID || second.Token != "" {
		t.Errorf("the tokens are %+v and %+v", first, second)
	}
	if st, err := os.Stat(filepath.Join(dir, auth.TokenFile)); err != nil || st.Mode() != 0o600 {
		t.Errorf("the token's file: %v, %v", st, err)
	}
	hasAll(t, ca.run("token", "issue", "app", "--ops", "read", "--life", "7d").err, "--token-max-life is at least 7d")
}

func TestSecretsStayOutOfMessages(t *testing.T) {
	ca := initCA(t)
	token := strings.TrimSpace(ca.good("token", "issue", "app", "--ops", "admin"))
	key := textOf(t, ca.path("ca.key"))
	for _, res := range []result{
		run(t, "", "token", "inspect", token),
		run(t, "", "token", "revoke", "--id", token),
		run(t, "", "log", "list", token),
		run(t, "", "log", "list", "--credentials", ca.path("admin"), "--token-file", token),
		runEnv(t, []string{"BTRLOG_TOKEN_FILE=" + token}, "", "log", "list"),
		runEnv(t, []string{"BTRLOG_TOKEN_FILE=" + token}, "", "config", "show"),
		run(t, "", "cert", "show", key),
		run(t, "", "log", "list", "--credentials", key),
	} {
		text := res.out + res.err
		if strings.Contains(text, token[len(token)-20:]) || strings.Contains(text, strings.Split(key, "\n")[1]) ||
			!strings.Contains(text, "[secret]") && !strings.Contains(text, "put it in a file") {
			t.Errorf("code %d: %s", res.code, text)
		}
	}
}

// Each step can be repeated, none can be skipped, and a CA that the user added stays trusted.
func TestRotationSteps(t *testing.T) {
	ca := initCA(t)
	ca.good("cert", "issue", "--node", "n1")
	outside := filepath.Join(t.TempDir(), "outside")
	ca.good("cert", "issue", "--client", "c", "--ops", "read", "--out", outside)
	oldCA, corporate := textOf(t, ca.path("ca.crt")), textOf(t, initCA(t).path("ca.crt"))
	noError(t, os.WriteFile(ca.path("ca.crt"), []byte(oldCA+corporate), 0o644))
	repeat := func(args ...string) {
		t.Helper()
		ca.good(args...)
		once := filesBelow(t, ca.dir)
		if ca.good(args...); !maps.Equal(once, filesBelow(t, ca.dir)) {
			t.Errorf("repeating %v changed a file", args)
		}
	}
	issuer := ca.show(outside).Issuer
	repeat("cert", "rotate", "add", outside)
	bad(t, ca.run("cert", "rotate", "drop"), 1, "'btrlog cert rotate switch' first")
	if ca.good("cert", "renew", outside); ca.show(outside).Issuer != issuer {
		t.Error("the new CA signs before the switch")
	}
	repeat("cert", "rotate", "switch")
	if ca.show(ca.path("nodes/n1")).Issuer == issuer {
		t.Error("the switch did not renew the node's certificate")
	}
	bad(t, ca.run("cert", "rotate", "add"), 1, "'btrlog cert rotate drop' first")
	bad(t, ca.run("cert", "rotate", "drop", outside), 1, "outside/tls.crt still needs the old CA")
	ca.good("cert", "rotate", "switch", outside)
	repeat("cert", "rotate", "drop", outside)
	bundle := textOf(t, filepath.Join(outside, "ca.crt"))
	if strings.Contains(bundle, oldCA) || !strings.Contains(bundle, corporate) || strings.Count(bundle, "BEGIN") != 2 {
		t.Errorf("the bundle is:\n%s", bundle)
	}

	old := ca.token("app", "--ops", "read")
	onNode := func(dir string) int { return run(t, "", "token", "inspect", dir, "--ca", ca.path("nodes/n1")).code }
	repeat("token", "rotate", "add")
	repeat("token", "rotate", "switch")
	fresh := ca.token("app", "--ops", "read")
	if onNode(old) != 0 || onNode(fresh) != 0 {
		t.Error("the node does not trust both token keys")
	}
	bad(t, ca.run("token", "rotate", "drop", old), 1, "still needs the old token key", "--force")
	repeat("token", "rotate", "drop", old, "--force")
	if onNode(old) != 1 || onNode(fresh) != 0 {
		t.Error("the node does not trust exactly the new token key")
	}
	for name := range filesBelow(t, ca.dir) {
		if strings.Contains(name, ".old.") || strings.Contains(name, ".next.") {
			t.Errorf("%s is left over", name)
		}
	}
}

// A wrong id would be listed as revoked, while the real credential kept working.
func TestRevokeRefusesWrongIDs(t *testing.T) {
	ca := initCA(t)
	bad(t, run(t, "", "token", "revoke", "--id", "billing"), 2, "too short", "--force")
	bad(t, run(t, "", "cert", "revoke", "--id", "5e0c1f7a9b"), 2, "too short")
	bad(t, run(t, "", "cert", "revoke", "--id", "token:"+strings.Repeat("a", 26)), 2, "'btrlog token revoke'")
	bad(t, run(t, "", "token", "revoke", ca.path("admin")), 2, "'btrlog cert revoke'")
	bad(t, run(t, "", "audit", "--action", "takeover"), 2, "take-over")
}
