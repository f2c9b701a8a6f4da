package httpstore

import (
	"context"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// The node's upload goes on until its client has heard of it.
func TestAClientHearsOfItsNodesUpload(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		heard, hear := context.WithCancel(t.Context())
		upload := func(ctx context.Context, _ faulty.Op, _ string) error {
			for {
				select {
				case <-heard.Done():
					return nil
				case <-ctx.Done():
					return ctx.Err()
				case <-time.After(10 * time.Millisecond):
					objstore.Progress(ctx)
				}
			}
		}
		store := faulty.New(memory.New(memory.Options{}), faulty.Config{Delay: upload})
		s := client(t, Options{RequestTimeout: time.Minute}, serve(t, Handler(store, "", HandlerOptions{}), http2).URL)
		ctx, stop := timelimit.OnMoved(t.Context(), hear)
		if _, err := s.Put(ctx, "k", make([]byte, 2*expectBytes), nil, objstore.IfAbsent()); err != nil {
			t.Errorf("with HTTP/2 %v: %v", http2, err)
		}
		stop()
	}
}

// slowLink takes 64 KiB of a request's body each second.
type slowLink struct{ Transport }

func (slowLink) RoundTrip(req *http.Request) (*http.Response, error) {
	for {
		select {
		case <-req.Context().Done():
			return nil, req.Context().Err()
		case <-time.After(time.Second):
		}
		if _, err := io.CopyN(io.Discard, req.Body, 64<<10); err != nil {
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		}
	}
}

func TestASlowUploadToANodeIsNotCutOff(t *testing.T) {
	s := client(t, Options{}, "http://127.0.0.1:1")
	nodes, _ := s.inTurn()
	synctest.Test(t, func(t *testing.T) {
		put := request{method: http.MethodPut, path: "k", body: &sharedBody{bytes: make([]byte, 4<<20)}}
		reply, _, err := s.roundTrip(t.Context(), slowLink{}, nodes[0], put, 10*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		reply.Close()
	})
}
