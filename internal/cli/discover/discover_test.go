package discover

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
)

func TestKeys(t *testing.T) {
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("a forbidden URL was fetched")
	}))
	defer plain.Close()
	hanging, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	// The first element of the path selects the issuer's behavior.
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, path, _ := strings.Cut(r.URL.Path[1:], "/")
		issuer := "https://" + r.Host + "/" + name
		keys := issuer + "/keys"
		switch {
		case r.Header.Get("Authorization") != "Bearer secret":
			w.WriteHeader(http.StatusForbidden)
		case name == "moved":
			http.Redirect(w, r, plain.URL, http.StatusFound)
		case path == "keys" && name == "huge":
			_, _ = w.Write(make([]byte, maxBytes+1))
		case path == "keys" && name == "hangs":
			giveUp()
			<-r.Context().Done()
		case path == "keys":
			_, _ = io.WriteString(w, "the set")
		case path == ".well-known/openid-configuration":
			switch name {
			case "slash", "other":
				issuer += "/"
			case "user":
				keys = strings.Replace(plain.URL, "//", "//me@", 1)
			case "keyless":
				keys = ""
			}
			_, _ = fmt.Fprintf(w, `{"issuer": %q, "jwks_uri": %q}`, issuer, keys)
		default:
			http.NotFound(w, r)
		}
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	dir := t.TempDir()
	authtest.Write(dir, "ca", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	authtest.Write(dir, "wrong", authtest.New().Bundle)
	authtest.Write(dir, "token", []byte("secret\n"))
	for _, c := range []struct{ path, ca, token, want string }{
		{"good", "ca", "token", "the set"},
		{"slash/", "ca", "token", "the set"},
		{"other", "ca", "token", "did not match"},
		{"moved", "ca", "token", "302"},
		{"user", "ca", "token", "jwks_uri"},
		{"keyless", "ca", "token", "jwks_uri"},
		{"huge", "ca", "token", "too large"},
		{"good", "wrong", "token", "unknown authority"},
		{"good", "token", "token", "holds no certificate"},
		{"good", "ca", "wrong", "403"},
		{"good", "ca", "missing", "token_file"},
		{"hangs", "ca", "token", "canceled"},
	} {
		ctx, cancel := context.WithTimeout(hanging, 3*time.Minute)
		set, err := Keys(ctx, auth.Discovery{Issuer: server.URL + "/" + c.path,
			CAFile: filepath.Join(dir, c.ca), TokenFile: filepath.Join(dir, c.token)})
		cancel()
		if !strings.Contains(fmt.Sprint(string(set), err), c.want) {
			t.Errorf("%+v: %.50q, %v", c, set, err)
		}
	}
}
