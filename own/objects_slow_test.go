package own

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// slowStore moves slowStep bytes each second.
type slowStore struct{ objstore.Store }

const slowStep = 64 << 10

// passSecond advances the simulated clock.
func passSecond(ctx context.Context) error {
	<-time.After(time.Second)
	return ctx.Err()
}

func (s slowStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	for sent := 0; sent < len(body) && passSecond(ctx) == nil; sent += slowStep {
		objstore.Progress(ctx)
	}
	return s.Store.Put(ctx, key, body, meta, cond)
}

func (s slowStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	body, info, err := s.Store.Get(ctx, key, r)
	return slowBody{ReadCloser: body, ctx: ctx}, info, err
}

type slowBody struct {
	io.ReadCloser
	ctx context.Context
}

func (b slowBody) Read(p []byte) (int, error) {
	if err := passSecond(b.ctx); err != nil {
		return 0, err
	}
	return b.ReadCloser.Read(p[:min(len(p), slowStep)])
}

// Checkpoints of mounts, base backups and Kafka's chunks all take this way.
func TestObjectsCrossASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		o := Objects{store: slowStore{Store: memory.New(memory.Options{})}, folder: "shop", log: 1}
		body := make([]byte, 200*slowStep)
		if err := o.Put(ctx, "large", body); err != nil {
			t.Fatal(err)
		}
		if _, _, err := o.Get(ctx, "large", int64(len(body))); err != nil {
			t.Error(err)
		}
		err := o.Stream(ctx, "large", func() objstore.Range { return objstore.Whole }, func(r io.Reader) error {
			_, err := io.ReadFull(r, body)
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})
}
