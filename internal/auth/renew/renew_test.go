package renew

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
)

const url = "https://issuer.test/tenant"

// fixture is a node's renewer and one issuer, on the clock of package synctest.
type fixture struct {
	*testing.T
	dir     string
	files   *auth.Files
	renewer *Renewer
	stop    func()
	set     atomic.Pointer[[]byte] // what the issuer publishes; with nil it hangs
	saved   []byte
	fetches atomic.Int64
}

// withFixture runs a test whose node has the saved key "file", and is not started yet.
func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, dir: authtest.New().Node(t.TempDir(), "n1"), stop: func() {}}
		authtest.Trust(f.dir, url, "saved.jwks")
		authtest.Write(f.dir, "saved.jwks", authtest.KeySet("file"))
		authtest.Write(f.dir, auth.DiscoveryFile, fmt.Appendf(nil, `[{"issuer": %q}]`, url))
		defer func() { f.stop() }()
		test(f)
	})
}

func (f *fixture) publish(set []byte) { f.set.Store(&set) }

func (f *fixture) restart() {
	f.stop()
	var err error
	if f.files, err = auth.OpenNodeFiles(f.dir, "n1"); err != nil {
		f.Fatal(err)
	}
	f.renewer = New(Config{Files: f.files, Saved: f.saved, Logger: slog.New(slog.DiscardHandler),
		Save: func(text []byte) error { f.saved = text; return nil },
		Fetch: func(ctx context.Context, _ auth.Discovery) ([]byte, error) {
			f.fetches.Add(1)
			if set := f.set.Load(); set != nil {
				return *set, nil
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}})
	ctx, cancel := context.WithCancel(f.Context())
	done := make(chan struct{})
	go func() { f.renewer.Run(ctx); close(done) }()
	f.stop = func() { cancel(); <-done }
	synctest.Wait()
}

func (f *fixture) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// present shows a token to the node, and returns "accepted", "refused" or "pending".
func (f *fixture) present(token string) string {
	var unknown *auth.UnknownKey
	var err error
	known := func() bool {
		_, err = f.files.Current().VerifyToken(token, auth.TokenRules{}, time.Now())
		return !errors.As(err, &unknown)
	}
	if !known() && f.renewer.Await(f.Context(), unknown, known) != nil {
		return "pending"
	}
	known()
	if err != nil {
		return "refused"
	}
	return "accepted"
}

func (f *fixture) expect(key authtest.IssuerKey, want string) {
	f.Helper()
	if got := f.present(key.Token(url)); got != want {
		f.Fatalf("a token with key %q is %s, want %s", key, got, want)
	}
}

func (f *fixture) warns() bool {
	warnings, _ := f.renewer.Status()
	return len(warnings) > 0
}

func TestRotationNeedsNoOperator(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.publish(authtest.KeySet("a"))
		f.restart()
		f.expect("a", "accepted")
		f.publish(authtest.KeySet("a", "b"))
		f.expect("b", "accepted")

		f.publish(authtest.KeySet("b", "c"))
		f.expect("c", "pending") // too soon for another fetch
		f.pass(demandGap)
		f.expect("c", "accepted")

		same := f.files.Current()
		f.pass(renewEvery + filesEvery)
		if f.files.Current() != same {
			f.Error("unchanged keys made a new version")
		}
		f.publish(authtest.KeySet("c"))
		f.pass(renewEvery + filesEvery)
		authtest.Write(f.dir, "saved.jwks", authtest.KeySet("file", "b")) // fetched keys outlast a reload
		f.pass(demandGap)
		f.expect("c", "accepted")
		f.expect("b", "refused")
		f.pass(demandGap)
		f.expect("file", "refused")
	})
}

