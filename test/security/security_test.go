package security_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func tenant(name string) auth.Grant { return auth.Grant{Tenant: name, Ops: auth.AnyOnLog} }

// token returns a new credentials directory.
func token(c *cluster.Cluster, subject string, g auth.Grant) string {
	return c.CA.Token(c.T.TempDir(), subject, g, time.Hour)
}

// through makes a client use the nodes alone, with the credentials in dir.
func through(c *cluster.Cluster, dir string) func(*btrlog.Config) {
	return func(cfg *btrlog.Config) {
		cfg.Store, cfg.Credentials = nil, btrlog.Credentials{Dir: dir}
		for _, name := range cluster.Three {
			cfg.Nodes = append(cfg.Nodes, c.Address(name))
		}
	}
}

func tenantWriter(c *cluster.Cluster, dir, log string) (*btrlog.Client, *btrlog.Writer) {
	client := c.Client(through(c, dir))
	c.Create(client, log, btrlog.LogOptions{})
	return client, c.Writer(client, log)
}

// setPolicy returns when all nodes have applied the change.
func setPolicy(c *cluster.Cluster, change func(*auth.Policy)) {
	c.T.Helper()
	p, err := c.Catalog().UpdatePolicy(cluster.Patient(c.T), func(p *auth.Policy) error { change(p); return nil })
	if err != nil {
		c.T.Fatal(err)
	}
	for _, n := range c.Nodes {
		wait.For(c.T, "the node applies the policy", func() bool {
			return n.Status().Security.PolicyRevision == p.Revision
		})
	}
}

