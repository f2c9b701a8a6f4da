package world

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/objstore"
)

// link is one process's way to a bucket.
type link struct {
	process *process
	bucket  *bucket
}

var (
	errOutage  = errors.New("the world's store does not answer")
	errRefused = errors.New("403 AccessDenied")
)

// request carries a request to the bucket and its reply back. Only effect touches the objects.
func (l *link) request(ctx context.Context, op, key string, size int, effect func() error) error {
	failure := func(kind, cause error) error {
		return &objstore.Error{Store: l.String(), Op: op, Key: key, Kind: kind, Err: cause}
	}
	if isAuditor(l.process.host.Addr) {
		return l.observe(ctx, op, key, effect)
	}

	l.process.requests.Add(1)
	caught := l.process.world.snags.catch(l.process, op, key)
	err := errors.Join(l.bucket.carry(ctx, size), l.travel(ctx, op, key, false), caught.strike(ctx, l, false))
	switch {
	case errors.Is(err, errRefused):
		return failure(objstore.ErrDenied, errRefused)
	case err != nil:
		return failure(objstore.ErrUnavailable, err)
	case op == "get" && slices.Contains(l.bucket.present().denied, key):
		return failure(objstore.ErrDenied, errRefused)
	}
	result := l.observe(ctx, op, key, effect)
	if op == "put" && strings.HasSuffix(key, "/index.json") { // A mount's index has the pins of its forks.
		l.process.world.ledger.noteDecisive(l.process)
	}

	err = errors.Join(caught.strike(ctx, l, true), l.travel(ctx, op, key, true))
	switch {
	case err == nil:
		return result
	case op == "put" || op == "delete":
		return failure(objstore.ErrUnknown, err)
	}
	return failure(objstore.ErrUnavailable, err)
}

// travel is the way of a request, or with back that of its reply.
func (l *link) travel(ctx context.Context, op, key string, back bool) error {
	w, from := l.process.world, l.process.host.Addr
	if err := retry.Sleep(ctx, w.latency/2); err != nil {
		return err
	}
	for _, s := range l.bucket.present().stalls {
		if s.machine != from || s.op != op || s.after != back || !strings.HasPrefix(key, s.prefix) {
			continue
		}
		select {
		case <-s.until:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if l.bucket.present().down || !w.network.Reaches(from, l.bucket.addr) || l.process.ctx.Err() != nil {
		return errOutage
	}
	return nil
}

// observe shows a request to the ledger. What a node does for an HTTP request, it does as the proxy
// of the one process that has no access to the bucket. But it reads the store's clock for
// everybody.
func (l *link) observe(ctx context.Context, op, key string, request func() error) error {
	w := l.process.world
	proxied := w.proxied.Load()
	if proxied == nil || ctx.Value(http.LocalAddrContextKey) == nil || strings.HasSuffix(key, "@now") {
		return w.ledger.observe(l.process, l.bucket.region, key, request)
	}
	return proxied.moments.Also(l).Around(op, key, func() error {
		return w.ledger.observe(proxied, l.bucket.region, key, request)
	})
}

func (l *link) Put(
	ctx context.Context, key string, body []byte, metadata map[string]string, cond objstore.Condition,
) (info objstore.Info, _ error) {
	seen := l.bucket.lastWrite(key)
	err := l.request(ctx, "put", key, len(body), func() (err error) {
		info, err = l.bucket.objects.Put(context.WithoutCancel(ctx), key, body, metadata, cond)
		if err == nil {
			l.bucket.noteWritten(l.process, key, seen)
			l.bucket.spoilUpload(l.process, key, body, metadata)
		}
		return err
	})
	return info, err
}

func (l *link) Get(
	ctx context.Context, key string, r objstore.Range,
) (body io.ReadCloser, info objstore.Info, _ error) {
	err := l.request(ctx, "get", key, 0, func() (err error) {
		body, info, err = l.bucket.objects.Get(ctx, key, r)
		return err
	})
	return body, info, err
}

func (l *link) Head(ctx context.Context, key string) (info objstore.Info, _ error) {
	err := l.request(ctx, "head", key, 0, func() (err error) {
		info, err = l.bucket.objects.Head(ctx, key)
		return err
	})
	return info, err
}

func (l *link) List(ctx context.Context, prefix, after string, limit int) (page objstore.Page, _ error) {
	err := l.request(ctx, "list", prefix, 0, func() (err error) {
		page, err = l.bucket.objects.List(ctx, prefix, after, limit)
		return err
	})
	return page, err
}

func (l *link) Delete(ctx context.Context, key string) error {
	return l.request(ctx, "delete", key, 0, func() error {
		l.bucket.judgeDeletion(l.process, key)
		return l.bucket.objects.Delete(context.WithoutCancel(ctx), key)
	})
}

func (l *link) String() string { return storeURL(l.bucket.region.name) }
func (*link) Close() error     { return nil }
