package s3

import (
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
)

// Callers compare the ETag of a listing with that of a read, to see whether an object has changed.
// Some servers quote only one of the two. The headers' spelling counts, because If-Match needs it,
// and because earlier releases have stored digests of it.

// headerETag returns the ETag from a reply's header, and notes how the server spells it.
func (s *store) headerETag(header *string) string {
	etag := aws.ToString(header)
	if etag != "" {
		s.bareHeaders.Store(!strings.HasSuffix(etag, `"`))
	}
	return etag
}

// listedETag spells an ETag from a listing as a header would.
func (s *store) listedETag(listed *string) string {
	etag := aws.ToString(listed)
	switch {
	case s.bareHeaders.Load():
		return strings.Trim(etag, `"`)
	case etag == "" || strings.HasSuffix(etag, `"`):
		return etag
	}
	return `"` + etag + `"`
}
