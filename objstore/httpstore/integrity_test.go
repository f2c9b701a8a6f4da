package httpstore

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

func TestChangedUploadIsRefused(t *testing.T) {
	var older atomic.Bool // a client that sends no checksum
	inner := memory.New(memory.Options{})
	h := Handler(inner, "", HandlerOptions{})
	s := client(t, Options{}, serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if older.Load() {
			r.Header.Del(headerChecksum)
		} else if r.Method == http.MethodPut {
			r.Body = io.NopCloser(strings.NewReader("intakt"))
		}
		h.ServeHTTP(w, r)
	}), false).URL)
	_, err := s.Put(t.Context(), "k", []byte("intact"), nil, objstore.IfAbsent())
	isErr(t, "a changed body", err, objstore.ErrUnavailable)
	older.Store(true)
	if _, err := s.Put(t.Context(), "k", []byte("intact"), nil, objstore.IfAbsent()); err != nil {
		t.Error(err)
	}
}
