// Package gcs stores objects in Google Cloud Storage or a compatible server. Importing it registers
// the URL scheme "gs":
//
//	gs://bucket
//	gs://bucket/prefix
//	gs://bucket?endpoint=http://127.0.0.1:4443   an emulator (or set STORAGE_EMULATOR_HOST)
//
// The store uses Application Default Credentials, which come from GOOGLE_APPLICATION_CREDENTIALS,
// gcloud's credentials file, or the metadata server. The store sends credentials only to endpoints
// that use TLS.
//
// An object's ETag is its generation, a number that the service never reuses. A conditional Put is
// one upload with ifGenerationMatch, where 0 means that the object must not exist.
//
// Google allows about one write per object per second and rejects further writes with 429. A
// takeover therefore takes an extra second, and objstore.Probe several.
//
// Objects of every storage class can be read at once, so objstore.Info.Cold is always empty.
//
// The package is a separate module, so only programs that use it depend on the Google Cloud SDK.
package gcs

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"cloud.google.com/go/storage"
	"github.com/googleapis/gax-go/v2"
	"google.golang.org/api/iterator"
	"google.golang.org/api/option"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/objstore"
)

func init() { objstore.Register("gs", open) }

// Options configures a store. Unset fields fall back to the environment.
type Options struct {
	Bucket string
	// Prefix is an optional prefix for all keys, without leading or trailing slashes. Prefix and
	// key together must fit in objstore.MaxKeyBytes.
	Prefix string
	// Endpoint is the server's URL, without a path. The default is STORAGE_EMULATOR_HOST if that is
	// set, and Google's service otherwise.
	Endpoint string
	// Credentials overrides the credentials from the environment. Credentials are sent only over
	// TLS.
	Credentials []option.ClientOption
	// Transport overrides the default HTTP transport, which has connection limits and timeouts.
	Transport http.RoundTripper
}

