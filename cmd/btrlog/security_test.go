package main_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// secureCluster is three node processes that require credentials.
type secureCluster struct {
	*testCA
	store, admin string
	addresses    []string
	processes    []*background
}

// startSecure follows the set-up in 'btrlog cert --help'.
func startSecure(t *testing.T) *secureCluster {
	t.Helper()
	c := &secureCluster{testCA: initCA(t), store: storeURL(t)}
	c.admin = c.path("admin")
	c.good("cert", "issue", "--node", "n1", "--node", "n2", "--node", "n3")
	for _, id := range []string{"n1", "n2", "n3"} {
		p, address := nodeProcess(t, id, t.TempDir(), c.store, "--credentials", c.path("nodes/"+id))
		c.addresses, c.processes = append(c.addresses, address), append(c.processes, p)
	}
	return c
}

// as completes a command line, so that it connects with the given credentials.
func (c *secureCluster) as(credentials, line string) []string {
	return append(strings.Fields(line), "--nodes", strings.Join(c.addresses, ","), "--credentials", credentials)
}

func (c *secureCluster) do(credentials, line string) string {
	c.t.Helper()
	return good(c.t, "", c.as(credentials, line)...)
}

func (c *secureCluster) try(credentials, line string) result {
	c.t.Helper()
	return run(c.t, "", c.as(credentials, line)...)
}

// await waits until every node admits the credentials, if refusal is empty. Otherwise it waits
// until every node refuses them with that text.
func (c *secureCluster) await(credentials, refusal string) {
	c.t.Helper()
	for _, address := range c.addresses {
		wait.For(c.t, fmt.Sprintf("%s answers %s with %q", address, credentials, refusal), func() bool {
			res := run(c.t, "", "log", "list", "--nodes", address, "--credentials", credentials)
			return (res.code == 0) == (refusal == "") && strings.Contains(res.err, refusal)
		})
	}
}