func requestOf(c *cluster.Cluster, client *http.Client, name, method, path string, body []byte, header ...string) (int,
	string) {
	c.T.Helper()
	req, err := http.NewRequest(method, "http://"+c.Address(name)+path, bytes.NewReader(body))
	if err != nil {
		c.T.Fatal(err)
	}
	for pair := range slices.Chunk(header, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	resp, err := client.Do(req)
	if err != nil {
		c.T.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

// sealedOnly appends until a series of records has needed no HTTP request.
func sealedOnly(c *cluster.Cluster, w *btrlog.Writer) {
	c.T.Helper()
	sealed := 0 // not in a row: on a busy machine, a late reply sends the next appends by HTTP too
	wait.For(c.T, "appends travel as packets", func() bool {
		before := c.ByHTTP()
		if cluster.Fill(c.T, w, 1); c.ByHTTP() == before {
			sealed++
		}
		return sealed == 10
	})
}

func wantDenied(t *testing.T, what string, err error, says string) {
	t.Helper()
	if !errors.Is(err, btrlog.ErrDenied) || !strings.Contains(err.Error(), says) {
		t.Errorf("%s: got %v, want ErrDenied that says %q", what, err, says)
	}
}

// A tenant reads its own records from a pack that also holds another tenant's.
func TestTenantsShareAPack(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t, func(cfg *node.Config) { cfg.PackEvery = 100 * time.Millisecond })
	ctx := cluster.Patient(t)
	var writers []*btrlog.Writer
	var readers []*btrlog.Reader
	for _, name := range []string{"acme", "other"} {
		client := c.Client(through(c, token(c, "db", tenant(name))))
		c.Create(client, name+".orders", btrlog.LogOptions{Nodes: []string{"n1"}, FlushAge: 500 * time.Millisecond})
		cold, err := client.OpenArchiveReader(ctx, name+".orders")
		if err != nil {
			t.Fatal(err)
		}
		writers, readers = append(writers, c.Writer(client, name+".orders")), append(readers, cold)
	}
	var last btrlog.LSN
	wait.For(t, "both logs are due at once", func() bool { // a lone range gets its own object
		for _, w := range writers {
			last = cluster.Fill(t, w, 20)
		}
		for _, r := range readers {
			wait.For(t, "the records are archived", func() bool { tail, _ := r.Tail(ctx); return tail == last })
		}
		packs, _ := c.Store.List(ctx, "pack/", "", 0)
		return len(packs.Objects) > 0
	})
	for _, r := range readers {
		cluster.Check(t, r, 1, last)
	}
}

// A tenant can do everything to its own logs, and nothing to other logs.
func TestTenantsAreApart(t *testing.T) {
	t.Parallel()
	c, ctx := cluster.NewSecure(t), cluster.Patient(t)
	acme, w := tenantWriter(c, token(c, "billing", tenant("acme")), "acme.orders")
	cluster.Fill(t, w, 20)
	other, w := tenantWriter(c, c.CA.Client(t.TempDir(), "shop", tenant("other")), "other.orders")
	cluster.Fill(t, w, 20)

	var names []string
	for info, err := range acme.Logs(ctx, "") {
		names = append(names, fmt.Sprint(info.Name, err))
	}
	if !slices.Equal(names, []string{"acme.orders<nil>"}) {
		t.Errorf("the tenant lists %v", names)
	}
	for _, log := range []string{"other.orders", "other.missing"} { // the errors must not tell them apart
		says := fmt.Sprintf(`"billing" may not use log %q`, log)
		_, err := acme.Info(ctx, log)
		wantDenied(t, "info", err, says)
		_, err = acme.Create(ctx, log, btrlog.LogOptions{})
		wantDenied(t, "create", err, says)
		_, err = acme.OpenWriter(ctx, log, btrlog.WriterOptions{})
		wantDenied(t, "open writer", err, says)
		_, err = acme.OpenReader(ctx, log)
		wantDenied(t, "open reader", err, says)
		wantDenied(t, "trim", acme.Trim(ctx, log, 2), says)
		wantDenied(t, "delete", acme.Delete(ctx, log), says)
	}
	reader := c.Client(through(c, token(c, "report", auth.Grant{Tenant: "acme", Ops: auth.Read})))
	cluster.Check(t, c.Reader(reader, "acme.orders"), 1, 20)
	_, err := reader.OpenWriter(ctx, "acme.orders", btrlog.WriterOptions{})
	wantDenied(t, "a reader opens a writer", err, "its token allows read on logs named acme.*")

	cluster.Fill(t, c.Writer(acme, "acme.orders"), 1)
	if err := errors.Join(acme.Trim(ctx, "acme.orders", 5), acme.Delete(ctx, "acme.orders")); err != nil {
		t.Fatal(err)
	}
	cluster.Check(t, c.Reader(other, "other.orders"), 1, 20)

	admin := cluster.HTTPClient(t, token(c, "root", auth.Grant{Ops: auth.Admin}))
	var actions []string
	wait.For(t, "the audit log shows four promises", func() bool { // nodes write them in the background
		var events []audit.Event
		for _, name := range cluster.Three {
			_, text := requestOf(c, admin, name, http.MethodGet, node.AuditPath, nil)
			for line := range strings.Lines(text) {
				var e audit.Event
				if err := json.Unmarshal([]byte(line), &e); err != nil {
					t.Fatalf("%q: %v", line, err)
				}
				events = append(events, e)
			}
		}
		slices.SortStableFunc(events, func(a, b audit.Event) int { return a.Time.Compare(b.Time) })
		actions = nil
		promises := 0
		for _, e := range events {
			if e.Log != "acme.orders" || e.Subject != "billing" || !strings.HasPrefix(e.Credential, "token:") {
				continue
			}
			if e.Action == "promise" {
				promises++
			} else {
				actions = append(actions, e.Action)
			}
		}
		return promises >= 4
	})
	// If the writer takes its log back from the deletion's fence, the deletion fences it again.
	const want = "^create open install take-over install trim maintain( take-over| install| maintain)* delete"
	if got := strings.Join(actions, " "); !regexp.MustCompile(want).MatchString(got) {
		t.Errorf("the audit log shows %q, want %q", got, want)
	}
}

func TestConnectExplainsBadCredentials(t *testing.T) {
	t.Parallel()
	c, plain, foreign := cluster.NewSecure(t), cluster.NewPlain(t, nil, "n1"), authtest.New()
	connect := func(address, dir string) error {
		client, err := btrlog.Connect(cluster.Patient(t), btrlog.Config{Nodes: []string{address},
			Logger:      cluster.Logger(t),
			Credentials: btrlog.Credentials{Dir: dir}})
		if err == nil {
			client.Close()
		}
		return err
	}
	n1 := c.Address("n1")
	wantDenied(t, "no credentials", connect(n1, ""), "requires TLS and a certificate or token")
	wantDenied(t, "another CA", connect(n1, foreign.Client(t.TempDir(), "a", tenant("a"))), "not a trusted log node")
	foreign.Bundle = c.CA.Bundle
	wantDenied(t, "another CA's certificate", connect(n1, foreign.Client(t.TempDir(), "a", tenant("a"))),
		"not valid under")
	wantDenied(t, "another key's token", connect(n1, foreign.Token(t.TempDir(), "a", tenant("a"), time.Hour)),
		"not signed")
	wantDenied(t, "a node without TLS", connect(plain.Address("n1"), token(c, "a", tenant("a"))), "does not use TLS")
	if err := connect(n1, t.TempDir()); !errors.Is(err, btrlog.ErrInvalid) || !strings.Contains(err.Error(), "ca.crt") {
		t.Errorf("an empty directory: %v", err)
	}
}

func TestNodeIsSafeByDefault(t *testing.T) {
	t.Parallel()
	c, ca := cluster.New(t), authtest.New()
	start := func(change func(*node.Config)) (node.AuthMode, error) {
		c.Dirs["n1"], c.CA = filepath.Join(t.TempDir(), "data"), nil
		cfg := c.NodeConfig("n1")
		cfg.Listen, cfg.Advertise = "0.0.0.0:0", "127.0.0.1"
		change(&cfg)
		n, err := node.Start(t.Context(), cfg)
		if err != nil {
			if _, err := os.Stat(cfg.Dir); err == nil {
				t.Error("a refused node has created its directory")
			}
			return "", err
		}
		return n.Status().Auth, n.Close()
	}
	if _, err := start(func(*node.Config) {}); !errors.Is(err, node.ErrNoCredentials) {
		t.Errorf("without credentials: %v", err)
	}
	if mode, err := start(func(cfg *node.Config) { cfg.Insecure = true }); err != nil || mode != node.AuthInsecure {
		t.Errorf("insecure: mode %q, %v", mode, err)
	}
	_, err := start(func(cfg *node.Config) { cfg.Credentials = ca.Node(t.TempDir(), "n2") })
	if err == nil || !strings.Contains(err.Error(), `belongs to "n2", not to node n1`) {
		t.Errorf("with another node's certificate: %v", err)
	}
}

// keepWriting appends until the test calls the result, which returns the last LSN.
func keepWriting(t *testing.T, w *btrlog.Writer) (stop func() btrlog.LSN) {
	ctx, stopped := cluster.Patient(t), make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			lsn, err := w.Append(ctx, cluster.Payload(w.Info().Next))
			if err == nil {
				err = w.Sync(ctx, lsn)
			}
			if err != nil {
				t.Errorf("an append failed: %v", err)
				return
			}
			select {
			case <-stopped:
				return
			case <-time.After(time.Millisecond):
			}
		}
	})
	stop = sync.OnceValue(func() btrlog.LSN {
		close(stopped)
		wg.Wait()
		return w.Committed()
	})
	t.Cleanup(func() { stop() })
	return stop
}