func TestStrangersCauseFewFetches(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.publish(authtest.KeySet("a"))
		f.restart()
		good := authtest.IssuerKey("a").Token(url)
		forged := good[:strings.LastIndex(good, ".")+1] + "AAAA"
		for _, token := range []string{forged, authtest.IssuerKey("b").Token("https://other.test")} {
			if got := f.present(token); got != "refused" || f.fetches.Load() != 1 {
				f.Fatalf("%s after %d fetches", got, f.fetches.Load())
			}
		}
		for i := range 600 {
			go f.present(authtest.IssuerKey(fmt.Sprint(i)).Token(url))
			f.pass(time.Minute / 600)
		}
		if n := f.fetches.Load(); n > 2+int64(time.Minute/demandGap) {
			f.Errorf("%d fetches in a minute", n)
		}
		f.pass(awaitTimeout)
	})
}

func TestKeysSurviveAnOutage(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.restart()
		f.expect("file", "accepted")
		f.expect("a", "pending")
		f.pass(fetchTimeout)
		if !f.warns() {
			f.Error("no warning although nothing was ever fetched")
		}
		f.publish(authtest.KeySet("a"))
		f.pass(fetchTimeout + retryEvery + filesEvery)
		for _, bad := range []string{`{"keys": []}`, "<html>"} {
			f.publish([]byte(bad))
			f.pass(renewEvery + filesEvery)
			f.expect("a", "accepted")
		}
		f.set.Store(nil)
		f.restart()
		f.expect("a", "accepted")
		f.pass(time.Minute)
		if _, failures := f.renewer.Status(); f.warns() || failures[url] == 0 {
			f.Errorf("after a short outage: warning %v, failures %v", f.warns(), failures)
		}
		f.pass(staleAfter)
		if !f.warns() {
			f.Error("no warning after a long outage")
		}
		f.expect("a", "accepted")

		f.stop()
		f.saved = []byte("{damaged")
		f.publish(authtest.KeySet("b"))
		f.restart()
		f.expect("b", "accepted")
	})
}

func TestDiscoveryFollowsTheFiles(t *testing.T) {
	withFixture(t, func(f *fixture) {
		authtest.Write(f.dir, auth.DiscoveryFile, []byte("[]"))
		f.publish(authtest.KeySet("a"))
		f.restart()
		f.expect("file", "accepted")
		f.expect("a", "refused")
		if f.fetches.Load() != 0 {
			f.Error("keys were fetched for an issuer that is not listed")
		}
		authtest.Write(f.dir, auth.DiscoveryFile, fmt.Appendf(nil, `[{"issuer": %q}]`, url))
		f.pass(3 * filesEvery)
		f.expect("a", "accepted")
		authtest.Write(f.dir, auth.DiscoveryFile, []byte("[]"))
		f.pass(3 * filesEvery)
		f.expect("a", "refused")
	})
}

func TestMistakesInTheFiles(t *testing.T) {
	for _, c := range []struct{ issuer, discovery, want string }{
		{url, `[]`, "has no keys"},
		{url, `[{"issuer": "ISSUER/"}]`, "is not in issuers.json"},
		{url, `[{"issuer": "ISSUER"}, {"issuer": "ISSUER"}]`, "twice"},
		{url, `[{"issuer": "ISSUER", "ca": "x"}]`, `"ca"`},
		{url + "?a", `[{"issuer": "ISSUER"}]`, "query"},
		{"http://issuer.test", `[{"issuer": "ISSUER"}]`, "https"},
		{"https://me:secret@issuer.test", `[{"issuer": "ISSUER"}]`, "without a user"},
		{"kubernetes/serviceaccount", `[{"issuer": "ISSUER"}]`, "https"},
	} {
		dir := authtest.New().Node(t.TempDir(), "n1")
		authtest.Trust(dir, c.issuer, "")
		authtest.Write(dir, auth.DiscoveryFile, []byte(strings.ReplaceAll(c.discovery, "ISSUER", c.issuer)))
		if _, err := auth.OpenNodeFiles(dir, "n1"); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
	if (auth.Discovery{Issuer: url}).CheckURL("http://127.0.0.1/keys") == nil {
		t.Error("a remote issuer may send the node to plain HTTP on loopback")
	}
}
