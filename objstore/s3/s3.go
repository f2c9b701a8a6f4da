// Package s3 stores objects in Amazon S3 or a compatible server. Importing it registers the URL
// scheme "s3":
//
//	s3://bucket                            uses the standard AWS credentials and region
//	s3://bucket/prefix?region=eu-west-1
//	s3://bucket?endpoint=http://127.0.0.1:7070&path-style=true
//
// BtrLog requires PutObject to enforce If-None-Match: * and If-Match. Some servers accept these
// headers but ignore them. Every log node runs objstore.Probe at start-up to reject such servers.
// Some versions of Ceph accept an ETag in If-Match only without its quotes; the store detects that.
// NetApp ONTAP leaves the quotes off in listings only; the store adds them.
//
// Every upload carries Content-MD5, so the server refuses a body that changed on its way.
//
// The package is a separate module, so only programs that use it depend on the AWS SDK.
package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/btrlog/btrlog/internal/network/lifesign"
	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/notation"
	"github.com/btrlog/btrlog/objstore"
)

func init() { objstore.Register("s3", open) }

// Options configures a store. Bucket is required. Other unset fields fall back to the standard AWS
// configuration.
type Options struct {
	Bucket string
	// Prefix is an optional prefix for all keys, without leading or trailing slashes. Prefix and
	// key together must fit in objstore.MaxKeyBytes.
	Prefix string
	// Region overrides the region from the environment. If both are unset, a store with a custom
	// Endpoint uses us-east-1.
	Region string
	// Endpoint is the server's URL. The default is Amazon's endpoint for the region.
	Endpoint string
	// PathStyle puts the bucket name in the URL path instead of the host name. Most servers other
	// than Amazon's need it.
	PathStyle bool
	// Profile selects a profile from the shared AWS configuration files. If it is empty, the
	// default profile is used.
	Profile string
	// Credentials overrides the credentials from the environment.
	Credentials aws.CredentialsProvider
	// Transport overrides the default HTTP transport, which has connection limits and timeouts.
	Transport http.RoundTripper
}

// readAttempts is how often the SDK tries a read, with jitter. It sends writes only once and leaves
// retries to the caller.
const readAttempts = 3

// renewEarly is how long before their expiry credentials are renewed. They then outlast a slow
// request, also if this machine's clock is behind.
const renewEarly = 4 * time.Minute

type store struct {
	client      *s3.Client
	bucket      string
	prefix      string // with a slash at its end, or empty
	name        string
	quotes      atomic.Int32 // how the server wants an ETag in If-Match
	bareHeaders atomic.Bool  // the server sends ETags without quotes in its headers
	minio       atomic.Bool  // see noteServer

	options Options
	rights  remote.Rights
}

func open(ctx context.Context, u *url.URL) (_ objstore.Store, err error) {
	var o Options
	o.Bucket, o.Prefix, err = remote.ReadURL(u, "s3://bucket/prefix?region=eu-west-1", map[string]remote.Param{
		"region": remote.Text(&o.Region), "endpoint": remote.Text(&o.Endpoint), "profile": remote.Text(&o.Profile),
		"path-style": func(v string) (err error) {
			if o.PathStyle, err = notation.Bool(v); err != nil {
				return fmt.Errorf("true or false, not %q", v)
			}
			return nil
		}})
	if err != nil {
		return nil, err
	}
	return New(ctx, o)
}

// New opens a store, or returns an error that names the missing setting. It loads the credentials
// and region but does not contact the store. Use objstore.Probe to test access.
func New(ctx context.Context, o Options) (objstore.Store, error) { return newStore(ctx, o, true) }

// Reopen implements objstore.Reopener. Close cannot end idle connections, so the result keeps none.
func (s *store) Reopen(ctx context.Context) (objstore.Store, error) {
	return newStore(ctx, s.options, false)
}

