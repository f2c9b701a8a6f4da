package conn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// Credentials is the inner form of btrlog.Credentials, which documents the fields.
type Credentials struct {
	Dir       string
	TokenFile string
}

// open returns nil for the zero value.
func (c Credentials) open() (*auth.Files, error) {
	switch {
	case c == Credentials{}:
		return nil, nil
	case c.Dir == "":
		return nil, errors.New("a token also needs Credentials.Dir, with the cluster's CAs in ca.crt")
	}
	files, err := auth.OpenFiles(c.Dir, c.TokenFile)
	if err != nil {
		return nil, err
	}
	if m := files.Current(); m.Certificate == nil && m.Token == "" {
		return nil, fmt.Errorf("credentials in %s: there is neither a certificate (tls.crt) nor a token", files.Dir())
	}
	return files, nil
}

// IsNode reports whether the client presents itself with a node's certificate.
func (c *Conn) IsNode() bool {
	if c.Credentials == nil {
		return false
	}
	m := c.Credentials.Current()
	if m.Token != "" || m.Certificate == nil || m.Certificate.Leaf == nil {
		return false
	}
	id, err := auth.IdentityOf(m.Certificate.Leaf)
	return err == nil && id.Node
}

// usesLogs reports whether the credentials are known to allow anything on a log. The nodes refuse
// orders to all others, and note that in their audit logs.
func (c *Conn) usesLogs() bool {
	if c.Credentials == nil {
		return true
	}
	switch m := c.Credentials.Current(); {
	case m.Token != "":
		t, err := auth.ParseToken(m.Token)
		return err == nil && t.Claims.Grant != nil && t.Claims.Grant.Has(auth.AnyOnLog)
	case m.Certificate != nil && m.Certificate.Leaf != nil:
		id, err := auth.IdentityOf(m.Certificate.Leaf)
		return err == nil && id.Has(auth.AnyOnLog)
	}
	return false
}

// Pacer makes one call wait until the tenant's quota allows it to continue.
type Pacer struct{ Left time.Duration } // of Config.Timeout

// Allows reports whether the call can wait for d.
func (p *Pacer) Allows(ctx context.Context, d time.Duration) bool {
	if deadline, has := ctx.Deadline(); has {
		p.Left = time.Until(deadline)
	}
	return d < p.Left
}

// Wait sleeps for d and returns true. It returns false at once if the call cannot wait that long.
func (p *Pacer) Wait(ctx context.Context, d time.Duration) bool {
	if !p.Allows(ctx, d) {
		return false
	}
	p.Left -= d
	defer timelimit.Pause(ctx)()
	return retry.Sleep(ctx, d) == nil
}

// nodeStore is the object store as the nodes serve it. If a quota refuses a request only briefly,
// nodeStore waits and retries. It marks all other refusals with ErrDenied.
type nodeStore struct {
	*httpstore.Store
	timeout time.Duration
}

// do repeats a request while a quota refuses it. Repeating is safe because a refused request was
// not applied.
func (s nodeStore) do(ctx context.Context, request func() error) error {
	for p := (Pacer{Left: s.timeout}); ; {
		err := request()
		var e *objstore.Error
		if !errors.As(err, &e) || e.Kind != objstore.ErrDenied || objstore.ColdClass(err) != "" {
			return err
		}
		wait := failure.RetryAfter(err)
		if wait == 0 {
			denied := *e
			denied.Err = transport.Denied(e.Err)
			return &denied
		}
		if !p.Wait(ctx, wait) {
			return err
		}
	}
}

func (s nodeStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (info objstore.Info, err error) {
	err = s.do(ctx, func() error { info, err = s.Store.Put(ctx, key, body, meta, cond); return err })
	return info, err
}

func (s nodeStore) Get(
	ctx context.Context, key string, r objstore.Range,
) (body io.ReadCloser, info objstore.Info, err error) {
	err = s.do(ctx, func() error { body, info, err = s.Store.Get(ctx, key, r); return err })
	return body, info, err
}

func (s nodeStore) Head(ctx context.Context, key string) (info objstore.Info, err error) {
	err = s.do(ctx, func() error { info, err = s.Store.Head(ctx, key); return err })
	return info, err
}

func (s nodeStore) List(ctx context.Context, prefix, after string, limit int) (page objstore.Page, err error) {
	err = s.do(ctx, func() error { page, err = s.Store.List(ctx, prefix, after, limit); return err })
	return page, err
}

func (s nodeStore) Delete(ctx context.Context, key string) error {
	return s.do(ctx, func() error { return s.Store.Delete(ctx, key) })
}

// ArchiveOf returns the archive from which one log is read. The cache may be nil.
func (c *Conn) ArchiveOf(
	store objstore.Store, log protocol.LogID, cache *archive.Directories,
) (*archive.Archive, error) {
	if c.Credentials != nil && len(c.Config.Nodes) > 0 {
		_, root := c.ObjectStore()
		store = archive.Views(store, root, log)
		cache = nil // each log sees other packs under the same names
	}
	return archive.New(store, archive.Options{Root: c.Config.Root, Directories: cache, ListTogether: true})
}
