// Package azure stores objects in Azure Blob Storage or a compatible server. Importing it registers
// the URL scheme "az":
//
//	az://container?account=name
//	az://container/prefix?endpoint=https://name.blob.core.windows.net
//	az://container?endpoint=http://127.0.0.1:10000/devstoreaccount1
//
// The last form connects to the Azurite emulator and uses the emulator's well-known account key.
// The account name comes from the URL or from AZURE_STORAGE_ACCOUNT. The store uses the first
// available credentials:
//
//  1. AZURE_STORAGE_CONNECTION_STRING, if the URL has neither an account nor an endpoint
//  2. AZURE_STORAGE_KEY
//  3. AZURE_STORAGE_SAS_TOKEN
//  4. azidentity.NewDefaultAzureCredential (environment, workload identity, managed identity,
//     developer tools)
//
// Each object is a block blob, written by one Put Blob request. Conditions use If-None-Match: * or
// If-Match. If the blob exists, Azure rejects If-None-Match with 409 BlobAlreadyExists, whereas S3
// returns 412. The service assigns a new ETag on every write. Azure imposes three restrictions:
//
//   - A key may have at most 254 elements. No element may end in a dot, because Azure would drop
//     the dot. Keys that break these rules are rejected as invalid.
//   - Metadata names must be identifiers. A hyphen is therefore stored as "_h", and a leading digit
//     gets the prefix "_d". A value that is empty or begins with "=" gets the prefix "=".
//   - Accounts with a hierarchical namespace are not supported, because they do not list keys in
//     byte order.
//
// The package is a separate module, so only programs that use it depend on the Azure SDK.
package azure

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/internal/network/remote/reread"
	"github.com/btrlog/btrlog/objstore"
)

func init() { objstore.Register("az", open) }

// Options configures a store. Unset fields fall back to the environment.
type Options struct {
	Container string
	// Prefix is an optional prefix for all keys, without leading or trailing slashes.
	Prefix string
	// Account is the storage account's name. By default it comes from the endpoint or the
	// environment.
	Account string
	// Endpoint is the URL of the blob service. The default is
	// https://ACCOUNT.blob.core.windows.net. An emulator's URL has the account name as its path.
	Endpoint string
	// Key, SAS and Credential override the credentials from the environment. If several of these
	// fields are set, the first takes precedence.
	Key        string
	SAS        string
	Credential azcore.TokenCredential
	// Transport overrides the default HTTP transport, which has connection limits and timeouts.
	Transport http.RoundTripper
}

