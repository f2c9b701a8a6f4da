package test

import (
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// serveGateway starts one with the credentials in the directory k1.
func (d *dev) serveGateway(flags string) *process.Process {
	if d.Kafka == "" {
		d.Kafka = testport.Address(d.t)
		d.run("btrlog cert issue --gateway k1=localhost --gateway k1=127.0.0.1 --out k1")
	}
	return d.serve("btrlog kafka --credentials k1 --listen " + d.Kafka + " " + flags)
}

// tryScram returns a connection, and the code with which the exchange has ended.
func (d *dev) tryScram(m sasl.Mechanism) (*wire, int16) {
	w := d.dial()
	w.ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: m.Name()})
	session, message, err := m.Authenticate(d.t.Context(), "")
	for done := false; !done; {
		cluster.Must(d.t, err)
		r := w.ask(&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: message}).(*kmsg.SASLAuthenticateResponse)
		if r.ErrorCode != 0 {
			return w, r.ErrorCode
		}
		done, message, err = session.Challenge(r.SASLAuthBytes)
	}
	cluster.Must(d.t, err) // the client has checked the gateway's proof
	return w, 0
}

// scram waits for the gateway to learn of the password.
func (d *dev) scram(user, password string) (w *wire) {
	d.t.Helper()
	awaitCode(d.t, "logging in as "+user, nil, func() (failure int16) {
		w, failure = d.tryScram(scram.Auth{User: user, Pass: password}.AsSha256Mechanism())
		return failure
	})
	return w
}

func (d *dev) refuses(what, user, password string) {
	d.t.Helper()
	_, failure := d.tryScram(scram.Auth{User: user, Pass: password}.AsSha512Mechanism())
	code(d.t, what, failure, kerr.SaslAuthenticationFailed)
}

func (d *dev) cutsOff(w *wire, command string) (output string) {
	d.t.Helper()
	output = d.run(command)
	started := time.Now()
	wait.For(d.t, "the end of a connection after "+command, func() bool { return w.hangsUp(metadata("acme.t")) })
	d.t.Logf("%s took effect after %v", command, time.Since(started).Round(time.Millisecond))
	return output
}

func TestAUserWithAPassword(t *testing.T) {
	d := startDev(t, "--secure")
	contains(t, d.run("! btrlog kafka user list 2>&1"), "start a gateway first")
	gateway := d.serveGateway("")
	const name = "a,b=c" // SCRAM escapes both signs
	password := d.run("btrlog kafka user add " + name + " --tenant acme")
	contains(t, d.run("! btrlog kafka user add "+name+" --tenant other 2>&1"), "exists already")
	d.scram(name, password).create("acme.t", 1)
	d.login("other", "--tenant other").create("other.t", 1)
	equal(t, "the files that have the password", d.run("grep -rlF "+password+" . || true"), "")

	cluster.Must(t, gateway.Stop())
	d.serveGateway("")
	w, failure := d.tryScram(scram.Auth{User: name, Pass: password}.AsSha512Mechanism())
	code(t, "logging in after a restart", failure, nil)
	w.produce("acme.t", batchOf("a"))
	code(t, "producing to another tenant's topic", w.tryProduce("other.t", batchOf("a")), kerr.TopicAuthorizationFailed)
	code(t, "fetching from it", w.fetch("other.t", 0, 99).ErrorCode, kerr.TopicAuthorizationFailed)
	d.refuses("a wrong password", name, password+"x")
	d.refuses("an unknown user", "nobody", password)
	plain := d.dial()
	plain.ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	refusal := plain.ask(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00" + name + "\x00" + password)})
	contains(t, *refusal.(*kmsg.SASLAuthenticateResponse).ErrorMessage, "needs the mechanism SCRAM")

	contains(t, d.run("! btrlog kafka user grant "+name+" --ops read 2>&1"), "the topics of all tenants")
	d.run("btrlog kafka user grant " + name + " --tenant acme --ops read")
	awaitCode(t, "producing as a reader", kerr.TopicAuthorizationFailed, func() int16 {
		return w.tryProduce("acme.t", batchOf("a"))
	})
	d.cutsOff(w, "btrlog tenant set acme --disable")
	d.run("btrlog tenant set acme --enable")
	d.cutsOff(d.scram(name, password), "btrlog tenant set acme --revoke-issued")
	d.refuses("a revoked password", name, password)
	d.run("printf 'pass word\\r\\n' | btrlog kafka user password " + name + " --password-file -")
	password = d.cutsOff(d.scram(name, "pass word"), "btrlog kafka user password "+name)
	d.cutsOff(d.scram(name, password), "btrlog kafka user delete "+name)
	d.refuses("a deleted user", name, password)
	equal(t, "the list of users", d.run("btrlog kafka user list"), "there are no users")
}

func (w *wire) setPassword(user, password string) int16 {
	salt := []byte("salt")
	req := &kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{{
		Name: user, Mechanism: 1, Iterations: 4096, Salt: salt,
		SaltedPassword: must(pbkdf2.Key(sha256.New, password, salt, 4096, sha256.Size)),
	}}}
	return w.ask(req).(*kmsg.AlterUserSCRAMCredentialsResponse).Results[0].ErrorCode
}

