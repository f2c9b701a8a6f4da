package faulty

import (
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/objstore"
)

// Reply is an error reply of a cloud's object store, or of a gateway in front of it.
type Reply struct {
	Cloud  string // s3, gcs, azure, or gateway
	Status int
	Code   string // the service's name for the error; a gateway gives none
}

func (r Reply) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s %d %s", r.Cloud, r.Status, r.Code))
}

// Replies returns the failures that a request can meet, whatever the state of its object: every
// error status that S3, Google Cloud Storage and Azure Blob Storage document, with the codes that
// change the meaning of a status. It omits the three replies that describe the object: no such
// object, a failed condition, and a range past the end. A test gets those by changing the object.
func Replies() []Reply { return slices.Clone(replies) }

var replies = slices.Concat(
	of("s3", 301, "PermanentRedirect"),
	of("s3", 304, "NotModified"),
	of("s3", 307, "TemporaryRedirect"),
	of("s3", 400, "ExpiredToken", "InvalidToken", "TokenRefreshRequired", "AuthorizationHeaderMalformed",
		"BadDigest", "IncompleteBody", "RequestTimeout", "EntityTooLarge", "InvalidArgument", "InvalidRequest",
		"KMS.DisabledException", "KMS.NotFoundException", "KMS.KMSInvalidStateException"),
	of("s3", 403, "AccessDenied", "AllAccessDisabled", "InvalidAccessKeyId", "InvalidObjectState",
		"RequestTimeTooSkewed", "SignatureDoesNotMatch"),
	of("s3", 404, "NoSuchBucket"),
	of("s3", 405, "MethodNotAllowed"),
	of("s3", 409, "ConditionalRequestConflict", "OperationAborted", "InvalidBucketState"),
	of("s3", 411, "MissingContentLength"),
	of("s3", 500, "InternalError"),
	of("s3", 501, "NotImplemented"),
	of("s3", 503, "SlowDown", "ServiceUnavailable"),

	of("gcs", 302, "found"),
	of("gcs", 303, "mediaDownloadRedirect"),
	of("gcs", 304, "notModified"),
	of("gcs", 307, "temporaryRedirect"),
	of("gcs", 400, "badRequest", "invalid", "cloudKmsDisabled", "userProjectMissing"),
	of("gcs", 401, "authError", "required"),
	of("gcs", 403, "forbidden", "accountDisabled", "retentionPolicyNotMet", "objectUnderActiveHold"),
	of("gcs", 404, "NoSuchBucket"),
	of("gcs", 405, "methodNotAllowed"),
	of("gcs", 408, "uploadBrokenConnection"),
	of("gcs", 409, "conflict"),
	of("gcs", 410, "gone"),
	of("gcs", 411, ""),
	of("gcs", 412, "orgPolicyConstraintFailed"),
	of("gcs", 413, "uploadTooLarge"),
	of("gcs", 429, "rateLimitExceeded"),
	of("gcs", 499, ""),
	of("gcs", 500, "backendError"),
	of("gcs", 502, ""),
	of("gcs", 503, "backendError"),
	of("gcs", 504, ""),

	of("azure", 304, ""),
	of("azure", 400, "InvalidAuthenticationInfo", "InvalidHeaderValue", "InvalidInput", "Md5Mismatch"),
	of("azure", 401, "InvalidAuthenticationInfo", "NoAuthenticationInformation"),
	of("azure", 403, "AuthenticationFailed", "AuthorizationPermissionMismatch", "AccountIsDisabled"),
	of("azure", 404, "ContainerNotFound", "ResourceNotFound"),
	of("azure", 405, "UnsupportedHttpVerb"),
	of("azure", 409, "BlobArchived", "BlobBeingRehydrated", "BlobImmutableDueToPolicy", "ContainerBeingDeleted",
		"ContainerDisabled", "InvalidBlobType", "PendingCopyOperation"),
	of("azure", 411, "MissingContentLengthHeader"),
	of("azure", 412, "LeaseIdMissing", "LeaseLost", "LeaseNotPresentWithBlobOperation"),
	of("azure", 413, "RequestBodyTooLarge"),
	of("azure", 500, "InternalError", "OperationTimedOut"),
	of("azure", 503, "ServerBusy"),

	of("gateway", 400, ""),
	of("gateway", 404, ""),
	of("gateway", 502, ""),
	of("gateway", 503, ""),
	of("gateway", 504, ""),
)

func of(cloud string, status int, codes ...string) (out []Reply) {
	for _, code := range codes {
		out = append(out, Reply{cloud, status, code})
	}
	return out
}

// replied returns the error that a cloud backend makes of the reply.
func (s *Store) replied(r Reply, op Op, name, key string) error {
	kind := remote.Reply{Op: name, Status: r.Status, Code: r.Code, Match: op == PutIfMatch, Sent: true}.Kind()
	return &objstore.Error{Store: s.String(), Op: name, Key: key, Kind: kind,
		Err: fmt.Errorf("%w: %v", errInjected, r)}
}

// heads reports whether a coin falls heads.
func (s *Store) heads() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rng.IntN(2) == 0
}
