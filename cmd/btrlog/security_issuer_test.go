package main_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestANodeFollowsItsIssuersKeys(t *testing.T) {
	t.Parallel()
	var key atomic.Value // with "", the issuer is down
	key.Store("old")
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch k := key.Load().(string); {
		case k == "":
			w.WriteHeader(http.StatusBadGateway)
		case r.URL.Path == "/keys":
			_, _ = w.Write(authtest.KeySet(authtest.IssuerKey(k)))
		default:
			_, _ = fmt.Fprintf(w, `{"issuer": "http://%s", "jwks_uri": "http://%[1]s/keys"}`, r.Host)
		}
	}))
	defer issuer.Close()
	ca := authtest.New()
	data := t.TempDir()
	store := storeURL(t)
	credentials := ca.Node(t.TempDir(), "n1")
	authtest.Trust(credentials, issuer.URL, "")
	authtest.Write(credentials, auth.DiscoveryFile, fmt.Appendf(nil, `[{"issuer": %q}]`, issuer.URL))
	p, address := nodeProcess(t, "n1", data, store, "--credentials", credentials)
	holder := func(k authtest.IssuerKey) string {
		dir := t.TempDir()
		authtest.Write(dir, auth.CAFile, ca.Bundle)
		authtest.Write(dir, auth.TokenFile, []byte(k.Token(issuer.URL)))
		return dir
	}
	list := func(k authtest.IssuerKey) []string {
		return []string{"log", "list", "--nodes", address, "--credentials", holder(k), "--timeout", "2m"}
	}
	good(t, "", list("old")...)
	key.Store("new")
	good(t, "", list("new")...)
	good(t, "", "token", "inspect", "--ca", credentials, filepath.Join(holder("new"), auth.TokenFile))

	key.Store("")
	p.end(syscall.SIGTERM)
	p, address = nodeProcess(t, "n1", data, store, "--credentials", credentials)
	good(t, "", list("new")...)
	wait.For(t, "the failed fetch to be logged", func() bool { return strings.Contains(p.Stderr(), "502 Bad Gateway") })
	key.Store("new")
	bad(t, run(t, "", list("old")...), 1, `key "old" is not among the known keys`)
}