func newStore(ctx context.Context, o Options, keepsConnections bool) (objstore.Store, error) {
	switch {
	case o.Bucket == "":
		return nil, fmt.Errorf("objstore: s3: no bucket given")
	case o.Prefix != "" && objstore.CheckKey(o.Prefix) != nil:
		return nil, fmt.Errorf("objstore: s3: prefix %q: %w", o.Prefix, objstore.CheckKey(o.Prefix))
	}
	s := &store{bucket: o.Bucket, name: "s3://" + o.Bucket, options: o}
	if o.Prefix != "" {
		s.prefix = o.Prefix + "/"
		s.name += "/" + o.Prefix
	}
	if o.Endpoint != "" {
		e, err := url.Parse(o.Endpoint)
		if err != nil || e.Host == "" || e.Scheme != "http" && e.Scheme != "https" || e.User != nil {
			return nil, fmt.Errorf("objstore: s3: the endpoint must be http://host:port or https://host:port, " +
				"without credentials")
		}
		s.name += " at " + e.Host
	}
	// Use the SDK's own client type, because it supports AWS_CA_BUNDLE.
	client := awshttp.NewBuildableClient().WithTimeout(0).WithDialerOptions(func(d *net.Dialer) {
		d.Timeout, d.KeepAlive = remote.DialTimeout, 30*time.Second
		d.Control = remote.LimitUnsent
	}).WithTransportOptions(func(t *http.Transport) {
		t.MaxIdleConnsPerHost, t.MaxConnsPerHost, t.MaxIdleConns, t.IdleConnTimeout =
			remote.Connections, remote.Connections, remote.Connections, remote.IdleTimeout
		t.TLSHandshakeTimeout, t.ResponseHeaderTimeout, t.DisableCompression =
			remote.DialTimeout, remote.HeaderTimeout, true
		t.DisableKeepAlives = !keepsConnections
		lifesign.Require(t)
	})
	load := []func(*config.LoadOptions) error{
		config.WithHTTPClient(client),
		config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = renewEarly }),
		// Omit the SDK's checksums, which not all servers support. Put sends Content-MD5 instead.
		config.WithRequestChecksumCalculation(aws.RequestChecksumCalculationWhenRequired),
		config.WithResponseChecksumValidation(aws.ResponseChecksumValidationWhenRequired),
		config.WithRetryer(func() aws.Retryer {
			return retry.NewStandard(func(o *retry.StandardOptions) { o.MaxAttempts = readAttempts })
		}),
	}
	if o.Region != "" {
		load = append(load, config.WithRegion(o.Region))
	}
	if o.Profile != "" {
		load = append(load, config.WithSharedConfigProfile(o.Profile))
	}
	if o.Credentials != nil {
		load = append(load, config.WithCredentialsProvider(o.Credentials))
	}
	chain := newRereadChain(load)
	cfg, err := config.LoadDefaultConfig(ctx, load...)
	if err != nil {
		return nil, fmt.Errorf("objstore: %s: reading the AWS configuration: %w", s.name, err)
	}
	if o.Credentials == nil {
		chain.providers.Set(cfg.Credentials)
		chain.providers.SetTrial(s.tryCredentials)
		cfg.Credentials = chain
	}
	if cfg.Region == "" {
		if o.Endpoint == "" {
			return nil, fmt.Errorf("objstore: %s: no region; add ?region=… to the URL, or set AWS_REGION", s.name)
		}
		cfg.Region = "us-east-1"
	}
	s.client = s3.NewFromConfig(cfg, func(so *s3.Options) {
		so.UsePathStyle = o.PathStyle
		so.HTTPSignerV4 = new(signer)
		if o.Transport != nil {
			// Set this after LoadDefaultConfig, which needs the SDK's client type for
			// AWS_CA_BUNDLE.
			so.HTTPClient = &http.Client{Transport: o.Transport, CheckRedirect: remote.NoRedirect}
		}
		so.HTTPClient = watchful{remote.Watchful{Base: viaClient{so.HTTPClient, s}}}
		if o.Endpoint != "" {
			so.BaseEndpoint = aws.String(o.Endpoint)
		}
	})
	return s, nil
}

// The SDK's HTTP client is no http.RoundTripper. These two types put remote.Watchful around it.
type (
	watchful  struct{ remote.Watchful }
	viaClient struct {
		s3.HTTPClient
		store *store
	}
)

