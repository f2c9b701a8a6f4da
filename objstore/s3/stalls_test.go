package s3

import (
	"net/http"
	"testing"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/objtest"
)

func TestStalledReplies(t *testing.T) {
	objtest.RunStalls(t, func(rt http.RoundTripper) objstore.Store {
		return mustNew(t,
			Options{Bucket: "logs", Endpoint: "https://127.0.0.1:1", PathStyle: true, Credentials: keys, Transport: rt})
	})
}