func TestAGrantRefusesToOrphanTransactions(t *testing.T) {
	d := startDev(t, "--secure")
	d.serveGateway("")
	w := d.scram("sink", d.run("btrlog kafka user add sink --ops read,append,create --prefix shop."))
	w.create("shop.t", 1)
	w.transactor("idle")
	w.transactor("job").write("shop.t", "open")
	other := d.login("other", "--tenant other")
	other.create("other.t", 1)
	other.transactor("foreign").write("other.t", "open")

	grant := func(rights string) string { return d.run("btrlog kafka user grant sink " + rights + " 2>&1") }
	equal(t, "the output within one prefix", grant("--ops read,append --prefix shop."), "")
	refusal := d.run("! btrlog kafka user grant sink --ops read,append --all-topics 2>&1")
	contains(t, refusal, "cannot end its open transactions", "may be its own: job", "--force")
	contains(t, d.run("btrlog kafka user list"), "shop.")
	equal(t, "the output with --force", grant("--ops read,append --all-topics --force"), "")
	equal(t, "the output without an open transaction", grant("--ops read,append --prefix shop."), "")
}

func TestOnlyAnAdministratorManagesUsers(t *testing.T) {
	d := startDev(t, "--secure")
	d.serveGateway("")
	mighty := d.login("mighty", "--ops append,create,trim,delete,monitor")
	code(t, "a change by another", mighty.setPassword("u", "p"), kerr.ClusterAuthorizationFailed)
	contains(t, d.run("! btrlog kafka user add u --tenant acme --credentials mighty 2>&1"), "needs the admin operation")

	// Kafka's own tool logs in by SCRAM, and makes a user.
	settings := filepath.Join(d.home, "root.properties")
	cluster.Must(t, os.WriteFile(settings, fmt.Appendf(nil, `security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=%s/ca.crt
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="root" password="%s";
`, d.CA, d.run("btrlog kafka user add root --ops admin")), 0o600))
	configs := func(args string) string {
		return run(t, lab.Java(strings.Fields("org.apache.kafka.tools.ConfigCommand --entity-type users "+
			"--entity-name app --bootstrap-server "+d.Kafka+" --command-config "+settings+" "+args)...), "")
	}
	configs("--alter --add-config SCRAM-SHA-256=[password=secret]")
	contains(t, configs("--describe"), "SCRAM-SHA-256=iterations=4096")
	w := d.scram("app", "secret")
	code(t, "creating a topic without rights", w.tryCreate("acme.t", 1), kerr.TopicAuthorizationFailed)
	code(t, "changing one's own password", w.setPassword("app", "new"), kerr.ClusterAuthorizationFailed)
	d.run("btrlog kafka user grant app --tenant acme")
	awaitCode(t, "creating a topic with rights", nil, func() int16 { return w.tryCreate("acme.t", 1) })

	configs("--alter --delete-config SCRAM-SHA-256")
	code(t, "making the user again", d.login("admin2", "--ops admin").setPassword("app", "secret"), nil)
	code(t, "its old rights", d.scram("app", "secret").describe("acme.t").ErrorCode, kerr.TopicAuthorizationFailed)
}

func TestADeletedUserStaysDeletedAfterTheLossOfAllNodes(t *testing.T) {
	l := startLocal(t)
	ctx := cluster.Patient(t)
	users := kafka.Users{Client: l.nodes.Client()}
	for _, name := range []string{"kept", "deleted"} {
		cluster.Must(t, users.Add(ctx, name, "password", kafka.Rights{Ops: "read"}))
	}
	cluster.Must(t, users.Delete(ctx, "deleted"))
	l.nodes.NodeStore.ArchiveDown.Store(true)
	l.cfg.Takeover = 3 * time.Second // that the gateway has left is lost
	l.loseNodes()
	users.Client = l.nodes.Client()
	all := must(users.List(ctx))
	if len(all) != 1 || all[0].Name != "kept" {
		t.Fatalf("the users are %v; want only the one that was kept", all)
	}
}

