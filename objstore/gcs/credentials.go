package gcs

import (
	"context"
	"net/http"
	"time"

	"cloud.google.com/go/storage"
	"golang.org/x/oauth2"
	"google.golang.org/api/option"
	"google.golang.org/api/transport"
	apihttp "google.golang.org/api/transport/http"

	"github.com/btrlog/btrlog/objstore/remote"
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
		ctx = context.WithValue(ctx, oauth2.HTTPClient, &http.Client{Timeout: remote.HeaderTimeout})
	}
	scope := option.WithScopes(storage.ScopeReadWrite)
	if len(given) > 0 {
		return apihttp.NewTransport(ctx, base, append([]option.ClientOption{scope}, given...)...)
	}
	creds, err := transport.Creds(ctx, scope)
	if err != nil {
		return nil, err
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
	return apihttp.NewTransport(ctx, base, scope, option.WithCredentials(creds))
}

type tokenFunc func() (*oauth2.Token, error)

func (f tokenFunc) Token() (*oauth2.Token, error) { return f() }