func TestSecureSetUp(t *testing.T) {
	t.Parallel()
	c := startSecure(t)
	hasAll(t, c.processes[0].Stdout(), "auth required")
	hasAll(t, c.do(c.admin, "cluster status --check"), "none under-protected")
	acme, rival := c.token("billing", "--tenant", "acme"), c.token("spy", "--tenant", "rival")

	// A tenant can use every log command on its own logs.
	c.do(acme, "log create acme.orders")
	hasAll(t, good(t, "a\nb\nc\n", c.as(acme, "log append acme.orders")...), "3 records")
	c.do(rival, "log create rival.plans")
	for _, step := range [][2]string{
		{"log list", "acme.orders"},
		{"log info acme.orders", "tail 3"},
		{"log cat --lines acme.orders", "a b c"},
		{"log follow --lines --from 2 --count 2 acme.orders", "b c"},
		{"log export acme.orders --output " + filepath.Join(t.TempDir(), "export"), ""},
		{"log set --retain 1GiB --yes acme.orders", "1 GiB"},
		{"log trim --before 2 acme.orders", "LSN 1"},
		{"log fence acme.orders", "tail is LSN 3"},
		{"log replace --node n3=n3 acme.orders", "is on n1, n2, n3"},
		{"log recover acme.orders", "acme.orders"},
		{"nodes", "required"},
	} {
		res := c.try(acme, step[0])
		if hasAll(t, res.out, step[1]); res.code != 0 || strings.Contains(res.out, "rival") {
			t.Errorf("%s: %+v", step[0], res)
		}
	}
	hasAll(t, run(t, "", append(c.as(acme, "__complete log cat"), "")...).out, "acme.orders")

	// Others get an error that says what to do.
	bad(t, c.try("", "log list"), 1, "--credentials")
	bad(t, run(t, "", "cluster", "status", "--store", c.store), 1, "cannot query the nodes", "--credentials")
	bad(t, c.try(initCA(t).path("admin"), "log list"), 1, "not a trusted log node", "ca.crt is this cluster's")
	bad(t, c.try(c.dir, "log list"), 2, "is a CA directory")
	for _, line := range []string{
		"log cat acme.orders", "log delete --yes acme.orders", "log create acme.x", "cluster status", "audit",
		"tenant show acme", "tenant set rival --appends 0", "token revoke --force --id x",
	} {
		res := c.try(rival, line)
		bad(t, res, 1, `"spy" may not`, "'btrlog token inspect "+rival+"' shows your rights")
		if strings.Count(res.err, "denied") > 1 || strings.Contains(res.err, "objstore") {
			t.Errorf("%s: the error repeats itself: %s", line, res.err)
		}
	}
	readOnly := c.token("report", "--tenant", "acme", "--ops", "read")
	bad(t, run(t, "d\n", c.as(readOnly, "log append acme.orders")...), 1, "nothing was appended", "shows your rights")
	bad(t, run(t, "", "cluster", "retire", "n3", "--store", c.store), 1, "this node requires TLS")

	// The commands that send requests of their own.
	c.do(c.admin, "archive ls")
	c.do(c.admin, "archive verify")
	c.do(c.admin, "archive gc")
	c.do(c.admin, "cluster finalize")
	bad(t, c.try(c.admin, "archive gc --yes"), 2, "--yes needs --store")
	good(t, "", "archive", "gc", "--yes", "--store", c.store, "--credentials", c.admin)
	bad(t, c.try(c.admin, "cluster retire n3"), 1, "node n3 answers")
	measure := []string{"cost", "--measure", c.addresses[0], "--for", "1ms"}
	hasAll(t, runEnv(t, []string{"BTRLOG_CREDENTIALS=" + c.admin}, "", measure...).out, "MEASURED")
	bad(t, run(t, "", measure...), 1, "refused", "--credentials")

	// A token file overrides the directory's certificate. Both can be in the configuration file.
	config := filepath.Join(t.TempDir(), "btrlog.conf")
	noError(t, os.WriteFile(config, fmt.Appendf(nil, "nodes = %s\ncredentials = %s\ntoken-file = %s/token\n",
		c.addresses[0], c.admin, rival), 0o600))
	if out := good(t, "", "log", "list", "--config", config); strings.Contains(out, "acme") ||
		!strings.Contains(out, "rival.plans") {
		t.Errorf("the token file was not used:\n%s", out)
	}
	c.do(acme, "log delete --yes acme.orders")
	checkAudit(t, c)
}

// checkAudit examines the events of TestSecureSetUp.
func checkAudit(t *testing.T, c *secureCluster) {
	events := jsonLines[audit.Event](t, c.do(c.admin, "audit --json --since 1h --log acme.orders --subject billing"))
	var actions []string
	for _, e := range events {
		if e.Log != "acme.orders" || e.Tenant != "acme" {
			t.Errorf("the filters let %+v pass", e)
		}
		if slices.Contains([]string{"create", "trim", "delete"}, e.Action) {
			actions = append(actions, e.Action)
		}
	}
	if !slices.Equal(actions, []string{"create", "trim", "delete"}) ||
		!slices.IsSortedFunc(events, func(a, b audit.Event) int { return a.Time.Compare(b.Time) }) {
		t.Fatalf("the events are %+v", events)
	}
	hasAll(t, c.do(c.admin, "audit --tenant rival --action create"), "create rival.plans spy token:")
	_, id, _ := strings.Cut(events[0].Credential, ":")
	hasAll(t, c.do(c.admin, "audit --id "+id), "acme.orders")
	for _, filter := range []string{"--until 1h", "--since 2999-01-01", "--tenant rival --id " + id} {
		hasAll(t, c.do(c.admin, "audit "+filter), "no events")
	}
	c.processes[2].end(syscall.SIGTERM)
	res := c.try(c.admin, "audit")
	bad(t, res, 1, "events of some nodes are missing: n3: ")
	hasAll(t, res.out, "n1 promise acme.orders", "n2 promise acme.orders")
}