func (w watchful) Do(req *http.Request) (*http.Response, error) { return w.RoundTrip(req) }

func (c viaClient) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := c.Do(req)
	if err == nil {
		c.store.noteServer(resp.Header)
	}
	return resp, err
}

// once disables SDK retries for a write. After a lost reply, a retry would conflict with the first
// attempt and look like a lost race. The caller gets ErrUnknown instead and checks the object.
func once(o *s3.Options) { o.Retryer = aws.NopRetryer{} }

func (s *store) String() string { return s.name }

// Close does nothing. The SDK's client cannot close idle connections, so they are left to time out.
func (s *store) Close() error { return nil }

func (s *store) key(key string) *string { return aws.String(s.prefix + key) }

func (s *store) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if err := objstore.CheckPut(s.name, key, body, meta); err != nil {
		return objstore.Info{}, err
	}
	if err := objstore.CheckContext(ctx, s.name, "put", key); err != nil {
		return objstore.Info{}, err
	}
	sum := md5.Sum(body)
	in := s3.PutObjectInput{
		Bucket:        &s.bucket,
		Key:           s.key(key),
		ContentLength: aws.Int64(int64(len(body))),
		ContentMD5:    aws.String(base64.StdEncoding.EncodeToString(sum[:])),
		Metadata:      meta,
	}
	if cond.IsIfAbsent() {
		in.IfNoneMatch = aws.String("*")
	}
	etag, match := cond.Match()
	if match {
		return s.replace(ctx, key, body, in, etag)
	}
	info, _, err := s.put(ctx, key, body, in)
	return info, err
}

// put sends one upload. The status is that of an error reply.
func (s *store) put(
	ctx context.Context, key string, body []byte, in s3.PutObjectInput,
) (_ objstore.Info, status int, _ error) {
	in.Body = bytes.NewReader(body)
	ctx, sent := tracked(ctx)
	out, err := s.client.PutObject(ctx, &in, once)
	if err != nil {
		r, _ := replyOf(err)
		return objstore.Info{}, r.Status, s.err(ctx, "put", key, err, in.IfMatch != nil, sent.Load())
	}
	s.rights.Wrote(key)
	return objstore.Info{Key: key, Size: int64(len(body)), ETag: s.headerETag(out.ETag)}, 0, nil
}

// The values of store.quotes. The first replacement that succeeds decides.
const (
	quotesUnknown = iota
	quotesKept
	quotesDropped
)

// replace uploads with If-Match. It drops the ETag's quotes only for a server that has refused the
// object's current ETag with them, because another server might ignore a malformed condition.
func (s *store) replace(
	ctx context.Context, key string, body []byte, in s3.PutObjectInput, etag string,
) (objstore.Info, error) {
	bare := strings.Trim(etag, `"`)
	if quotes := s.quotes.Load(); quotes != quotesDropped || bare == "" {
		in.IfMatch = &etag
		info, status, err := s.put(ctx, key, body, in)
		if err == nil && bare != etag {
			s.quotes.CompareAndSwap(quotesUnknown, quotesKept)
		}
		if status != http.StatusPreconditionFailed || quotes == quotesKept || bare == etag || bare == "" {
			return info, err
		}
		if now, failed := s.Head(ctx, key); failed != nil || now.ETag != etag {
			return info, err
		}
	}
	in.IfMatch = &bare
	info, _, err := s.put(ctx, key, body, in)
	if err == nil {
		s.quotes.CompareAndSwap(quotesUnknown, quotesDropped)
	}
	return info, err
}