func progresses(t *testing.T, w *btrlog.Writer) {
	t.Helper()
	from := w.Committed()
	wait.For(t, "the writer commits", func() bool { return t.Failed() || w.Committed() > from+10 })
}

// A cluster gets credentials by two rolling restarts, while its writers continue.
func TestTransitionWithoutInterruption(t *testing.T) {
	t.Parallel()
	transitional := true
	c := cluster.NewPlain(t, func(cfg *node.Config) {
		cfg.Transitional, cfg.PeerInterval = transitional && cfg.Credentials != "", 50*time.Millisecond
	}, cluster.Three...)
	roll := func(w *btrlog.Writer) {
		for _, name := range cluster.Three {
			c.Stop(name)
			c.Start(name)
			progresses(t, w)
			wait.For(t, name+" reaches its peers", func() bool {
				peers := c.Nodes[name].Status().Peers
				return len(peers) == 2 && peers[0].Problem == "" && peers[1].Problem == ""
			})
		}
	}
	_, old := tenantWriter(c, "", "acme.orders")
	stop := keepWriting(t, old)
	c.CA = authtest.New()
	roll(old)
	if s := c.Nodes["n1"].Status(); s.Auth != node.AuthTransitional || s.Security.Anonymous == 0 {
		t.Errorf("mode %q with %d anonymous requests", s.Auth, s.Security.Anonymous)
	}
	stop()

	client := c.Client(through(c, token(c, "billing", tenant("acme"))))
	w := c.Writer(client, "acme.orders")
	stop = keepWriting(t, w)
	transitional = false
	roll(w)
	cluster.Check(t, c.Reader(client, "acme.orders"), 1, stop())
	sealedOnly(c, w) // each restarted node has a new session
	code, _ := requestOf(c, cluster.HTTPClient(t, ""), "n1", http.MethodGet, node.StatusPath, nil)
	if code != http.StatusForbidden {
		t.Errorf("a stranger still gets status %d", code)
	}
}