// One writer and one follower keep running while the CA and the token key are replaced.
func TestRotationWithOpenClients(t *testing.T) {
	t.Parallel()
	c := startSecure(t)
	reader := c.path("clients/reader")
	issueToken := func() { c.good("token", "issue", "reader", "--tenant", "acme", "--out", reader) }
	issueToken()
	c.good("cert", "issue", "--client", "writer", "--tenant", "acme")
	writer := c.path("clients/writer")
	c.do(writer, "log create acme.log")
	snapshot := func(dir string) string {
		copied := filepath.Join(t.TempDir(), "copy")
		noError(t, os.CopyFS(copied, os.DirFS(dir)))
		return copied
	}

	cmd := command(context.Background(), c.as(writer, "log append acme.log")...)
	input, err := cmd.StdinPipe()
	noError(t, err)
	appender := mustStart(t, cmd)
	follower := mustStart(t, command(context.Background(), c.as(reader, "log follow --lines --from 1 acme.log")...))
	want := ""
	pass := func(record string) {
		t.Helper()
		want += record + "\n"
		_, err := io.WriteString(input, record+"\n")
		noError(t, err)
		wait.For(t, record+" arrives", func() bool {
			return follower.Stdout() == want || follower.Exited() || appender.Exited()
		})
		if follower.Stdout() != want {
			t.Fatalf("at %q: writer %q, follower %q", record, appender.Stderr(), follower.Stderr())
		}
	}
	pass("before")

	// An operator takes a while to copy files. Here, each step waits until the nodes have reloaded.
	c.good("cert", "rotate", "add")
	c.good("token", "rotate", "add")
	oldCertificate, oldToken := snapshot(writer), snapshot(reader)
	ahead := &testCA{t, snapshot(c.dir)}
	ahead.good("cert", "rotate", "switch")
	ahead.good("token", "rotate", "switch")
	c.await(ahead.path("admin"), "")
	c.await(ahead.token("probe", "--ops", "read"), "")
	pass("added")

	onlyOldCA := snapshot(writer)
	first, _, _ := strings.Cut(textOf(t, c.path("ca.crt")), "-----END CERTIFICATE-----")
	noError(t, os.WriteFile(filepath.Join(onlyOldCA, "ca.crt"), []byte(first+"-----END CERTIFICATE-----\n"), 0o644))
	c.good("cert", "rotate", "switch")
	c.good("token", "rotate", "switch")
	issueToken()
	c.await(onlyOldCA, "not a trusted log node")
	c.await(oldCertificate, "")
	c.await(oldToken, "")
	pass("switched")

	c.good("cert", "rotate", "drop")
	c.good("token", "rotate", "drop")
	c.await(oldCertificate, "not valid under ca.crt")
	c.await(oldToken, "not signed with a key")
	pass("dropped")
	noError(t, input.Close())
	hasAll(t, appender.wait().out, "appended 4 records")
	c.do(c.admin, "cluster status --check")
}

