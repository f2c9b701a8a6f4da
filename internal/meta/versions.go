package meta

import (
	"context"
	"errors"
	"hash/fnv"
	"io"
	"strings"

	"github.com/btrlog/btrlog/objstore"
)

// One page of a listing shows which of a thousand records have changed, without reading any. This
// file serves those who remember what they have read: package index, and the garbage collector.

// PageNames is the number of names in a full page of a listing.
const PageNames = 1000

// Version stands for an ETag. It is never zero, except where the store has shown no ETag.
type Version uint64

// VersionOf returns the Version of an ETag.
func VersionOf(etag string) Version {
	if etag == "" {
		return 0
	}
	h := fnv.New64a()
	_, _ = io.WriteString(h, etag) // a hash cannot fail
	return Version(h.Sum64() | 1)
}

// Listed is the record of a live or deleted log, as a listing shows it.
type Listed struct {
	Name    string
	Version Version
}

// Cursor is a place in the listing of the logs. Cursors sort like the listing, which names do not.
// The zero Cursor is the beginning.
type Cursor string

// CursorAfter returns the place that follows the record with the given name.
func CursorAfter(name string) Cursor { return Cursor(name + jsonSuffix) }

// ListLogs returns one page of the records whose names begin with prefix, and the cursor of the
// next page. That cursor is zero after the last page. Errors: ErrUnavailable.
func (c *Catalog) ListLogs(ctx context.Context, prefix string, from Cursor) (_ []Listed, next Cursor, _ error) {
	w := operation{op: "list", object: "logs"}
	base := c.cfg.Root + logDir
	after := ""
	if from != "" {
		after = base + string(from)
	}
	page, err := c.listPage(ctx, w, base+prefix, after, 0)
	if err != nil {
		return nil, "", err
	}
	listed := make([]Listed, 0, len(page.Objects))
	for _, o := range page.Objects {
		next = Cursor(strings.TrimPrefix(o.Key, base))
		// The prefix may have matched part of ".json".
		if name, ok := RecordName(string(next)); ok && strings.HasPrefix(name, prefix) {
			listed = append(listed, Listed{Name: name, Version: VersionOf(o.ETag)})
		}
	}
	switch {
	case !page.More || len(page.Objects) == 0:
		return listed, "", nil
	case next <= from:
		return nil, "", w.err(ErrUnavailable, errors.New("the store's listing does not advance"))
	}
	return listed, next, nil
}

// IndexDir is the directory of the stored index, below the root.
const IndexDir = "index/"

const (
	indexName = IndexDir + "logs"
	// maxIndexBytes bounds the stored index. A log takes about 150 bytes of it.
	maxIndexBytes = 2 << 30
)

// LoadIndex returns the stored index, or nil if there is none that the caller may read.
// Errors: ErrUnavailable.
func (c *Catalog) LoadIndex(ctx context.Context) ([]byte, error) {
	c.reads.Add(1)
	body, _, err := objstore.ReadAll(ctx, c.store, c.cfg.Root+indexName, maxIndexBytes)
	switch {
	case err == nil:
		return body, nil
	case objstore.Retryable(err) || ctx.Err() != nil:
		return nil, operation{op: "load", object: "the index of logs"}.err(ErrUnavailable, err)
	}
	return nil, nil
}

// StoreIndex replaces the stored index. The write is unconditional, because an index of any age is
// valid. Errors: ErrUnavailable.
func (c *Catalog) StoreIndex(ctx context.Context, body []byte) error {
	if _, err := c.store.Put(ctx, c.cfg.Root+indexName, body, nil, objstore.Always()); err != nil {
		return operation{op: "store", object: "the index of logs"}.err(ErrUnavailable, err)
	}
	return nil
}
