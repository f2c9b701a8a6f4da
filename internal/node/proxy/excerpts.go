package proxy

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"strings"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// An excerpt is an object that no store has. It gives a caller the part that concerns it of objects
// which it may not read whole.

// excerpt returns the function that makes the excerpt at the request's key, or nil if that is the
// key of a real object.
func (r *request) excerpt() func() (any, error) {
	if o, ok := r.besideLog(); ok && o.folder+"/" == meta.CopyDir && "/"+o.name == meta.ExcerptsName {
		return func() (any, error) { return r.reportsAbout(o.log) }
	}
	if r.path == meta.RevocationsName {
		return func() (any, error) { return r.revocations() }
	}
	return nil
}

// revocations leaves out the tenants of whose logs the caller can read none.
func (r *request) revocations() (meta.Revocations, error) {
	p, err := r.catalog.LoadPolicy(r.ctx)
	shows := func(tenant string) bool {
		scope := r.id.Scope()
		return strings.HasPrefix(tenant+".", scope) || strings.HasPrefix(scope, tenant+".")
	}
	return meta.Revocations{Policy: p.Revocations(shows), Revision: p.Revision}, err
}

func (r *request) reportsAbout(id protocol.LogID) ([]meta.MirrorReport, error) {
	log, err := r.catalog.LoadByID(r.ctx, id)
	if errors.Is(err, meta.ErrDeleted) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	reports, err := r.catalog.MirrorReports(r.ctx)
	var excerpts []meta.MirrorReport
	for i := range reports {
		if report := &reports[i]; pairs.SpeaksFor(report.Name, report.Logs, log.Record.Name) {
			excerpts = append(excerpts, report.Excerpt(&log.Record))
		}
	}
	return excerpts, err
}

// serve answers a read of an excerpt that the caller may see.
func (r *request) serve(excerpt func() (any, error), rng objstore.Range) (io.ReadCloser, objstore.Info, error) {
	value, err := excerpt()
	if err != nil {
		return nil, objstore.Info{}, r.as(objstore.ErrUnavailable, err)
	}
	body, err := json.Marshal(value)
	from, to, ok := rng.Resolve(int64(len(body)))
	if err != nil || !ok {
		return nil, objstore.Info{}, r.as(objstore.ErrInvalid, err)
	}
	sum := sha256.Sum256(body)
	info := objstore.Info{Key: r.key, Size: int64(len(body)), ETag: hex.EncodeToString(sum[:])}
	return io.NopCloser(bytes.NewReader(body[from:to])), info, nil
}