func TestRevocation(t *testing.T) {
	t.Parallel()
	c := startSecure(t)
	c.good("cert", "issue", "--client", "laptop", "--tenant", "acme")
	laptop := c.path("clients/laptop")
	stolen, innocent := c.token("stolen", "--tenant", "acme"), c.token("innocent", "--tenant", "acme")
	leaked, unpaid := c.token("leaked", "--tenant", "leaky"), c.token("unpaid", "--tenant", "late")
	c.do(stolen, "log create acme.log")
	good(t, "a\n", c.as(innocent, "log append acme.log")...)
	follower := mustStart(t, command(context.Background(), c.as(stolen, "log follow --lines --from 1 acme.log")...))
	_, err := follower.firstLine()
	noError(t, err)

	hasAll(t, c.do(c.admin, "token revoke --reason pasted "+stolen), ": revoked")
	hasAll(t, c.do(c.admin, "token revoke "+stolen), ": already revoked")
	serial := c.show(laptop).ID
	hasAll(t, c.do(c.admin, "cert revoke --id 00:"+strings.ToUpper(serial)), serial+": revoked")
	hasAll(t, c.do(c.admin, "cert revoke --id certificate:"+serial), serial+": already revoked") // as audit prints it
	hasAll(t, c.do(c.admin, "tenant set leaky --revoke-issued"), "are revoked")
	replacement := c.token("leaked", "--tenant", "leaky")
	hasAll(t, c.do(c.admin, "tenant set late --disable"), "disabled")
	bad(t, c.try(c.admin, "cert revoke "+c.admin), 1, "connects with certificate", "nothing was changed")
	bad(t, c.try(c.admin, "cert revoke "+c.path("ca.crt")), 1, "'btrlog cert rotate'")
	bad(t, c.try(c.admin, "cert revoke --force --id xyz"), 2, "hexadecimal")
	bad(t, c.try(c.admin, "cert revoke --undo --prune"), 2, "name a certificate")
	c.await(unpaid, "is disabled")
	c.await(stolen, "was revoked")
	c.await(laptop, "was revoked")
	c.await(leaked, "were revoked")
	c.await(innocent, "")
	c.await(replacement, "")
	bad(t, follower.wait(), 1, "was revoked")

	key, err := auth.ParseTokenKey([]byte(textOf(t, c.path("token.key"))))
	noError(t, err)
	expired, err := auth.SignToken(key, "old", "btrlog", auth.Grant{Ops: auth.Read},
		time.Now().Add(-3*time.Hour), time.Hour)
	noError(t, err)
	good(t, expired, c.as(c.admin, "token revoke - --force --id unknown-expiry")...)
	type entry struct{ ID, Reason, Outcome string }
	pruned := jsonLines[entry](t, c.do(c.admin, "token revoke --prune --json"))
	left := jsonLines[entry](t, c.do(c.admin, "token revoke --list --json"))
	if len(pruned) != 1 || len(left) != 2 || left[0].Reason != "pasted" || left[1].ID != "unknown-expiry" {
		t.Errorf("pruned %+v, left %+v", pruned, left)
	}
	hasAll(t, c.do(c.admin, "cert revoke --list"), serial)
	hasAll(t, c.do(c.admin, "audit --subject admin"), "revoked certificate "+serial)

	// Whoever has the store needs no credentials. That is the way back from a lock-out.
	hasAll(t, good(t, "", "cert", "revoke", "--undo", laptop, "--store", c.store), "no longer revoked")
	c.do(c.admin, "tenant set late --enable")
	c.await(unpaid, "")
	c.await(laptop, "")
}

