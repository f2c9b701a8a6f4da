package collect

import (
	"context"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore/faulty"
)

func TestRetentionStopsWhenItsLimitIsLiftedDuringTheListing(t *testing.T) {
	p := newPlace(t, Rules{})
	retain := func(bytes int64) {
		_, err := p.cat.SetOptions(t.Context(), "orders", 0, func(o *meta.Options) { o.Retention.Bytes = bytes })
		if err != nil {
			t.Fatal(err)
		}
	}
	lifted := false
	slow := faulty.New(p.inner, faulty.Config{Delay: func(_ context.Context, op faulty.Op, key string) error {
		if op == faulty.List && strings.Contains(key, p.log.ID.String()) && !lifted {
			lifted = true
			retain(0)
		}
		return nil
	}})
	var err error
	if p.c.cfg.Archive, err = archive.New(slow, archive.Options{Root: "r"}); err != nil {
		t.Fatal(err)
	}

	retain(1)
	p.rounds(1, 3, false)
	log, err := p.cat.Load(t.Context(), "orders")
	if err != nil || !lifted || log.Record.TrimBefore != 1 || p.objects() != 4 {
		t.Fatalf("the log begins at %d and has %d objects: %v", log.Record.TrimBefore, p.objects(), err)
	}

	retain(1)
	p.rounds(4, 6, false)
	if p.objects() != 1 {
		t.Errorf("with the limit set again, the log has %d objects", p.objects())
	}
}
