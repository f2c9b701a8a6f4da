package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"sync/atomic"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/objstore"
)

// err converts an SDK error into an *objstore.Error. The match flag is true for a Put with IfMatch.
// The sent flag is true if the request may have reached the server.
func (s *store) err(ctx context.Context, op, key string, err error, match, sent bool) error {
	r, cause := replyOf(err)
	r.Op, r.Match, r.Sent = op, match, sent
	s.refuseCredentials(ctx, r.Code)
	switch {
	case r.Unexplained():
		return remote.ConfirmAbsent(ctx, s, op, key)
	case r.Code == "InvalidObjectState" && op == "get":
		cause = s.coldCause(ctx, key, err)
	case r.Code == "RequestTimeTooSkewed":
		cause = fmt.Errorf("%w: set this machine's clock", cause)
	case op == "list" && (r.Code == "InvalidRequest" || r.Code == "NotImplemented"):
		cause = fmt.Errorf("%w (a directory bucket, as of S3 Express, cannot be used)", cause)
	case r.Status >= 300 && r.Status < 400:
		cause = fmt.Errorf("%w: the bucket is in another region or at another endpoint", cause)
	}
	return &objstore.Error{Store: s.name, Op: op, Key: key, Kind: r.Kind(), Err: cause}
}

// replyOf returns the status and code of an SDK error, and a short form of the error.
func replyOf(err error) (r remote.Reply, cause error) {
	var resp *awshttp.ResponseError
	if errors.As(err, &resp) {
		r.Status = resp.HTTPStatusCode()
	}
	var api smithy.APIError
	if !errors.As(err, &api) || api.ErrorCode() == "" {
		return r, err
	}
	r.Code = api.ErrorCode()
	cause = fmt.Errorf("%d %s: %s", r.Status, r.Code, api.ErrorMessage())
	if resp != nil && resp.ServiceRequestID() != "" {
		cause = fmt.Errorf("%w (request %s)", cause, resp.ServiceRequestID())
	}
	return r, cause
}

// tracked returns a context that records whether a request got a connection. A request without a
// connection was certainly not applied.
func tracked(ctx context.Context) (context.Context, *atomic.Bool) {
	sent := new(atomic.Bool)
	return httptrace.WithClientTrace(ctx,
		&httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent.Store(true) }}), sent
}