func TestTenantSettings(t *testing.T) {
	on := func(line string) []string { return append(strings.Fields(line), "--nodes", sharedNodes(t)) }
	name := fmt.Sprintf("t%d", time.Now().UnixNano()) // a tenant cannot be removed
	set := func(flags string) []string { return on("tenant set " + name + " " + flags) }
	hasAll(t, good(t, "", on("tenant show "+name)...), "no settings")
	good(t, "", set("--appends 100 --bytes 1MiB --opens 5 --read-bytes 2MiB --logs 7 --unarchived 1GiB --disable")...)
	good(t, "", set("--class batch --appends 10")...)
	good(t, "", set("--class batch --bytes 1KiB")...)
	good(t, "", set("--class gone --opens 1")...)
	good(t, "", set("--opens 0 --remove-class gone")...)
	want := auth.Tenant{
		Rates:   auth.Rates{Appends: 100, Bytes: 1 << 20, ReadBytes: 2 << 20},
		Classes: map[string]auth.Rates{"batch": {Appends: 10, Bytes: 1 << 10}},
		Logs:    7, UnarchivedBytes: 1 << 30, Disabled: true,
	}
	have := jsonLines[auth.Tenant](t, good(t, "", on("tenant show --json "+name)...))
	if have[0].String() != want.String() {
		t.Errorf("have %v, want %v", have, want)
	}
	hasAll(t, good(t, "", on("tenant show")...), name+" (default) 100 1 MiB - 2 MiB 7 1 GiB disabled",
		name+" batch 10 1 KiB - -")

	hasAll(t, run(t, "", set("--unarchived 31MiB")...).err, "below two segments of a new log (32 MiB)")
	good(t, "", onShared(t, "create", "--segment", "1MiB", name+".small")...)
	deleteAfter(t, name+".small")
	good(t, "", set("--unarchived 2MiB")...)
	hasAll(t, run(t, "", set("--unarchived 1MiB")...).err, "of log "+name+".small (2 MiB)")

	bad(t, run(t, "", set("--remove-class gone")...), 1, "has no class gone")
	for flags, want := range map[string]string{
		"": "nothing to change", "--appends -1": "0 (no limit)", "--disable --enable": "cannot be combined",
		"--class batch --logs 1": "whole tenant", "--class= --appends 1": "--class", "--bytes 2PiB": "are allowed",
	} {
		bad(t, run(t, "", set(flags)...), 2, want)
	}
	bad(t, run(t, "", on("tenant set a.b --appends 1")...), 2, "letters, digits")
}

// A tenant above its quota is slowed down, but its commands succeed.
func TestCommandsRideOutQuotas(t *testing.T) {
	t.Parallel()
	ca, store := initCA(t), storeURL(t)
	ca.good("cert", "issue", "--node", "n1")
	_, address := nodeProcess(t, "n1", t.TempDir(), store, "--credentials", ca.path("nodes/n1"))
	c := &secureCluster{testCA: ca, admin: ca.path("admin"), addresses: []string{address}}
	acme, probe := c.token("app", "--tenant", "acme"), c.token("probe", "--tenant", "probe")
	c.do(acme, "log create --n 1 --window 1 acme.log")
	c.do(c.admin, "tenant set acme --bytes 100KiB --opens 1 --read-bytes 100KiB")
	c.do(c.admin, "tenant set probe --disable")
	c.await(probe, "is disabled") // the node now has the quota too

	// The first record uses up both quotas for longer than the client alone would wait.
	records := strings.Repeat("x", 550<<10) + "\ny\n"
	hasAll(t, good(t, records, c.as(acme, "log append --timeout 3s acme.log")...), "2 records")
	for range 2 {
		if c.do(acme, "log follow --timeout 3s --lines --from 1 --count 2 acme.log") != records {
			t.Error("the follower printed other records")
		}
	}
}