func (s *store) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if err := objstore.CheckKey(key); err != nil {
		return nil, objstore.Info{}, s.invalid("get", key, err)
	}
	if r.Offset < 0 || r.Length < 0 {
		return nil, objstore.Info{}, s.invalid("get", key, fmt.Errorf("range at %d of %d bytes", r.Offset, r.Length))
	}
	if err := objstore.CheckContext(ctx, s.name, "get", key); err != nil {
		return nil, objstore.Info{}, err
	}
	in := &s3.GetObjectInput{Bucket: &s.bucket, Key: s.key(key)}
	if r != objstore.Whole {
		in.Range = aws.String(rangeHeader(r))
	}
	out, err := s.client.GetObject(ctx, in)
	if err != nil {
		return nil, objstore.Info{}, s.err(ctx, "get", key, err, false, true)
	}
	info := objstore.Info{
		Key:      key,
		Size:     aws.ToInt64(out.ContentLength),
		ETag:     s.headerETag(out.ETag),
		Modified: aws.ToTime(out.LastModified),
		Metadata: metadata(out.Metadata),
	}
	want := info.Size
	if r != objstore.Whole {
		from, to, size, err := remote.ContentRange(aws.ToString(out.ContentRange))
		kind := objstore.ErrUnavailable
		if err == nil {
			kind, err = remote.Arrived(r, from, to, size)
		}
		if err != nil {
			out.Body.Close()
			return nil, objstore.Info{}, &objstore.Error{Store: s.name, Op: "get", Key: key, Kind: kind, Err: err}
		}
		info.Size, want = size, to-from
	}
	s.rights.Read(key)
	return remote.NewBody(s.name, key, out.Body, want), info, nil
}

func rangeHeader(r objstore.Range) string {
	if r.Length == 0 {
		return fmt.Sprintf("bytes=%d-", r.Offset)
	}
	return fmt.Sprintf("bytes=%d-%d", r.Offset, r.Offset+r.Length-1)
}

func (s *store) Head(ctx context.Context, key string) (objstore.Info, error) {
	if err := objstore.CheckKey(key); err != nil {
		return objstore.Info{}, s.invalid("head", key, err)
	}
	if err := objstore.CheckContext(ctx, s.name, "head", key); err != nil {
		return objstore.Info{}, err
	}
	out, err := s.client.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &s.bucket, Key: s.key(key)})
	if r, _ := replyOf(err); r.Status == http.StatusNotFound || r.Status == http.StatusBadRequest {
		return s.headByGet(ctx, key)
	}
	if err != nil {
		return objstore.Info{}, s.err(ctx, "head", key, err, false, true)
	}
	cold, err := s.coldClass(ctx, key, out)
	if err != nil {
		return objstore.Info{}, err
	}
	return objstore.Info{
		Key:      key,
		Size:     aws.ToInt64(out.ContentLength),
		ETag:     s.headerETag(out.ETag),
		Modified: aws.ToTime(out.LastModified),
		Metadata: metadata(out.Metadata),
		Cold:     cold,
	}, nil
}

// headByGet repeats a Head as a Get. The reply to a HEAD has no body. Its 404 does not say whether
// the object, the bucket or a gateway's route is missing, nor its 400 that a token has expired.
func (s *store) headByGet(ctx context.Context, key string) (objstore.Info, error) {
	body, info, err := s.Get(ctx, key, objstore.Whole)
	if e := (*objstore.Error)(nil); errors.As(err, &e) {
		e.Op = "head"
	}
	if err == nil {
		_ = body.Close() // the object was created meanwhile
	}
	return info, err
}

// metadata restores the lower-case metadata names, because HTTP does not preserve case.
func metadata(m map[string]string) map[string]string {
	out := make(map[string]string, len(m))
	for k, v := range m {
		out[strings.ToLower(k)] = v
	}
	return out
}

func (s *store) Delete(ctx context.Context, key string) error {
	if err := objstore.CheckKey(key); err != nil {
		return s.invalid("delete", key, err)
	}
	if err := objstore.CheckContext(ctx, s.name, "delete", key); err != nil {
		return err
	}
	ctx, sent := tracked(ctx)
	_, err := s.client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &s.bucket, Key: s.key(key)}, once)
	if err != nil {
		if err = s.err(ctx, "delete", key, err, false, sent.Load()); !errors.Is(err, objstore.ErrNotFound) {
			return err
		}
	}
	s.rights.Removed(key)
	return nil
}

func (s *store) invalid(op, key string, err error) error {
	return &objstore.Error{Store: s.name, Op: op, Key: key, Kind: objstore.ErrInvalid, Err: err}
}