// The CA, the token key, all certificates, the token and the sessions change under a writer.
func TestRotationWithoutInterruption(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t, func(cfg *node.Config) { cfg.SessionLife = 4 * time.Second })
	old, next := c.CA, authtest.New()
	byToken, byCert := token(c, "billing", tenant("acme")), old.Client(t.TempDir(), "shop", tenant("acme"))
	retired := []string{token(c, "billing", tenant("acme")), old.Client(t.TempDir(), "shop", tenant("acme"))}
	client, w1 := tenantWriter(c, byToken, "acme.a")
	_, w2 := tenantWriter(c, byCert, "acme.b")
	stop1, stop2 := keepWriting(t, w1), keepWriting(t, w2)

	own, keys := next.Bundle, next.TokenKeys
	old.Bundle, old.TokenKeys = slices.Concat(old.Bundle, own), slices.Concat(old.TokenKeys, keys)
	next.Bundle, next.TokenKeys = old.Bundle, old.TokenKeys
	for _, dir := range retired {
		authtest.Write(dir, auth.CAFile, old.Bundle)
	}
	status := func(dir, name string) int {
		code, _ := requestOf(c, cluster.HTTPClient(t, dir), name, http.MethodGet, node.IdentityPath, nil)
		return code
	}
	distribute := func(ca *authtest.CA) {
		for _, name := range cluster.Three {
			ca.Node(c.Dirs[name]+"-credentials", name)
		}
		ca.Token(byToken, "billing", tenant("acme"), time.Hour)
		ca.Client(byCert, "shop", tenant("acme"))
	}
	distribute(old)
	for _, name := range cluster.Three {
		probe := next.Client(t.TempDir(), "probe", tenant("acme"))
		wait.For(t, "the node trusts both CAs", func() bool { return status(probe, name) == http.StatusOK })
	}
	distribute(next)
	next.Bundle, next.TokenKeys = own, keys
	distribute(next)
	for _, name := range cluster.Three {
		for _, dir := range retired {
			wait.For(t, "the old CA is refused", func() bool { return status(dir, name) == http.StatusForbidden })
		}
	}
	progresses(t, w1)
	progresses(t, w2)
	cluster.Check(t, c.Reader(client, "acme.a"), 1, stop1())
	cluster.Check(t, c.Reader(client, "acme.b"), 1, stop2())
	sealedOnly(c, w1)
}