func TestWeakNodesAreNamed(t *testing.T) {
	t.Parallel()
	ca, store := initCA(t), storeURL(t)
	node := func(flags string) result {
		return run(t, "", append(strings.Fields(flags), "--id", "n1", "--dir", t.TempDir(), "--store", store)...)
	}
	bad(t, node("node --listen 0.0.0.0:0 --advertise 127.0.0.1"), 1, "'btrlog cert init'", "--insecure")
	bad(t, node("node --auth transitional"), 2, "needs --credentials")
	bad(t, node("node --auth off --credentials x"), 2, "required or transitional")
	bad(t, node("node --insecure --credentials x"), 2, "cannot be combined")
	bad(t, node("node --listen 127.0.0.1:0 --credentials "+ca.path("admin")), 1, "not to node n1")

	// The certificate of n2 was issued 330 days ago.
	ca.good("cert", "issue", "--node", "n2")
	signer, err := auth.LoadAuthority([]byte(textOf(t, ca.path("ca.crt"))), []byte(textOf(t, ca.path("ca.key"))))
	noError(t, err)
	cert, key, err := signer.Issue(auth.Request{Subject: "n2", Node: true, Life: 340 * 24 * time.Hour},
		time.Now().Add(-330*24*time.Hour))
	noError(t, err)
	noError(t, os.WriteFile(ca.path("nodes/n2/tls.crt"), cert, 0o644))
	noError(t, os.WriteFile(ca.path("nodes/n2/tls.key"), key, 0o600))
	auditLog := filepath.Join(t.TempDir(), "events")
	n1, _ := nodeProcess(t, "n1", t.TempDir(), store, "--insecure")
	n2, address := nodeProcess(t, "n2", t.TempDir(), store, "--credentials", ca.path("nodes/n2"),
		"--auth", "transitional", "--token-audience", "prod", "--token-max-life", "1h", "--audit-log", auditLog)
	hasAll(t, n1.Stdout(), "auth insecure; WARNING: runs with --insecure")
	hasAll(t, n2.Stdout(), "auth transitional; WARNING: runs with --auth transitional", "valid only until")
	for _, args := range [][]string{{"nodes"}, {"cluster", "status"}} {
		args = append(args, "--nodes", address)
		hasAll(t, good(t, "", args...), "n1: runs with --insecure", "n2: runs with --auth transitional",
			"n2: the certificate in")
		hasAll(t, good(t, "", append(args, "--json")...), `"auth":"insecure"`, `"auth":"transitional"`,
			`"security_warnings":["the certificate in`)
		hasAll(t, good(t, "", append(args, "--credentials", ca.path("admin"))...), "n1: the node does not use TLS")
	}
	good(t, "", "log", "create", "--n", "2", "small", "--store", store) // or two nodes would fail the check
	check := func() result { return run(t, "", "cluster", "status", "--check", "--nodes", address) }
	bad(t, check(), 1, "credentials of 1 node need attention")
	ca.good("cert", "renew", ca.path("nodes/n2"))
	wait.For(t, "n2 uses its new certificate", func() bool { return check().code == 0 })

	create := func(flags ...string) result {
		dir := ca.token("app", append(flags, "--tenant", "acme")...)
		return run(t, "", "log", "create", "--n", "1", "acme.log", "--nodes", address, "--credentials", dir)
	}
	bad(t, create("--life", "1h"), 1, "audience")
	bad(t, create("--audience", "prod"), 1, "at most 1h")
	hasAll(t, create("--life", "1h", "--audience", "prod").out, "created log")
	hasAll(t, textOf(t, auditLog), `"log":"acme.log"`)
}

func TestDevSecure(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "dev")
	p := mustStart(t, command(context.Background(), "dev", "--secure", "--dir", dir, "--nodes", "1",
		"--listen", "127.0.0.1:0", "--segment-file", "32MiB"))
	wait.For(t, "dev is ready", func() bool { return strings.Contains(p.Stdout(), "Ctrl-C") || p.Exited() })
	hasAll(t, p.Stdout(), "Credentials: btrlog.Credentials{Dir: ", "token issue app --ca "+dir+"/ca")
	m := regexp.MustCompile(`export (\S+)\n +btrlog log --nodes (\S+) create`).FindStringSubmatch(p.Stdout())
	if m == nil {
		t.Fatalf("dev printed %q, %q", p.Stdout(), p.Stderr())
	}
	create := []string{"log", "--nodes", m[2], "create", "--n", "1", "acme.log"}
	bad(t, run(t, "", create...), 1, "--credentials")
	hasAll(t, runEnv(t, m[1:2], "", create...).out, "created log")
	app := (&testCA{t, filepath.Join(dir, "ca")}).token("app", "--tenant", "acme")
	if res := p.end(syscall.SIGTERM); res.code != 0 {
		t.Fatalf("dev ended with %+v", res)
	}
	again := mustCluster(t, dir, "--secure") // the CA stays, so the token is still valid
	hasAll(t, good(t, "", "log", "list", "--nodes", again.nodes(), "--credentials", app), "acme.log")
}