// The SDK retries reads with jitter. It sends writes only once and leaves retries to the caller.
const (
	readAttempts = 3
	// maxRequests limits the requests for one Get. Otherwise the SDK would keep resuming a
	// truncated body for as long as the server replies.
	maxRequests   = 10
	retryDelay    = 200 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

type store struct {
	client *storage.Client
	bucket *storage.BucketHandle
	http   *http.Client
	prefix string // with a slash at its end, or empty
	name   string

	options Options
	rights  remote.Rights
}

func open(ctx context.Context, u *url.URL) (_ objstore.Store, err error) {
	var o Options
	o.Bucket, o.Prefix, err = remote.ReadURL(u,
		"gs://bucket/prefix", map[string]remote.Param{"endpoint": remote.Text(&o.Endpoint)})
	if err != nil {
		return nil, err
	}
	return New(ctx, o)
}

// New opens a store, or returns an error that names the missing setting. It loads credentials but
// does not contact the store. Use objstore.Probe to test access.
func New(ctx context.Context, o Options) (objstore.Store, error) {
	switch {
	case o.Bucket == "":
		return nil, fmt.Errorf("objstore: gcs: no bucket given")
	case o.Prefix != "" && objstore.CheckKey(o.Prefix) != nil:
		return nil, fmt.Errorf("objstore: gcs: prefix %q: %w", o.Prefix, objstore.CheckKey(o.Prefix))
	}
	s := &store{name: "gs://" + o.Bucket, options: o}
	if o.Prefix != "" {
		s.prefix = o.Prefix + "/"
		s.name += "/" + o.Prefix
	}
	endpoint, err := endpointOf(o)
	if err != nil {
		return nil, err
	}
	if endpoint != nil {
		s.name += " at " + endpoint.Host
	}
	var base http.RoundTripper = remote.NewTransport()
	if o.Transport != nil {
		base = o.Transport
	}
	base = remote.Tracker{Base: remote.Watchful{Base: base}}
	if endpoint == nil || endpoint.Scheme == "https" {
		if base, err = authenticated(ctx, base, o.Credentials); err != nil {
			return nil, fmt.Errorf("objstore: %s: looking for credentials: %w", s.name, err)
		}
	}
	if r, ok := base.(rereading); ok {
		r.transports.SetTrial(func(ctx context.Context, transport http.RoundTripper) error {
			candidate := &store{prefix: s.prefix, name: s.name, options: o}
			if err := candidate.connect(ctx, endpoint, transport); err != nil {
				return err
			}
			return s.rights.Try(ctx, candidate) // it stays open, because the connections are those of s
		})
	}
	if err := s.connect(ctx, endpoint, base); err != nil {
		return nil, err
	}
	return s, nil
}

// connect makes the SDK's client. The transport adds any credentials, so the SDK loads none.
func (s *store) connect(ctx context.Context, endpoint *url.URL, transport http.RoundTripper) (err error) {
	s.http = &http.Client{Transport: transport, CheckRedirect: remote.NoRedirect}
	opts := []option.ClientOption{option.WithHTTPClient(s.http), option.WithoutAuthentication()}
	if endpoint != nil {
		opts = append(opts, option.WithEndpoint(endpoint.JoinPath("storage/v1/").String()))
	}
	if s.client, err = storage.NewClient(context.WithoutCancel(ctx), opts...); err != nil {
		return fmt.Errorf("objstore: %s: %w", s.name, err)
	}
	s.bucket = s.client.Bucket(s.options.Bucket).Retryer(storage.WithMaxAttempts(readAttempts),
		storage.WithBackoff(gax.Backoff{Initial: retryDelay, Max: maxRetryDelay, Multiplier: 2}))
	return nil
}

// endpointOf returns the custom endpoint, or nil for Google's service.
func endpointOf(o Options) (*url.URL, error) {
	raw, from := o.Endpoint, "the endpoint"
	if raw == "" {
		if raw, from = os.Getenv("STORAGE_EMULATOR_HOST"), "STORAGE_EMULATOR_HOST"; raw == "" {
			return nil, nil
		}
		if !strings.Contains(raw, "://") {
			raw = "http://" + raw
		}
	}
	u, err := url.Parse(raw)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.User != nil ||
		strings.Trim(u.Path, "/") != "" || u.RawQuery != "" {
		return nil, fmt.Errorf("objstore: gcs: %s must be http://host:port or https://host:port, "+
			"without credentials and path", from)
	}
	return u, nil
}

func (s *store) String() string { return s.name }

// Close closes idle connections.
func (s *store) Close() error {
	s.http.CloseIdleConnections()
	return s.client.Close()
}

// object returns a handle for reads.
func (s *store) object(key string) *storage.ObjectHandle { return s.bucket.Object(s.prefix + key) }

// once returns a handle for a write, with SDK retries disabled. After a lost reply, a retry would
// conflict with the first attempt and look like a lost race. The caller gets ErrUnknown instead and
// checks the object.
func (s *store) once(key string) *storage.ObjectHandle {
	return s.object(key).Retryer(storage.WithPolicy(storage.RetryNever))
}

// never is a generation number that no object has. It stands in for a malformed ETag, so that the
// service rejects the condition.
const never = math.MaxInt64

// generation converts an ETag to a value for ifGenerationMatch. It never returns 0, which would
// mean "if absent".
func generation(etag string) int64 {
	if g, err := strconv.ParseInt(etag, 10, 64); err == nil && g > 0 {
		return g
	}
	return never
}

func etagOf(generation int64) string { return strconv.FormatInt(generation, 10) }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (s *store) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if err := objstore.CheckPut(s.name, key, body, meta); err != nil {
		return objstore.Info{}, err
	}
	if err := s.check(ctx, "put", key); err != nil {
		return objstore.Info{}, err
	}
	object := s.once(key)
	etag, match := cond.Match()
	switch {
	case cond.IsIfAbsent():
		object = object.If(storage.Conditions{DoesNotExist: true})
	case match:
		object = object.If(storage.Conditions{GenerationMatch: generation(etag)})
	}
	ctx, fate := remote.Track(ctx)
	w := object.NewWriter(ctx)
	w.ChunkSize = 0 // one request, and no copy of the body
	w.ContentType = "application/octet-stream"
	w.Metadata = meta
	w.CRC32C, w.SendCRC32C = crc32.Checksum(body, castagnoli), true // verified before the object is stored
	// Close waits for the reply and also reports any error from Write.
	_, _ = w.Write(body)
	if err := w.Close(); err != nil {
		return objstore.Info{}, s.err(ctx, "put", key, err, fate)
	}
	a := w.Attrs()
	if a == nil || a.Generation <= 0 || a.Size != int64(len(body)) {
		return objstore.Info{}, &objstore.Error{
			Store: s.name,
			Op:    "put",
			Key:   key,
			Kind:  objstore.ErrUnknown,
			Err:   fmt.Errorf("the answer does not describe the object: %+v", a),
		}
	}
	s.rights.Wrote(key)
	if match {
		s.rights.Removed(key) // Google lets only those replace an object who may delete it
	}
	return objstore.Info{Key: key, Size: a.Size, ETag: etagOf(a.Generation), Modified: a.Updated}, nil
}

func (s *store) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if err := objstore.CheckKey(key); err != nil {
		return nil, objstore.Info{}, s.invalid("get", key, err)
	}
	if r.Offset < 0 || r.Length < 0 {
		return nil, objstore.Info{}, s.invalid("get", key, fmt.Errorf("range at %d of %d bytes", r.Offset, r.Length))
	}
	if err := s.check(ctx, "get", key); err != nil {
		return nil, objstore.Info{}, err
	}
	length := r.Length
	if length == 0 {
		length = -1 // up to the end
	}
	ctx, fate := remote.TrackAtMost(ctx, maxRequests)
	in, err := s.object(key).NewRangeReader(ctx, r.Offset, length)
	if err != nil {
		return nil, objstore.Info{}, s.err(ctx, "get", key, err, fate)
	}
	a := in.Attrs
	info := objstore.Info{
		Key:      key,
		Size:     a.Size,
		ETag:     etagOf(a.Generation),
		Modified: a.LastModified,
		Metadata: lower(in.Metadata()),
	}
	kind := objstore.ErrUnavailable
	if a.Generation <= 0 || a.Size < 0 {
		err = fmt.Errorf("the answer names generation %d and size %d", a.Generation, a.Size)
	} else {
		kind, err = remote.Arrived(r, a.StartOffset, a.StartOffset+in.Remain(), a.Size)
	}
	if err != nil {
		in.Close()
		return nil, objstore.Info{}, &objstore.Error{Store: s.name, Op: "get", Key: key, Kind: kind, Err: err}
	}
	s.rights.Read(key)
	return remote.NewBody(s.name, key, in, in.Remain()), info, nil
}