// A revocation stops a writer that is already open. A new credential lets the same writer go on.
func TestRevocation(t *testing.T) {
	t.Parallel()
	for what, revoke := range map[string]func(p *auth.Policy, id *auth.Identity){
		"token":       func(p *auth.Policy, id *auth.Identity) { p.Tokens[id.ID] = auth.Revocation{} },
		"certificate": func(p *auth.Policy, id *auth.Identity) { p.Certificates[id.ID] = auth.Revocation{} },
		"tenant": func(p *auth.Policy, id *auth.Identity) {
			p.Tenants["acme"] = auth.Tenant{RevokedThrough: id.Issued}
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			c, dir := cluster.NewSecure(t), t.TempDir()
			issue := func() *auth.Identity {
				if what == "certificate" {
					text, _ := os.ReadFile(filepath.Join(c.CA.Client(dir, "billing", tenant("acme")), auth.CertFile))
					certs, _ := auth.ParseCertificates(text)
					id, _ := auth.IdentityOf(certs[0])
					return id
				}
				text, _ := os.ReadFile(filepath.Join(c.CA.Token(dir, "billing", tenant("acme"), time.Hour),
					auth.TokenFile))
				token, _ := auth.ParseToken(string(text))
				return &auth.Identity{ID: token.ID(), Issued: time.Unix(token.Claims.IssuedAt, 0)}
			}
			id := issue()
			client, w := tenantWriter(c, dir, "acme.orders")
			sealedOnly(c, w)
			setPolicy(c, func(p *auth.Policy) { revoke(p, id) })
			for _, n := range c.Nodes {
				wait.For(t, "the session ends", func() bool { return n.Status().Security.Sessions == 0 })
			}
			c.Stop("n1") // a restart must not forget the revocation
			c.Start("n1")
			lsn, err := w.Append(t.Context(), cluster.Payload(w.Info().Next))
			if err != nil {
				t.Fatal(err)
			}
			err = cluster.TimesOut(t, time.Second, cluster.Mentions("revoked"),
				func(ctx context.Context) error { return w.Sync(ctx, lsn) })
			wantDenied(t, "sync", err, "revoked")
			_, err = client.Info(cluster.Patient(t), "acme.orders")
			wantDenied(t, "info", err, "revoked")
			for _, name := range cluster.Three[1:] { // one node's refusal is enough for the errors above
				wait.For(t, name+" counts the refusal", func() bool {
					return c.Nodes[name].Status().Security.Denied["revoked"] > 0
				})
			}
			for _, name := range cluster.Three {
				if c.Holds(name, lsn) {
					t.Errorf("%s stored the record", name)
				}
			}
			wait.For(t, "a newer credential exists", func() bool { return issue().Issued.After(id.Issued) })
			if err := w.Sync(cluster.Patient(t), lsn); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// While a node cannot read the policy, its writers go on and renew their sessions. Newcomers wait.
func TestStalePolicyAdmitsNoNewClients(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t, func(cfg *node.Config) { cfg.PolicyEvery = 50 * time.Millisecond })
	setPolicy(c, func(p *auth.Policy) { p.Tenants["gone"] = auth.Tenant{Disabled: true} })
	dir := token(c, "billing", tenant("acme"))
	_, w := tenantWriter(c, dir, "acme.orders")
	sealedOnly(c, w)
	if err := c.Store.Delete(t.Context(), "access.json"); err != nil {
		t.Fatal(err)
	}
	ask := func(dir string) string {
		_, text := requestOf(c, cluster.HTTPClient(t, dir), "n1", http.MethodGet, "/btrlog/v1/store/cluster.json", nil)
		return text
	}
	newcomer := token(c, "report", tenant("acme"))
	wait.For(t, "a newcomer is refused", func() bool {
		return strings.Contains(ask(newcomer),
			"admits no new clients")
	})
	if text := ask(token(c, "x", tenant("gone"))); !strings.Contains(text, "is disabled") {
		t.Errorf("the loss of the policy has undone a revocation: %s", text)
	}
	if text := ask(c.CA.Token(dir, "billing", tenant("acme"), time.Hour)); !strings.Contains(text, "cluster_id") {
		t.Errorf("the writer's new token is refused: %s", text)
	}
	sealedOnly(c, w)
}

func TestNodeKeepsItsIdentity(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	dir := c.Dirs["n1"] + "-credentials"
	warns := func(text string) {
		t.Helper()
		wait.For(t, "n1 warns: "+text, func() bool {
			return strings.Contains(fmt.Sprint(c.Nodes["n1"].Status().Security.Warnings), text)
		})
	}
	c.CA.Node(dir, "n2")
	warns(`belongs to "n2", not to node n1`)
	c.Stop("n2")
	_, w := tenantWriter(c, token(c, "billing", tenant("acme")), "acme.orders")
	cluster.Fill(t, w, 1) // needs n1

	stranger := authtest.New()
	stranger.Bundle = c.CA.Bundle
	stranger.Node(dir, "n1")
	warns("is not valid under ca.crt")

	c.Stop("n1")
	cfg := c.NodeConfig("n1")
	cfg.Credentials = ""
	if _, err := node.Start(t.Context(), cfg); !errors.Is(err, node.ErrNoCredentials) {
		t.Errorf("a restart on loopback without credentials: %v", err)
	}
	cfg.Dir, cfg.ID = t.TempDir(), "n4"
	if n, err := node.Start(t.Context(), cfg); !errors.Is(err, node.ErrNoCredentials) {
		t.Errorf("a new node on loopback without credentials: %v", errors.Join(err, n.Close()))
	}
}
