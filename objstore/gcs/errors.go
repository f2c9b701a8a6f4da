package gcs

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"cloud.google.com/go/storage"
	"google.golang.org/api/googleapi"
	"google.golang.org/api/iterator"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/remote"
)

// err converts an SDK error into an *objstore.Error.
func (s *store) err(ctx context.Context, op, key string, err error, fate *remote.Fate) error {
	kind, cause := kindOf(op, err, fate.Sent())
	if kind == objstore.ErrNotFound {
		// A missing bucket must not be mistaken for a missing object. Google's reply distinguishes
		// the two. If the reply does not, check the bucket separately.
		if body := fate.NotFound(); noBucket(body) {
			kind, cause = objstore.ErrDenied, errNoBucket
		} else if !noObject(body) {
			if e := s.checkBucket(ctx); e != nil {
				kind, cause = kindOf("list", e, true)
			}
		}
	}
	return &objstore.Error{Store: s.name, Op: op, Key: key, Kind: kind, Err: cause}
}

var errNoBucket = errors.New("404: the bucket does not exist, or belongs to another project")

// checkBucket checks that the bucket exists by listing one object, which needs no additional
// permission.
func (s *store) checkBucket(ctx context.Context) error {
	it := s.bucket.Objects(ctx, &storage.Query{Prefix: s.prefix, Projection: storage.ProjectionNoACL})
	it.PageInfo().MaxSize = 1
	if _, err := it.Next(); !errors.Is(err, iterator.Done) {
		return err
	}
	return nil
}

// kindOf classifies an error. If a write may have reached the server (sent) and got no definite
// reply, the kind is ErrUnknown. ErrUnavailable is reserved for requests that were certainly not
// applied, because callers simply resend those.
func kindOf(op string, err error, sent bool) (kind, cause error) {
	write := op == "put" || op == "delete"
	status := 0
	cause = withoutURL(err)
	var api *googleapi.Error
	switch {
	case errors.As(err, &api):
		status, cause = api.Code, fmt.Errorf("%d %s", api.Code, serverMessage(api))
	case errors.Is(err, storage.ErrObjectNotExist), errors.Is(err, storage.ErrBucketNotExist):
		status = http.StatusNotFound // the SDK gives no further detail for reads
	}
	switch {
	case status == http.StatusNotFound && (op == "put" || op == "list"):
		return objstore.ErrDenied, errNoBucket // a missing object would give 412, not 404
	case status == http.StatusNotFound:
		return objstore.ErrNotFound, nil
	case status == http.StatusPreconditionFailed:
		return objstore.ErrPrecondition, cause
	case status == http.StatusConflict:
		return objstore.ErrConflict, cause
	case status == http.StatusRequestedRangeNotSatisfiable:
		return objstore.ErrInvalid, cause
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return objstore.ErrDenied, cause
	case status >= 300 && status < 400:
		return objstore.ErrDenied, fmt.Errorf("%w: the bucket is at another endpoint", cause)
	case status == http.StatusRequestEntityTooLarge:
		return objstore.ErrTooLarge, cause
	case status == http.StatusTooManyRequests:
		return objstore.ErrUnavailable, cause // rate limit, per object or overall; not applied
	case status == http.StatusRequestTimeout:
		// The reply may come from a proxy, which does not know the outcome.
	case status == http.StatusNotImplemented, status >= 400 && status < 500:
		return objstore.ErrInvalid, cause
	}
	// This includes 503, which a proxy may send after forwarding the request.
	if write && sent {
		return objstore.ErrUnknown, cause
	}
	return objstore.ErrUnavailable, cause
}

// serverMessage returns the server's error message as one line. For reads, the SDK leaves the
// message unparsed.
func serverMessage(e *googleapi.Error) string {
	text := e.Message
	if len(e.Errors) > 0 && e.Errors[0].Reason != "" {
		text = e.Errors[0].Reason + ": " + text
	}
	if text == "" {
		code, message := parse(e.Body)
		text = strings.Trim(code+": "+message, ": ")
	}
	if text == "" {
		text = http.StatusText(e.Code)
	}
	return text
}

// noBucket reports whether the body of a 404 says that the bucket is missing. The body is XML for
// reads and JSON otherwise.
func noBucket(body string) bool {
	code, message := parse(body)
	return code == "NoSuchBucket" || strings.Contains(message, "bucket does not exist")
}

func noObject(body string) bool {
	code, message := parse(body)
	return code == "NoSuchKey" || strings.HasPrefix(message, "No such object")
}

// parse returns the code and message from an error body. Missing parts are empty.
func parse(body string) (code, message string) {
	var x struct {
		Code, Message string
	}
	if xml.Unmarshal([]byte(body), &x) == nil {
		return x.Code, x.Message
	}
	var j struct {
		Error struct{ Message string }
	}
	if json.Unmarshal([]byte(body), &j) == nil {
		return "", j.Error.Message
	}
	return "", ""
}

// withoutURL removes the long URL from an HTTP client error. The enclosing error already names the
// store and the key.
func withoutURL(err error) error {
	var u *url.Error
	if errors.As(err, &u) {
		return u.Err
	}
	return err
}
