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

// world is a node's keeper and one issuer, on the clock of package synctest.
type world struct {
	*testing.T
	dir     string
	files   *auth.Files
	keeper  *Keeper
	stop    func()
	set     atomic.Pointer[[]byte] // what the issuer publishes; with nil it hangs
	saved   []byte
	fetches atomic.Int64
}

// inWorld runs a test whose node has the saved key "file", and is not started yet.
func inWorld(t *testing.T, test func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, dir: authtest.New().Node(t.TempDir(), "n1"), stop: func() {}}
		authtest.Trust(w.dir, url, "saved.jwks")
		authtest.Write(w.dir, "saved.jwks", authtest.KeySet("file"))
		authtest.Write(w.dir, auth.DiscoveryFile, fmt.Appendf(nil, `[{"issuer": %q}]`, url))
		defer func() { w.stop() }()
		test(w)
	})
}

func (w *world) publish(set []byte) { w.set.Store(&set) }

func (w *world) restart() {
	w.stop()
	var err error
	if w.files, err = auth.OpenNodeFiles(w.dir, "n1"); err != nil {
		w.Fatal(err)
	}
	w.keeper = New(Config{Files: w.files, Saved: w.saved, Logger: slog.New(slog.DiscardHandler),
		Save: func(text []byte) error { w.saved = text; return nil },
		Fetch: func(ctx context.Context, _ auth.Discovery) ([]byte, error) {
			w.fetches.Add(1)
			if set := w.set.Load(); set != nil {
				return *set, nil
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}})
	ctx, cancel := context.WithCancel(w.Context())
	done := make(chan struct{})
	go func() { w.keeper.Run(ctx); close(done) }()
	w.stop = func() { cancel(); <-done }
	synctest.Wait()
}

func (w *world) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// present shows a token to the node, and returns "accepted", "refused" or "pending".
func (w *world) present(token string) string {
	var unknown *auth.UnknownKey
	var err error
	known := func() bool {
		_, err = w.files.Current().VerifyToken(token, auth.TokenRules{}, time.Now())
		return !errors.As(err, &unknown)
	}
	if !known() && w.keeper.Await(w.Context(), unknown, known) != nil {
		return "pending"
	}
	known()
	if err != nil {
		return "refused"
	}
	return "accepted"
}

func (w *world) expect(key authtest.IssuerKey, want string) {
	w.Helper()
	if got := w.present(key.Token(url)); got != want {
		w.Fatalf("a token with key %q is %s, want %s", key, got, want)
	}
}

func (w *world) warns() bool {
	warnings, _ := w.keeper.Status()
	return len(warnings) > 0
}

func TestRotationNeedsNoOperator(t *testing.T) {
	inWorld(t, func(w *world) {
		w.publish(authtest.KeySet("a"))
		w.restart()
		w.expect("a", "accepted")
		w.publish(authtest.KeySet("a", "b"))
		w.expect("b", "accepted")

		w.publish(authtest.KeySet("b", "c"))
		w.expect("c", "pending") // too soon for another fetch
		w.pass(demandGap)
		w.expect("c", "accepted")

		same := w.files.Current()
		w.pass(renewEvery + filesEvery)
		if w.files.Current() != same {
			w.Error("unchanged keys made a new version")
		}
		w.publish(authtest.KeySet("c"))
		w.pass(renewEvery + filesEvery)
		authtest.Write(w.dir, "saved.jwks", authtest.KeySet("file", "b")) // fetched keys outlast a reload
		w.pass(demandGap)
		w.expect("c", "accepted")
		w.expect("b", "refused")
		w.pass(demandGap)
		w.expect("file", "refused")
	})
}

func TestStrangersCauseFewFetches(t *testing.T) {
	inWorld(t, func(w *world) {
		w.publish(authtest.KeySet("a"))
		w.restart()
		good := authtest.IssuerKey("a").Token(url)
		forged := good[:strings.LastIndex(good, ".")+1] + "AAAA"
		for _, token := range []string{forged, authtest.IssuerKey("b").Token("https://other.test")} {
			if got := w.present(token); got != "refused" || w.fetches.Load() != 1 {
				w.Fatalf("%s after %d fetches", got, w.fetches.Load())
			}
		}
		for i := range 600 {
			go w.present(authtest.IssuerKey(fmt.Sprint(i)).Token(url))
			w.pass(time.Minute / 600)
		}
		if n := w.fetches.Load(); n > 2+int64(time.Minute/demandGap) {
			w.Errorf("%d fetches in a minute", n)
		}
		w.pass(awaitTimeout)
	})
}

func TestKeysSurviveAnOutage(t *testing.T) {
	inWorld(t, func(w *world) {
		w.restart()
		w.expect("file", "accepted")
		w.expect("a", "pending")
		w.pass(fetchTimeout)
		if !w.warns() {
			w.Error("no warning although nothing was ever fetched")
		}
		w.publish(authtest.KeySet("a"))
		w.pass(fetchTimeout + retryEvery + filesEvery)
		for _, bad := range []string{`{"keys": []}`, "<html>"} {
			w.publish([]byte(bad))
			w.pass(renewEvery + filesEvery)
			w.expect("a", "accepted")
		}
		w.set.Store(nil)
		w.restart()
		w.expect("a", "accepted")
		w.pass(time.Minute)
		if _, failures := w.keeper.Status(); w.warns() || failures[url] == 0 {
			w.Errorf("after a short outage: warning %v, failures %v", w.warns(), failures)
		}
		w.pass(staleAfter)
		if !w.warns() {
			w.Error("no warning after a long outage")
		}
		w.expect("a", "accepted")

		w.stop()
		w.saved = []byte("{damaged")
		w.publish(authtest.KeySet("b"))
		w.restart()
		w.expect("b", "accepted")
	})
}

func TestDiscoveryFollowsTheFiles(t *testing.T) {
	inWorld(t, func(w *world) {
		authtest.Write(w.dir, auth.DiscoveryFile, []byte("[]"))
		w.publish(authtest.KeySet("a"))
		w.restart()
		w.expect("file", "accepted")
		w.expect("a", "refused")
		if w.fetches.Load() != 0 {
			w.Error("keys were fetched for an issuer that is not listed")
		}
		authtest.Write(w.dir, auth.DiscoveryFile, fmt.Appendf(nil, `[{"issuer": %q}]`, url))
		w.pass(3 * filesEvery)
		w.expect("a", "accepted")
		authtest.Write(w.dir, auth.DiscoveryFile, []byte("[]"))
		w.pass(3 * filesEvery)
		w.expect("a", "refused")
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