// lower restores the lower-case metadata names, because HTTP does not preserve case.
func lower(m map[string]string) map[string]string {
	out := make(map[string]string, len(m))
	for k, v := range m {
		out[strings.ToLower(k)] = v
	}
	return out
}

func (s *store) Head(ctx context.Context, key string) (objstore.Info, error) {
	if err := objstore.CheckKey(key); err != nil {
		return objstore.Info{}, s.invalid("head", key, err)
	}
	if err := s.check(ctx, "head", key); err != nil {
		return objstore.Info{}, err
	}
	ctx, fate := remote.Track(ctx)
	a, err := s.object(key).Attrs(ctx)
	if err != nil {
		return objstore.Info{}, s.err(ctx, "head", key, err, fate)
	}
	return objstore.Info{
		Key:      key,
		Size:     a.Size,
		ETag:     etagOf(a.Generation),
		Modified: a.Updated,
		Metadata: lower(a.Metadata),
	}, nil
}

// listed names the attributes that a listing asks for.
var listed = []string{"Name", "Size", "Generation", "Updated"}

// List implements objstore.Store. It follows page tokens until the page is full. Google's
// startOffset parameter is inclusive, so List skips that key.
func (s *store) List(ctx context.Context, prefix, startAfter string, limit int) (objstore.Page, error) {
	limit, err := objstore.CheckList(s.name, prefix, limit)
	if err != nil {
		return objstore.Page{}, err
	}
	if err := objstore.CheckContext(ctx, s.name, "list", prefix); err != nil {
		return objstore.Page{}, err
	}
	q := &storage.Query{Prefix: s.prefix + prefix, Projection: storage.ProjectionNoACL}
	if err := q.SetAttrSelection(listed); err != nil {
		return objstore.Page{}, s.invalid("list", prefix, err)
	}
	most := limit
	if startAfter != "" {
		q.StartOffset = s.prefix + startAfter
		most = min(limit+1, objstore.MaxListLimit) // the service's largest page
	}
	ctx, fate := remote.Track(ctx)
	it := s.bucket.Objects(ctx, q)
	it.PageInfo().MaxSize = most
	page, last := objstore.Page{}, ""
	for {
		// The page is full, so do not fetch another. Page.More may be true even if no objects
		// follow.
		if len(page.Objects) == limit && it.PageInfo().Remaining() == 0 {
			page.More = it.PageInfo().Token != ""
			return page, nil
		}
		a, err := it.Next()
		if err != nil && !errors.Is(err, iterator.Done) {
			return objstore.Page{}, s.err(ctx, "list", prefix, err, fate)
		}
		s.rights.Listed(prefix)
		if err != nil {
			return page, nil
		}
		key := strings.TrimPrefix(a.Name, s.prefix)
		if objstore.CheckKey(key) != nil {
			continue
		}
		if key <= last {
			// Pagination depends on sorted keys.
			return objstore.Page{}, &objstore.Error{Store: s.name, Op: "list", Key: prefix, Kind: objstore.ErrDenied,
				Err: fmt.Errorf("the bucket lists %q after %q: buckets without order cannot be used", key, last)}
		}
		last = key
		if key <= startAfter {
			continue
		}
		if len(page.Objects) == limit {
			page.More = true
			return page, nil
		}
		page.Objects = append(page.Objects,
			objstore.Info{Key: key, Size: a.Size, ETag: etagOf(a.Generation), Modified: a.Updated})
	}
}

func (s *store) Delete(ctx context.Context, key string) error {
	if err := objstore.CheckKey(key); err != nil {
		return s.invalid("delete", key, err)
	}
	if err := s.check(ctx, "delete", key); err != nil {
		return err
	}
	ctx, fate := remote.Track(ctx)
	if err := s.once(key).Delete(ctx); err != nil {
		if err = s.err(ctx, "delete", key, err, fate); !errors.Is(err, objstore.ErrNotFound) {
			return err
		}
	}
	s.rights.Removed(key)
	return nil
}

// check fails if the prefixed key is too long or if ctx has already ended.
func (s *store) check(ctx context.Context, op, key string) error {
	if n := len(s.prefix) + len(key); n > objstore.MaxKeyBytes {
		return s.invalid(op, key,
			fmt.Errorf("with its prefix it has %d bytes, Google allows %d", n, objstore.MaxKeyBytes))
	}
	return objstore.CheckContext(ctx, s.name, op, key)
}

func (s *store) invalid(op, key string, err error) error {
	return &objstore.Error{Store: s.name, Op: op, Key: key, Kind: objstore.ErrInvalid, Err: err}
}
