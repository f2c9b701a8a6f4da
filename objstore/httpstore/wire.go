// Package httpstore provides access to an object store over HTTP. [Handler] serves any
// objstore.Store, and [New] returns a client for one or more such handlers. BtrLog nodes use this
// package to serve clients that have no direct access to the bucket. Write conditions are passed
// through to the underlying store, so the client that New returns behaves like any other backend.
//
// These requests are served under [Path]:
//
//	PUT    <key>   body, Btrlog-Metadata,                → 200, object info
//	               Btrlog-Checksum,
//	               If-None-Match: * or If-Match: "etag"
//	GET    <key>   Range: bytes=a-b                      → 200 or 206, object info, body, trailer
//	HEAD   <key>                                         → 200, object info
//	DELETE <key>                                         → 204
//	GET    (none)  ?prefix= &after= &limit=              → 200, JSON page
//	HEAD   (none)                                        → 204 (liveness check)
//
// With the header Btrlog-Progress, a PUT or GET also gets a 102 about once a second, while its body
// moves and the reply has not begun.
//
// Tests cover each of these invariants:
//
//  1. Every reply carries the Btrlog-Store header. A reply without it comes from a proxy, another
//     program, or a node that is still starting. The client never treats such a reply as the
//     store's result. In particular, a 404 without the header does not mean that the object is
//     missing.
//  2. The Btrlog-Error header determines the error kind. The status code is only for people and
//     proxies.
//  3. The client returns ErrUnknown for a write that may have been sent but got no definite reply.
//     It never resends such a write. A second attempt could conflict with the first, or overwrite a
//     newer write.
//  4. A body is complete only if it has the announced length and the trailer reports no error.
//  5. A truncated body is resumed from another node only if the ETag is unchanged.
//  6. A PUT whose body does not match its checksum is not applied.
package httpstore

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/objstore"
)

// Path is where a node serves its store. It ends in a slash; the percent-encoded key follows.
const Path = "/btrlog/v1/store/"

const (
	headerStore    = "Btrlog-Store" // protocol version
	headerError    = "Btrlog-Error" // kind of error, as header or trailer
	headerMessage  = "Btrlog-Error-Message"
	headerMetadata = "Btrlog-Metadata" // JSON object of strings
	headerSize     = "Btrlog-Size"     // bytes of the whole object
	headerLength   = "Btrlog-Length"   // bytes of this body
	headerModified = "Btrlog-Modified" // RFC 3339 with nanoseconds; absent if the store has no clock
	// headerCold holds the escaped class of Info.Cold, or of the ColdError in an error.
	headerCold = "Btrlog-Cold"
	// headerChecksum holds the CRC-32C of a PUT's body. It is optional.
	headerChecksum = "Btrlog-Checksum"
	// headerProgress asks for an interim reply, with status 102, while a large body moves.
	headerProgress = "Btrlog-Progress"
	// headerRetryAfter holds QuotaError.RetryAfter as a Go duration. Retry-After has only seconds.
	headerRetryAfter = "Btrlog-Retry-After"

	storeVersion = "1"

	maxErrorBytes    = 8 << 10
	maxMetadataBytes = 64 << 10 // encoded header: 2048 bytes with worst-case JSON escaping
	// maxPageBytes limits the size of an encoded page. It allows for 1000 keys of 1024 bytes, with
	// every byte quoted as \u00XX, plus their descriptions.
	maxPageBytes = objstore.MaxListLimit * (6*objstore.MaxKeyBytes + 1024)
)

// kinds maps objstore's error kinds to names and status codes. The names are part of the protocol.
var kinds = []struct {
	name   string
	status int
	kind   error
}{
	{"not-found", http.StatusNotFound, objstore.ErrNotFound},
	{"precondition", http.StatusPreconditionFailed, objstore.ErrPrecondition},
	{"conflict", http.StatusConflict, objstore.ErrConflict},
	{"unavailable", http.StatusServiceUnavailable, objstore.ErrUnavailable},
	{"unknown", http.StatusGatewayTimeout, objstore.ErrUnknown},
	{"damaged", http.StatusInternalServerError, objstore.ErrDamaged},
	{"invalid", http.StatusBadRequest, objstore.ErrInvalid},
	{"too-large", http.StatusRequestEntityTooLarge, objstore.ErrTooLarge},
	{"denied", http.StatusForbidden, objstore.ErrDenied},
}

// errorReply is the JSON body of an error response.
type errorReply struct {
	Error   string `json:"error"`
	Message string `json:"message"`
}

// kindOf returns the name and status for a store error. It uses the outermost kind, because
// ErrUnknown may wrap an error of another kind. An error without a kind becomes ErrUnknown for a
// write and ErrUnavailable for a read.
func kindOf(err error, write bool) (name string, status int) {
	kind := objstore.ErrUnavailable
	if write {
		kind = objstore.ErrUnknown
	}
	var e *objstore.Error
	if errors.As(err, &e) {
		kind = e.Kind
	}
	for _, k := range kinds {
		if k.kind == kind {
			return k.name, k.status
		}
	}
	return kindOf(nil, write)
}

