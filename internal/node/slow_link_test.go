package node

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	cloud "github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/internal/protocol"
)

// slowLink takes 100 KB of an upload each second, and stalls after so many bytes.
type slowLink struct{ stallsAt int64 }

func (l slowLink) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx := req.Context()
	for sent := int64(0); sent < l.stallsAt; {
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		n, err := io.CopyN(io.Discard, req.Body, 100_000)
		if err != nil {
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		}
		sent += n
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestAnUploadEndsOnlyIfItStalls(t *testing.T) {
	segment := make([]byte, protocol.DefaultSegmentBytes)
	for stallsAt, want := range map[int64]error{1 << 30: nil, 14 << 20: cloud.ErrStalled} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := new(Node).newWorker(nil).Bound(t.Context())
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, http.MethodPut, "http://store/k", bytes.NewReader(segment))
			if err != nil {
				t.Fatal(err)
			}
			_, err = cloud.Watchful{Base: slowLink{stallsAt: stallsAt}}.RoundTrip(req)
			if !errors.Is(err, want) {
				t.Errorf("on a link that stalls at byte %d, the upload ended with %v, want %v", stallsAt, err, want)
			}
			<-ctx.Done()
			if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
				t.Errorf("a job that moves nothing ended with %v, which looks like the node's stop", ctx.Err())
			}
		})
	}
}

func TestASlowLinkGetsNoSpareWorkers(t *testing.T) {
	const small, large = 64 << 10, protocol.DefaultSegmentBytes
	var g linkGauge
	g.noteQueued(large, 0)
	g.noteQueued(small, 1) // the short end of a backlog
	for i, step := range []struct {
		bytes float64
		took  time.Duration
		done  bool
		room  bool
	}{
		{bytes: small, took: 100 * time.Millisecond, done: true, room: false},
		{bytes: large, took: time.Millisecond, done: false, room: false},
		{bytes: large, took: time.Second, done: true, room: true},
		{bytes: small, took: time.Second, done: true, room: true},
		{bytes: large, took: 2 * promptUpload, done: true, room: false},
	} {
		g.noteEnded(step.bytes, step.took, step.done)
		if g.hasRoom() != step.room {
			t.Errorf("after upload %d, hasRoom is %v", i+1, g.hasRoom())
		}
	}
}