// certified shows the certificate in a directory.
func (d *dev) certified(dir string) *tls.Config {
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(d.home, dir)
	}
	cfg := d.tls()
	cfg.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(dir+"/tls.crt", dir+"/tls.key"))}
	return cfg
}

func (d *dev) dialWith(cfg *tls.Config) *wire {
	return &wire{Conn: tls.Client(dial(d.t, d.Kafka), cfg), t: d.t}
}

func TestClientCertificatesAndTLS12(t *testing.T) {
	d := startDev(t, "--secure")
	gateway := d.serveGateway("")
	d.run("btrlog cert issue --client app --tenant acme --out app; btrlog cert issue --node n9 --out n9")
	d.run("btrlog cert init --ca foreign; btrlog cert issue --ca foreign --client app --ops admin --out forged")
	w := d.dialWith(d.certified("app"))
	w.create("acme.t", 1)
	code(t, "creating another tenant's topic", w.tryCreate("other.t", 1), kerr.TopicAuthorizationFailed)
	for _, dir := range []string{"n9", "forged"} {
		if !d.dialWith(d.certified(dir)).hangsUp(metadata("acme.t")) {
			t.Errorf("the certificate in %s was accepted", dir)
		}
	}
	foreign := d.dialWith(d.certified("forged"))
	code(t, "SASL beside a foreign certificate", foreign.tryLogin(d.token("t", "--tenant acme")), nil)

	old := d.certified("app")
	old.MaxVersion = tls.VersionTLS12
	if !d.dialWith(old).hangsUp(metadata("acme.t")) {
		t.Error("TLS 1.2 was accepted without the flag")
	}
	cluster.Must(t, gateway.Stop())
	d.serveGateway("--allow-tls12")
	w = d.dialWith(old)
	w.produce("acme.t", batchOf("a"))
	weak := old.Clone()
	weak.CipherSuites = []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA}
	if !d.dialWith(weak).hangsUp(metadata("acme.t")) {
		t.Error("a cipher without authenticated encryption was accepted")
	}
	d.cutsOff(w, "btrlog cert revoke app")
}

func TestAGatewayDiscoversAnIssuersKeys(t *testing.T) {
	d := startDev(t, "--secure")
	var key atomic.Value
	key.Store(authtest.IssuerKey("first"))
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := fmt.Appendf(nil, `{"issuer": "http://%s", "jwks_uri": "http://%[1]s/keys"}`, r.Host)
		if r.URL.Path == "/keys" {
			body = authtest.KeySet(key.Load().(authtest.IssuerKey))
		}
		_, _ = w.Write(body) // the gateway reports a failure
	}))
	t.Cleanup(issuer.Close)
	d.serveGateway("")
	dir := filepath.Join(d.home, "k1")
	authtest.Trust(dir, issuer.URL, "")
	authtest.Write(dir, "discovery.json", fmt.Appendf(nil, `[{"issuer": %q}]`, issuer.URL))
	accepts := func(k authtest.IssuerKey) bool {
		w := d.dial()
		w.ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
		req := &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00app\x00" + k.Token(issuer.URL))}
		w.send(req)
		r, err := w.receive(req)
		return err == nil && r.(*kmsg.SASLAuthenticateResponse).ErrorCode == 0
	}
	wait.For(t, "the first key", func() bool { return accepts("first") })
	key.Store(authtest.IssuerKey("second"))
	wait.For(t, "the second key", func() bool { return accepts("second") })
	if accepts("first") {
		t.Fatal("a key that the issuer has withdrawn is still accepted")
	}
}

// The second change comes just after a pack, and so waits longest for the archive.
func TestUsersCanBeChangedOnNodesWithDefaultSettings(t *testing.T) {
	t.Parallel()
	nodes := &lab.Lab{Group: process.Group{Program: must(build.Program(build.NoClouds)), Dir: t.TempDir()}}
	nodes.MustStart(t, 1)
	t.Cleanup(nodes.Close)
	at := "--nodes=" + nodes.Addresses()[0]
	cluster.Must(t, must(nodes.AddGateway(0, at, "--replicas=1")).Start(t.Context()))
	for _, name := range []string{"first", "second"} {
		run(t, exec.Command(nodes.Program, "kafka", "user", "add", name, "--tenant=acme", at), "")
	}
}