// kindNamed returns the error kind with the given name, or nil if the name is unknown.
func kindNamed(name string) error {
	for _, k := range kinds {
		if k.name == name {
			return k.kind
		}
	}
	return nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(body []byte) string { return fmt.Sprintf("%08x", crc32.Checksum(body, castagnoli)) }

// escapeKey percent-encodes everything but unreserved characters and slashes, so that no proxy
// has a reason to rewrite it.
func escapeKey(key string) string {
	return escape(key, "/")
}

func escape(s, keep string) string {
	const hex = "0123456789ABCDEF"
	var b strings.Builder
	for i := range len(s) {
		c := s[i]
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' ||
			strings.IndexByte("-_.~", c) >= 0 || strings.IndexByte(keep, c) >= 0 {
			b.WriteByte(c)
			continue
		}
		b.Write([]byte{'%', hex[c>>4], hex[c&15]})
	}
	return b.String()
}

// quoteETag encodes an opaque ETag, which may contain any byte, as an HTTP entity tag.
func quoteETag(etag string) string { return `"` + escape(etag, "") + `"` }

func unquoteETag(s string) (string, error) {
	if len(s) < 2 || s[0] != '"' || s[len(s)-1] != '"' {
		return "", fmt.Errorf("entity tag %.80q is not one quoted string", s)
	}
	return url.PathUnescape(s[1 : len(s)-1])
}

// setInfo encodes an object's Info as headers, which works for both HEAD and GET.
func setInfo(h http.Header, i objstore.Info) {
	h.Set("Etag", quoteETag(i.ETag))
	h.Set(headerSize, strconv.FormatInt(i.Size, 10))
	if !i.Modified.IsZero() {
		h.Set(headerModified, i.Modified.UTC().Format(time.RFC3339Nano))
	}
	if meta := portable(i.Metadata); len(meta) != 0 {
		setMetadata(h, meta)
	}
	setCold(h, i.Cold)
}

// portable leaves out the entries that a client would refuse, such as those of a copying tool.
func portable(meta map[string]string) map[string]string {
	if objstore.CheckMetadata(meta) == nil {
		return meta
	}
	meta = maps.Clone(meta)
	maps.DeleteFunc(meta, func(name, value string) bool {
		return objstore.CheckMetadata(map[string]string{name: value}) != nil
	})
	return meta
}

func setCold(h http.Header, class string) {
	if class != "" {
		h.Set(headerCold, escape(class, "/"))
	}
}

func readCold(h http.Header) string {
	if class, err := url.PathUnescape(h.Get(headerCold)); err == nil {
		return class
	}
	return h.Get(headerCold)
}

func setMetadata(h http.Header, meta map[string]string) {
	text, _ := json.Marshal(meta) // a map of strings always encodes
	h.Set(headerMetadata, string(text))
}

func readMetadata(h http.Header) (map[string]string, error) {
	text := h.Get(headerMetadata)
	if text == "" {
		return nil, nil
	}
	if len(text) > maxMetadataBytes {
		return nil, fmt.Errorf("header %s has %d bytes, the limit is %d", headerMetadata, len(text), maxMetadataBytes)
	}
	var meta map[string]string
	if err := json.Unmarshal([]byte(text), &meta); err != nil {
		return nil, fmt.Errorf("header %s: %w", headerMetadata, err)
	}
	return meta, objstore.CheckMetadata(meta)
}

func readInfo(h http.Header, key string) (objstore.Info, error) {
	i := objstore.Info{Key: key, Cold: readCold(h)}
	var err error
	if i.ETag, err = unquoteETag(h.Get("Etag")); err != nil {
		return i, err
	}
	if i.Size, err = readCount(h, headerSize); err != nil {
		return i, err
	}
	if m := h.Get(headerModified); m != "" {
		if i.Modified, err = time.Parse(time.RFC3339Nano, m); err != nil {
			return i, fmt.Errorf("header %s: %w", headerModified, err)
		}
	}
	i.Metadata, err = readMetadata(h)
	return i, err
}

func readCount(h http.Header, name string) (int64, error) {
	n, err := strconv.ParseInt(h.Get(name), 10, 64)
	if err != nil || n < 0 {
		return 0, fmt.Errorf("header %s is %.40q, want a number of bytes", name, h.Get(name))
	}
	return n, nil
}

// formatRange returns the value of the Range header, or "" for the whole object.
func formatRange(r objstore.Range) string {
	switch {
	case r == objstore.Whole:
		return ""
	case r.Length == 0, r.Offset+r.Length-1 < r.Offset && r.Length != 1:
		return fmt.Sprintf("bytes=%d-", r.Offset)
	}
	return fmt.Sprintf("bytes=%d-%d", r.Offset, r.Offset+r.Length-1)
}

// parseRange parses the output of formatRange. It rejects suffix ranges and range lists, which the
// client never sends. An error is safer than returning the wrong bytes.
func parseRange(s string) (objstore.Range, error) {
	if s == "" {
		return objstore.Whole, nil
	}
	bad := fmt.Errorf("range %.80q is not of the form bytes=first-last or bytes=first-", s)
	spec, ok := strings.CutPrefix(s, "bytes=")
	from, to, dash := strings.Cut(spec, "-")
	first, err := strconv.ParseInt(from, 10, 64)
	if !ok || !dash || err != nil || first < 0 {
		return objstore.Range{}, bad
	}
	if to == "" {
		return objstore.Range{Offset: first}, nil
	}
	last, err := strconv.ParseInt(to, 10, 64)
	if err != nil || last < first || last-first+1 <= 0 {
		return objstore.Range{}, bad
	}
	return objstore.Range{Offset: first, Length: last - first + 1}, nil
}

// pageReply is the JSON of a listing.
type pageReply struct {
	Objects []objectReply `json:"objects"`
	More    bool          `json:"more,omitempty"`
}

type objectReply struct {
	Key      string    `json:"key"`
	Size     int64     `json:"size"`
	ETag     []byte    `json:"etag"` // base64: an opaque ETag need not be UTF-8
	Modified time.Time `json:"modified,omitzero"`
	Cold     string    `json:"cold,omitempty"`
}
