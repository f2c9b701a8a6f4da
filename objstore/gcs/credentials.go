package gcs

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"cloud.google.com/go/storage"
	"golang.org/x/oauth2"
	"google.golang.org/api/option"
	"google.golang.org/api/transport"
	apihttp "google.golang.org/api/transport/http"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/internal/network/remote/reread"
	"github.com/btrlog/btrlog/objstore"
)

// renewEarly is how long before its expiry a token is renewed. It then outlasts a slow request,
// also if this machine's clock is behind. Google's metadata server issues no token much earlier.
const renewEarly = 225 * time.Second

// authenticated returns a transport that adds the given credentials, or else the default ones.
func authenticated(
	ctx context.Context, base http.RoundTripper, given []option.ClientOption,
) (http.RoundTripper, error) {
	// The library keeps this context for every renewal, so the context must never end. The client's
	// timeout limits a renewal instead.
	ctx = context.WithoutCancel(ctx)
	if ctx.Value(oauth2.HTTPClient) == nil {
		client := &http.Client{Transport: remote.NewTransport(), Timeout: remote.HeaderTimeout}
		ctx = context.WithValue(ctx, oauth2.HTTPClient, client)
	}
	scope := option.WithScopes(storage.ScopeReadWrite)
	if len(given) > 0 {
		return apihttp.NewTransport(ctx, base, append([]option.ClientOption{scope}, given...)...)
	}

	load := func(context.Context) (http.RoundTripper, error) {
		fresh, tokens, err := withDefaults(ctx, base, scope)
		if err == nil {
			_, err = tokens.Token()
		}
		return fresh, err
	}
	transports := reread.New(load, credentialsFile())
	first, _, err := withDefaults(ctx, base, scope)
	if err != nil {
		return nil, err
	}
	transports.Set(first)
	return rereading{transports: transports}, nil
}

// credentialsFile returns the file in which the library looks for the default credentials.
func credentialsFile() string {
	if path := os.Getenv("GOOGLE_APPLICATION_CREDENTIALS"); path != "" {
		return path
	}
	home, _ := os.UserHomeDir() // without one, there is no such file
	return filepath.Join(home, ".config", "gcloud", "application_default_credentials.json")
}

// Reopen implements objstore.Reopener.
func (s *store) Reopen(ctx context.Context) (objstore.Store, error) { return New(ctx, s.options) }

// WaitingCredentials implements objstore.CredentialRenewer.
func (s *store) WaitingCredentials() error {
	if r, ok := s.http.Transport.(rereading); ok {
		return r.transports.Waiting()
	}
	return nil
}

// rereading starts over when the file of the credentials changes, or when a token is refused.
type rereading struct {
	transports *reread.Value[http.RoundTripper]
}

func (r rereading) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := r.transports.Get(req.Context()).RoundTrip(req)
	if err == nil && resp.StatusCode == http.StatusUnauthorized {
		r.transports.Refused()
	}
	return resp, err
}

// withDefaults returns a transport that adds the default credentials, and the source of its tokens.
func withDefaults(
	ctx context.Context, base http.RoundTripper, scope option.ClientOption,
) (http.RoundTripper, oauth2.TokenSource, error) {
	creds, err := transport.Creds(ctx, scope)
	if err != nil {
		return nil, nil, err
	}
	last := creds.TokenSource
	creds.TokenSource = oauth2.ReuseTokenSourceWithExpiry(nil, tokenFunc(func() (*oauth2.Token, error) {
		// A source of the library returns its old token until ten seconds before the expiry, so a
		// new token needs a new source. If that fails, the old token may still be good.
		if fresh, err := transport.Creds(ctx, scope); err == nil {
			if _, err := fresh.TokenSource.Token(); err == nil {
				last = fresh.TokenSource
			}
		}
		token, err := last.Token()
		if err != nil {
			return nil, err
		}
		own := *token // the caller marks the token with its own margin
		return &own, nil
	}), renewEarly)
	adding, err := apihttp.NewTransport(ctx, base, scope, option.WithCredentials(creds))
	return adding, creds.TokenSource, err
}

type tokenFunc func() (*oauth2.Token, error)

func (f tokenFunc) Token() (*oauth2.Token, error) { return f() }
