package httpstore

import (
	"errors"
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

// The messages are those of a node of an earlier release that serves a view of a pack.
func TestDamageThatAnOlderNodeReports(t *testing.T) {
	const start = `archive: object damaged or missing: "pack/00/x": objstore s3://b: get "pack/00/x": `
	for message, lost := range map[string]bool{
		start + "invalid argument: 400 ExpiredToken: The provided token has expired.": false,
		start + "object damaged: object has 3 bytes, the listing said 900":            true,
	} {
		s := client(t, Options{}, serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			Refuse(w, &objstore.Error{Kind: objstore.ErrDamaged, Err: errors.New(message)})
		}), false).URL)
		if _, _, err := s.Get(t.Context(), "k", objstore.Whole); objstore.Lost(err) != lost {
			t.Error(err)
		}
	}
}
