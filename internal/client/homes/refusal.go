package homes

import (
	"context"
	"errors"
	"io"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/objstore"
)

var errSeveral = errors.New("this client lists several clusters, and the call names no log; " +
	"use the client that Client.Home returns")

// Refuse returns the error of a call that needs a client of one cluster.
func Refuse(op string) error {
	return &failure.Error{Kind: failure.ErrInvalid, Op: op, Err: errSeveral}
}

// NoStore is the object store of a Set, which refuses every request.
//
// A store that follows each log to its home was rejected. The owner in a former home may have
// records that the new home lacks, and would delete objects that the new home needs (rule 4).
type NoStore struct{}

func (s NoStore) refuse(op, key string) error {
	return &objstore.Error{Store: s.String(), Op: op, Key: key, Kind: objstore.ErrInvalid, Err: errSeveral}
}

// Put fails.
func (s NoStore) Put(
	_ context.Context, key string, _ []byte, _ map[string]string, _ objstore.Condition,
) (objstore.Info, error) {
	return objstore.Info{}, s.refuse("put", key)
}

// Get fails.
func (s NoStore) Get(_ context.Context, key string, _ objstore.Range) (io.ReadCloser, objstore.Info, error) {
	return nil, objstore.Info{}, s.refuse("get", key)
}

// Head fails.
func (s NoStore) Head(_ context.Context, key string) (objstore.Info, error) {
	return objstore.Info{}, s.refuse("head", key)
}

// List fails.
func (s NoStore) List(_ context.Context, prefix, _ string, _ int) (objstore.Page, error) {
	return objstore.Page{}, s.refuse("list", prefix)
}

// Delete fails.
func (s NoStore) Delete(_ context.Context, key string) error { return s.refuse("delete", key) }

func (NoStore) String() string { return "of several clusters" }

// Close does nothing.
func (NoStore) Close() error { return nil }
