package azure

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/objstore"
)

// err converts an SDK error into an *objstore.Error. The match flag is true for a Put with IfMatch.
// The sent flag is true if the request may have reached the server.
func (s *store) err(ctx context.Context, op, key string, err error, match, sent bool) error {
	r := remote.Reply{Op: op, Match: match, Sent: sent}
	cause := withoutQuery(err)
	var resp *azcore.ResponseError
	if errors.As(err, &resp) {
		r.Status, r.Code = resp.StatusCode, resp.ErrorCode
		// The SDK's text has a dozen lines, with the request's URL.
		cause = fmt.Errorf("%d %s", r.Status, r.Code)
		if resp.RawResponse != nil {
			if id := resp.RawResponse.Header.Get("X-Ms-Request-Id"); id != "" {
				cause = fmt.Errorf("%w (request %s)", cause, id)
			}
		}
	}
	switch {
	case r.Unexplained():
		return remote.ConfirmAbsent(ctx, s, op, key)
	case r.Code == "BlobArchived" || r.Code == "BlobBeingRehydrated":
		cause = fmt.Errorf("%w: %w", cause, &objstore.ColdError{Class: string(blob.AccessTierArchive)})
	case strings.HasPrefix(r.Code, "Lease"):
		cause = fmt.Errorf("%w: the blob has a lease; break the lease", cause)
	case r.Status >= 300 && r.Status < 400:
		cause = fmt.Errorf("%w: the account is at another endpoint", cause)
	}
	return &objstore.Error{Store: s.name, Op: op, Key: key, Kind: r.Kind(), Err: cause}
}

// withoutQuery removes the URL from an HTTP client error, because the URL may contain a SAS token.
func withoutQuery(err error) error {
	var u *url.Error
	if errors.As(err, &u) {
		return u.Err
	}
	return err
}
