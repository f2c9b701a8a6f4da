// Package discover fetches an issuer's keys by OpenID Connect Discovery 1.0. It is part of the
// command, so that the client's module needs no library.
//
// The library finds and checks the issuer's configuration. Its key set is not used: it never
// renews, fetches for every bad signature, and cannot be saved.
package discover

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/input"
)

// maxBytes limits each document.
const maxBytes = 1 << 20

// Keys returns the issuer's JWK set, which it does not parse. The context must have a deadline.
func Keys(ctx context.Context, d auth.Discovery) ([]byte, error) {
	g, err := newGuard(d)
	if err != nil {
		return nil, err
	}
	defer g.next.CloseIdleConnections()
	client := &http.Client{Transport: g}
	provider, err := oidc.NewProvider(oidc.ClientContext(ctx, client), d.Issuer)
	if err != nil {
		return nil, fmt.Errorf("%.500s", err) // it may quote the document
	}
	var config struct {
		Keys string `json:"jwks_uri"`
	}
	if err = provider.Claims(&config); err == nil {
		err = d.CheckURL(config.Keys)
	}
	if err != nil {
		return nil, fmt.Errorf("the issuer's jwks_uri: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, config.Keys, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	set, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", config.Keys, err)
	}
	return set, nil
}

// guard adds the bearer token and limits the replies. It accepts only status 200, so no redirect
// can lead to another URL.
//
// The token also goes to the host in jwks_uri, because Kubernetes names its API server's IP address
// there. Only the issuer can name that host, and it has seen the token already.
type guard struct {
	next  *http.Transport
	token string
}

func newGuard(d auth.Discovery) (*guard, error) {
	g := &guard{next: &http.Transport{Proxy: http.ProxyFromEnvironment, MaxResponseHeaderBytes: maxBytes}}
	if d.CAFile != "" {
		text, err := input.ReadCredentials(d.CAFile)
		if err != nil {
			return nil, fmt.Errorf("ca_file: %w", err)
		}
		g.next.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		if !g.next.TLSClientConfig.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("ca_file: %s holds no certificate", d.CAFile)
		}
	}
	if d.TokenFile != "" {
		text, err := input.ReadCredentials(d.TokenFile)
		if err != nil {
			return nil, fmt.Errorf("token_file: %w", err)
		}
		g.token = auth.TokenIn(text)
	}
	return g, nil
}

func (g *guard) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Cache-Control", "no-cache") // a cached set may lack the newest key
	if g.token != "" {
		r.Header.Set("Authorization", "Bearer "+g.token)
	}
	resp, err := g.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		_ = resp.Body.Close()
		return nil, fmt.Errorf("the server says %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxBytes)
	return resp, nil
}
