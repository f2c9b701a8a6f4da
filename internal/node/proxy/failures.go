package proxy

import (
	"context"
	"errors"
	"io"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/objstore"
)

// A client acts on the kind of a read's error. It may give up the records of an object that is
// missing or damaged, and it takes a denial for a refusal of its own credentials. A read therefore
// has one of these kinds only if that is what happened, and is unavailable otherwise.

// Unguarded returns the store that a node without credentials serves. It checks no grants.
func Unguarded(store objstore.Store) objstore.Store { return ownStore{store} }

// ownStore is the node's store. It reports a read that the store denies to the node as unavailable.
// Older clients would count the object as damaged when they accept a loss.
type ownStore struct{ objstore.Store }

func (s ownStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	body, info, err := s.Store.Get(ctx, key, r)
	return body, info, failing("get", key, err)
}

func (s ownStore) Head(ctx context.Context, key string) (objstore.Info, error) {
	info, err := s.Store.Head(ctx, key)
	return info, failing("head", key, err)
}

func (s ownStore) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	page, err := s.Store.List(ctx, prefix, after, limit)
	return page, failing("list", prefix, err)
}

func failing(op, key string, err error) error {
	if errors.Is(err, objstore.ErrDenied) {
		return &objstore.Error{Store: "of the node", Op: op, Key: key, Kind: objstore.ErrUnavailable, Err: err}
	}
	return err
}

// unchecked converts the error of a read's permission check. The check reads other objects, whose
// damage says nothing about the one that was asked for.
func (r *request) unchecked(err error) error {
	failed := r.fail(err)
	if objstore.Lost(failed) {
		return r.as(objstore.ErrUnavailable, err)
	}
	return failed
}

// unviewed converts the error of reading a view of a pack.
func (r *request) unviewed(err error) error {
	if objstore.Lost(err) || archive.Lost(err) {
		return r.fail(err)
	}
	if errors.Is(err, objstore.ErrInvalid) {
		return r.as(objstore.ErrInvalid, err)
	}
	return r.as(objstore.ErrUnavailable, err)
}

func (r *request) as(kind, cause error) error {
	return &objstore.Error{Store: "of the node", Op: r.op, Key: r.key, Kind: kind, Err: cause}
}
