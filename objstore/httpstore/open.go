package httpstore

import (
	"context"
	"net/url"

	"github.com/btrlog/btrlog/objstore"
)

// init registers the schemes http and https with objstore.Open. They work with a log node or any
// other server that mounts [Handler].
func init() {
	open := func(_ context.Context, u *url.URL) (objstore.Store, error) {
		return New([]string{u.String()}, Options{})
	}
	objstore.Register("http", open)
	objstore.Register("https", open)
}
