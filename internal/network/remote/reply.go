package remote

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/btrlog/btrlog/objstore"
)

// Reply describes a request that failed. Every cloud backend classifies its errors with it, so that
// one rule decides what counts as a missing object and what as a failed condition.
type Reply struct {
	Op     string // put, get, head, list or delete
	Status int    // the HTTP status, or 0 if no reply arrived
	Code   string // the service's name for the error, if it gave one
	Match  bool   // the request was a Put with IfMatch
	Sent   bool   // the request may have reached the server
}

// byCode holds the errors of S3, Azure and Google whose status would mislead.
var byCode = map[string]error{
	// Throttled, or the body did not arrive intact. The request was not applied.
	"SlowDown": objstore.ErrUnavailable, "Throttling": objstore.ErrUnavailable,
	"ThrottlingException": objstore.ErrUnavailable, "RequestThrottled": objstore.ErrUnavailable,
	"TooManyRequests": objstore.ErrUnavailable, "RequestLimitExceeded": objstore.ErrUnavailable,
	"ServerBusy": objstore.ErrUnavailable, "KMS.ThrottlingException": objstore.ErrUnavailable,
	"RequestTimeout": objstore.ErrUnavailable, "IncompleteBody": objstore.ErrUnavailable,
	"BadDigest": objstore.ErrUnavailable, "XAmzContentSHA256Mismatch": objstore.ErrUnavailable,
	"Md5Mismatch": objstore.ErrUnavailable, "Crc64Mismatch": objstore.ErrUnavailable,
	// The next request may carry renewed credentials.
	"ExpiredToken": objstore.ErrUnavailable, "TokenRefreshRequired": objstore.ErrUnavailable,

	// The bucket or the account is missing or closed, or the credentials are wrong.
	"NoSuchBucket": objstore.ErrDenied, "InvalidBucketState": objstore.ErrDenied,
	"InvalidToken": objstore.ErrDenied, "AuthorizationHeaderMalformed": objstore.ErrDenied,
	"ContainerNotFound": objstore.ErrDenied, "ContainerBeingDeleted": objstore.ErrDenied,
	"ContainerDisabled": objstore.ErrDenied, "AccountIsDisabled": objstore.ErrDenied,
	"ResourceNotFound": objstore.ErrDenied,
	// The status is 409, but retrying does not help.
	"BlobImmutableDueToPolicy": objstore.ErrDenied, "BlobImmutableDueToLegalHold": objstore.ErrDenied,
	"BlobArchived": objstore.ErrDenied, "BlobBeingRehydrated": objstore.ErrDenied,
	"InvalidObjectState": objstore.ErrDenied,
	// The status is 412, but our condition is not the cause. Taking it for one would make a node
	// believe that its object is stored already.
	"orgPolicyConstraintFailed": objstore.ErrDenied,
}

// byCodeOfPut is like byCode, for errors that have this meaning only for a Put.
var byCodeOfPut = map[string]error{
	// Azure's answer to If-None-Match: * has status 409.
	"BlobAlreadyExists": objstore.ErrPrecondition,
	"EntityTooLarge":    objstore.ErrTooLarge, "RequestBodyTooLarge": objstore.ErrTooLarge,
	// The status is 409, but the key will never fit: a directory or another type of blob has it.
	"ObjectParentIsFile": objstore.ErrInvalid, "ExistingObjectIsDirectory": objstore.ErrInvalid,
	"InvalidBlobType": objstore.ErrInvalid, "ResourceTypeMismatch": objstore.ErrInvalid,
	"PathConflict": objstore.ErrInvalid, "PathAlreadyExists": objstore.ErrInvalid,
	"DirectoryIsNotEmpty": objstore.ErrInvalid,
}

// Kind returns the Kind for an objstore.Error. It is ErrNotFound only if the service itself says
// that the object is missing, and ErrInvalid for a read only if the range starts past the end. If a
// write may have reached the server and got no definite reply, the kind is ErrUnknown.
// ErrUnavailable is reserved for requests that were certainly not applied, because callers simply
// resend those.
func (r Reply) Kind() error {
	put := r.Op == "put"
	write := r.Op == "put" || r.Op == "delete"
	if kind := byCode[r.Code]; kind != nil {
		return kind
	}
	if kind := byCodeOfPut[r.Code]; kind != nil && put {
		return kind
	}
	switch s := r.Status; {
	case strings.HasPrefix(r.Code, "Lease"), strings.HasPrefix(r.Code, "KMS.") && s < 500:
		return objstore.ErrDenied
	case r.Unexplained():
		return objstore.ErrUnavailable
	case s == http.StatusPreconditionFailed && put,
		s == http.StatusNotFound && r.Match: // the answer to If-Match on an absent key
		return objstore.ErrPrecondition
	case s == http.StatusNotFound && r.ofOneObject():
		return objstore.ErrNotFound
	case s == http.StatusConflict && write:
		return objstore.ErrConflict
	case s == http.StatusConflict, s == http.StatusTooManyRequests:
		return objstore.ErrUnavailable
	case s == http.StatusRequestedRangeNotSatisfiable && r.Op == "get":
		return objstore.ErrInvalid
	case s == http.StatusRequestEntityTooLarge && put:
		return objstore.ErrTooLarge
	case s == http.StatusRequestTimeout, s == statusClientClosed:
		// The reply may come from a proxy, which does not know the outcome.
	case write && (s == http.StatusBadRequest || s == http.StatusNotImplemented):
		return objstore.ErrInvalid
	case s >= 300 && s < 500, s == http.StatusNotImplemented:
		return objstore.ErrDenied
	}
	// This includes a 503 without a throttling code, which a proxy may send after forwarding the
	// request, and Azure's 500 OperationTimedOut.
	if write && r.Sent {
		return objstore.ErrUnknown
	}
	return objstore.ErrUnavailable
}

// statusClientClosed is the status of a request that was cancelled while the server worked on it.
const statusClientClosed = 499

func (r Reply) ofOneObject() bool { return r.Op == "get" || r.Op == "head" || r.Op == "delete" }

// Unexplained reports whether the reply is a 404 that does not say what is missing. A gateway that
// has lost its route to the store sends such replies for every key. See [ConfirmAbsent].
func (r Reply) Unexplained() bool {
	return r.Status == http.StatusNotFound && (r.ofOneObject() || r.Match) && byCode[r.Code] == nil &&
		r.Code != "NoSuchKey" && r.Code != "BlobNotFound"
}

// ConfirmAbsent returns the error for an unexplained 404. Its kind is ErrNotFound, or
// ErrPrecondition for a Put, only if a listing succeeds and lacks the key.
func ConfirmAbsent(ctx context.Context, s objstore.Store, op, key string) error {
	e := &objstore.Error{Store: s.String(), Op: op, Key: key, Kind: objstore.ErrNotFound}
	page, err := s.List(ctx, key, "", 1)
	var failed *objstore.Error
	switch {
	case errors.As(err, &failed):
		e.Kind = failed.Kind
		e.Err = fmt.Errorf("404, and the bucket cannot be listed: %w", failed.Err)
	case err != nil:
		e.Kind = objstore.ErrUnavailable
		e.Err = err
	case len(page.Objects) > 0 && page.Objects[0].Key == key:
		e.Kind = objstore.ErrUnavailable
		e.Err = errors.New("404, but the bucket lists the object")
	case op == "put":
		e.Kind = objstore.ErrPrecondition
	}
	return e
}