// The SDK retries reads with jitter. It sends writes only once and leaves retries to the caller.
const (
	readRetries   = 2
	retryDelay    = 200 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// The publicly documented account and key of Azurite and earlier emulators. They are not secret.
const (
	emulatorAccount = "devstoreaccount1"
	emulatorKey     = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=="
)

type store struct {
	client    *container.Client
	transport *http.Client
	prefix    string // with a slash at its end, or empty
	name      string

	chains *reread.Value[azcore.TokenCredential] // nil unless the default chain gives the credentials

	options Options
	rights  remote.Rights
}

func open(ctx context.Context, u *url.URL) (_ objstore.Store, err error) {
	var o Options
	o.Container, o.Prefix, err = remote.ReadURL(u, "az://container/prefix?account=name", map[string]remote.Param{
		"account": remote.Text(&o.Account), "endpoint": remote.Text(&o.Endpoint)})
	if err != nil {
		return nil, err
	}
	return New(ctx, o)
}

// New opens a store, or returns an error that names the missing setting. It loads credentials but
// does not contact the store. Use objstore.Probe to test access.
func New(_ context.Context, o Options) (objstore.Store, error) {
	switch {
	case o.Container == "":
		return nil, fmt.Errorf("objstore: azure: no container given")
	case o.Prefix != "":
		err := objstore.CheckKey(o.Prefix)
		if err == nil {
			err = checkName(o.Prefix)
		}
		if err != nil {
			return nil, fmt.Errorf("objstore: azure: prefix %q: %w", o.Prefix, err)
		}
	}
	s := &store{name: "az://" + o.Container, options: o}
	if o.Prefix != "" {
		s.prefix = o.Prefix + "/"
		s.name += "/" + o.Prefix
	}
	var base http.RoundTripper = remote.NewTransport()
	if o.Transport != nil {
		base = o.Transport
	}
	base = remote.Watchful{Base: base}
	s.transport = &http.Client{Transport: remote.Tracker{Base: base}, CheckRedirect: remote.NoRedirect}
	if err := s.connect(o); err != nil {
		return nil, err
	}
	if u, err := url.Parse(s.client.URL()); err == nil {
		s.name += " at " + u.Host
	}
	return s, nil
}

func (s *store) connect(o Options) error {
	opts := &container.ClientOptions{}
	opts.Transport = s.transport
	opts.Retry = policy.RetryOptions{MaxRetries: readRetries, RetryDelay: retryDelay, MaxRetryDelay: maxRetryDelay}
	opts.Telemetry = policy.TelemetryOptions{ApplicationID: "btrlog"}

	var err error
	own := o.Key != "" || o.SAS != "" || o.Credential != nil
	if text := os.Getenv("AZURE_STORAGE_CONNECTION_STRING"); text != "" && o.Account == "" && o.Endpoint == "" && !own {
		s.client, err = container.NewClientFromConnectionString(text, o.Container, opts)
		if err != nil {
			// The SDK's error is omitted because it could contain the secret.
			return fmt.Errorf("objstore: %s: AZURE_STORAGE_CONNECTION_STRING is malformed", s.name)
		}
		return nil
	}
	account, service, err := s.service(o)
	if err != nil {
		return err
	}
	where := service + "/" + url.PathEscape(o.Container)
	key, sas := o.Key, o.SAS
	if !own {
		key, sas = os.Getenv("AZURE_STORAGE_KEY"), os.Getenv("AZURE_STORAGE_SAS_TOKEN")
		if key == "" && sas == "" && account == emulatorAccount {
			key = emulatorKey
		}
	}
	switch {
	case key != "" && account == "":
		return fmt.Errorf("objstore: %s: a key needs the account's name; add ?account=… to the URL, "+
			"or set AZURE_STORAGE_ACCOUNT", s.name)
	case key != "":
		cred, e := container.NewSharedKeyCredential(account, key)
		if e != nil {
			return fmt.Errorf("objstore: %s: the account's key is malformed: it must be base64", s.name)
		}
		s.client, err = container.NewClientWithSharedKeyCredential(where, cred, opts)
	case sas != "":
		s.client, err = container.NewClientWithNoCredential(where+"?"+strings.TrimPrefix(sas, "?"), opts)
	default:
		cred := o.Credential
		if cred == nil {
			chain, err := newRereadChain(nil)
			if err != nil {
				return fmt.Errorf("objstore: %s: looking for credentials: %w", s.name, err)
			}
			chain.chains.SetTrial(s.trialAt(where, opts))
			s.chains = chain.chains
			cred = chain
		}
		s.client, err = container.NewClient(where, cred, opts)
	}
	if err != nil {
		return fmt.Errorf("objstore: %s: %w", s.name, withoutQuery(err))
	}
	return nil
}

// service returns the account name and the URL of its blob service, without a trailing slash.
func (s *store) service(o Options) (account, service string, err error) {
	if account = o.Account; account == "" {
		account = os.Getenv("AZURE_STORAGE_ACCOUNT")
	}
	if o.Endpoint == "" {
		if account == "" {
			return "", "", fmt.Errorf("objstore: %s: no account; add ?account=… or ?endpoint=… to the URL, "+
				"or set AZURE_STORAGE_ACCOUNT", s.name)
		}
		for _, c := range account {
			// The account name becomes part of a host name.
			if !(c >= 'a' && c <= 'z' || c >= '0' && c <= '9') {
				return "", "", fmt.Errorf("objstore: %s: the account %q is not a valid storage account name; "+
					"use lower-case letters and digits", s.name, account)
			}
		}
		return account, "https://" + account + ".blob.core.windows.net", nil
	}
	e, err := url.Parse(o.Endpoint)
	if err != nil || e.Host == "" || e.Scheme != "http" && e.Scheme != "https" || e.User != nil || e.RawQuery != "" ||
		e.ForceQuery || e.Fragment != "" {
		return "", "", fmt.Errorf("objstore: azure: the endpoint must be https://account.blob.core.windows.net, " +
			"or http://host:port/account of an emulator, without credentials")
	}
	path := strings.Trim(e.Path, "/")
	if strings.Contains(path, "/") {
		return "", "", fmt.Errorf("objstore: azure: the endpoint's path may only be an emulator's account; " +
			"give the container as az://container")
	}
	if o.Account == "" { // the endpoint takes precedence over the environment
		if path != "" {
			account = path
		} else if first, rest, _ := strings.Cut(e.Hostname(), "."); strings.HasPrefix(rest, "blob.") {
			account = first
		}
	}
	return account, strings.TrimRight(e.String(), "/"), nil
}

// once disables SDK retries for a write. After a lost reply, a retry would conflict with the first
// attempt and look like a lost race. The caller gets ErrUnknown instead and checks the object.
func once(ctx context.Context) context.Context {
	return policy.WithRetryOptions(ctx, policy.RetryOptions{MaxRetries: -1})
}

func (s *store) String() string { return s.name }

// Close closes idle connections.
func (s *store) Close() error {
	s.transport.CloseIdleConnections()
	return nil
}

func (s *store) blob(key string) *blockblob.Client {
	return s.client.NewBlockBlobClient(s.prefix + key)
}

// bare strips the quotes from an ETag. Azure quotes ETags in headers but not in listings.
func bare(etag *azcore.ETag) string {
	if etag == nil {
		return ""
	}
	return strings.Trim(string(*etag), `"`)
}

func (s *store) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if err := objstore.CheckPut(s.name, key, body, meta); err != nil {
		return objstore.Info{}, err
	}
	if err := s.check(ctx, "put", key); err != nil {
		return objstore.Info{}, err
	}
	sum := md5.Sum(body) // verified before the blob is stored
	opts := &blockblob.UploadOptions{
		Metadata:                encodeMetadata(meta),
		TransactionalValidation: blob.TransferValidationTypeMD5(sum[:]),
	}
	etag, match := cond.Match()
	switch {
	case cond.IsIfAbsent():
		every := azcore.ETagAny
		opts.AccessConditions = &blob.AccessConditions{
			ModifiedAccessConditions: &blob.ModifiedAccessConditions{IfNoneMatch: &every},
		}
	case match:
		quoted := azcore.ETag(`"` + etag + `"`) // never the bare *, which every blob matches
		opts.AccessConditions = &blob.AccessConditions{
			ModifiedAccessConditions: &blob.ModifiedAccessConditions{IfMatch: &quoted},
		}
	}
	ctx, fate := remote.Track(ctx)
	out, err := s.blob(key).Upload(once(ctx), streaming.NopCloser(bytes.NewReader(body)), opts)
	if err != nil {
		return objstore.Info{}, s.err(ctx, "put", key, err, match, fate.Sent())
	}
	s.rights.Wrote(key)
	return objstore.Info{Key: key, Size: int64(len(body)), ETag: bare(out.ETag), Modified: value(out.LastModified)}, nil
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
	var raw *http.Response
	out, err := s.blob(key).DownloadStream(policy.WithCaptureResponse(ctx, &raw),
		&blob.DownloadStreamOptions{Range: blob.HTTPRange{Offset: r.Offset, Count: r.Length}})
	if err != nil {
		return nil, objstore.Info{}, s.err(ctx, "get", key, err, false, true)
	}
	if raw.StatusCode == http.StatusNotModified { // the SDK takes it for a success
		_ = raw.Body.Close()
		err = &azcore.ResponseError{StatusCode: raw.StatusCode}
		return nil, objstore.Info{}, s.err(ctx, "get", key, err, false, true)
	}
	info := objstore.Info{
		Key:      key,
		Size:     value(out.ContentLength),
		ETag:     bare(out.ETag),
		Modified: value(out.LastModified),
		Metadata: decodeMetadata(out.Metadata),
	}
	want := info.Size
	if r != objstore.Whole {
		from, to, size, err := remote.ContentRange(value(out.ContentRange))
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

func (s *store) Head(ctx context.Context, key string) (objstore.Info, error) {
	if err := objstore.CheckKey(key); err != nil {
		return objstore.Info{}, s.invalid("head", key, err)
	}
	if err := s.check(ctx, "head", key); err != nil {
		return objstore.Info{}, err
	}
	out, err := s.blob(key).GetProperties(ctx, nil)
	if err != nil {
		return objstore.Info{}, s.err(ctx, "head", key, err, false, true)
	}
	return objstore.Info{
		Key:      key,
		Size:     value(out.ContentLength),
		ETag:     bare(out.ETag),
		Modified: value(out.LastModified),
		Metadata: decodeMetadata(out.Metadata),
		Cold:     coldTier(blob.AccessTier(value(out.AccessTier))),
	}, nil
}

// coldTier returns the value of objstore.Info.Cold. A blob in the tier named Cold can be read, and
// one that is being rehydrated keeps the tier Archive until it can.
func coldTier(tier blob.AccessTier) string {
	if tier != blob.AccessTierArchive {
		return ""
	}
	return string(tier)
}

// List implements objstore.Store. It follows continuation markers until the page is full, because
// Azure may return short or empty pages. Azure's startFrom parameter is inclusive. If a server
// ignores the parameter, List skips the earlier keys itself.
func (s *store) List(ctx context.Context, prefix, startAfter string, limit int) (objstore.Page, error) {
	limit, err := objstore.CheckList(s.name, prefix, limit)
	if err != nil {
		return objstore.Page{}, err
	}
	if err := objstore.CheckContext(ctx, s.name, "list", prefix); err != nil {
		return objstore.Page{}, err
	}
	most, full := int32(limit), s.prefix+prefix
	in := &container.ListBlobsFlatOptions{MaxResults: &most}
	if full != "" {
		in.Prefix = &full
	}
	if startAfter > prefix { // otherwise the listing starts at the prefix anyway
		if !strings.HasPrefix(startAfter, prefix) {
			return objstore.Page{}, nil // startAfter is past all keys with the prefix
		}
		from := s.prefix + startAfter
		most++
		in.StartFrom = &from
	}
	page, last := objstore.Page{}, ""
	for pager := s.client.NewListBlobsFlatPager(in); pager.More(); {
		out, err := pager.NextPage(ctx)
		if err != nil {
			return objstore.Page{}, s.err(ctx, "list", prefix, err, false, true)
		}
		s.rights.Listed(prefix)
		if out.Segment == nil {
			continue
		}
		for _, o := range out.Segment.BlobItems {
			key := strings.TrimPrefix(value(o.Name), s.prefix)
			if objstore.CheckKey(key) != nil || checkName(value(o.Name)) != nil {
				continue
			}
			if key <= last {
				// Pagination depends on sorted keys.
				return objstore.Page{}, &objstore.Error{
					Store: s.name,
					Op:    "list",
					Key:   prefix,
					Kind:  objstore.ErrDenied,
					Err: fmt.Errorf("the container lists %q after %q: it cannot be used; "+
						"does its account have a hierarchical namespace?", key, last),
				}
			}
			last = key
			if key <= startAfter {
				continue
			}
			if len(page.Objects) == limit {
				page.More = true
				return page, nil
			}
			info := objstore.Info{Key: key}
			if p := o.Properties; p != nil {
				info.Size, info.ETag, info.Modified = value(p.ContentLength), bare(p.ETag), value(p.LastModified)
				info.Cold = coldTier(value(p.AccessTier))
			}
			page.Objects = append(page.Objects, info)
		}
		if len(page.Objects) == limit {
			page.More = pager.More()
			return page, nil
		}
	}
	return page, nil
}

// Delete deletes a blob and its snapshots. Azure refuses to delete a blob whose snapshots would
// remain.
func (s *store) Delete(ctx context.Context, key string) error {
	if err := objstore.CheckKey(key); err != nil {
		return s.invalid("delete", key, err)
	}
	if err := s.check(ctx, "delete", key); err != nil {
		return err
	}
	all := blob.DeleteSnapshotsOptionTypeInclude
	ctx, fate := remote.Track(ctx)
	if _, err := s.blob(key).Delete(once(ctx), &blob.DeleteOptions{DeleteSnapshots: &all}); err != nil {
		if err = s.err(ctx, "delete", key, err, false, fate.Sent()); !errors.Is(err, objstore.ErrNotFound) {
			return err
		}
	}
	s.rights.Removed(key)
	return nil
}

// check fails if Azure would alter the key or if ctx has already ended.
func (s *store) check(ctx context.Context, op, key string) error {
	if err := checkName(s.prefix + key); err != nil {
		return s.invalid(op, key, err)
	}
	return objstore.CheckContext(ctx, s.name, op, key)
}

func (s *store) invalid(op, key string, err error) error {
	return &objstore.Error{Store: s.name, Op: op, Key: key, Kind: objstore.ErrInvalid, Err: err}
}

func value[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}
