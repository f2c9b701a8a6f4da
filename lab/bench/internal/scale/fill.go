package scale

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/inorder"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
)

// fillAtOnce is the number of logs that are filled at once. Dozens of nodes on one machine leave
// too little CPU time for as many.
func (s *site) fillAtOnce() int {
	if len(s.Nodes) > logNodes {
		return 4
	}
	return 256
}

// fill makes logs as a user would. Each idle log gets one record, which the nodes archive. Fill
// waits until the nodes have forgotten the deleted logs.
func (s *site) fill(ctx context.Context, idle, deleted int) error {
	client, err := btrlog.Connect(ctx, btrlog.Config{Store: s.memory, Opener: "scale", Timeout: time.Minute})
	if err != nil {
		return err
	}
	numbers := func(yield func(int, error) bool) {
		for i := 0; i < idle+deleted && yield(i, nil); i++ {
		}
	}
	one := func(ctx context.Context, i int) (struct{}, error) {
		name := fmt.Sprintf("customer-%07d", i)
		_, err := client.Create(ctx, name, btrlog.LogOptions{FlushAge: 5 * time.Second})
		if err == nil && (i >= deleted || i%s.openOneIn == 0) {
			err = use(ctx, client, name, i >= deleted)
		}
		if err == nil && i < deleted {
			err = client.Delete(ctx, name)
		}
		return struct{}{}, err
	}
	for r := range inorder.Map(ctx, s.fillAtOnce(), numbers, one) {
		if r.Err != nil {
			return errors.Join(r.Err, client.Close())
		}
		if (r.In+1)%20_000 == 0 {
			progress("%d logs", r.In+1)
		}
	}
	if err := client.Close(); err != nil {
		return err
	}
	return s.awaitRest(ctx)
}

// use opens a log, and gives it a record if asked to.
func use(ctx context.Context, client *btrlog.Client, name string, record bool) error {
	w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	if record {
		_, err = w.Append(ctx, []byte("the only record of "+name))
	}
	return errors.Join(err, w.Close(ctx))
}

// awaitRest waits until the nodes have nothing left to archive or to forget, and the healer has
// stored an index since.
func (s *site) awaitRest(ctx context.Context) error {
	filled := time.Now()
	return await(ctx, "the nodes to come to rest", func() (bool, error) {
		if err := retry.Sleep(ctx, 5*time.Second); err != nil { // each scrape visits every log
			return false, err
		}
		busy := 0
		for _, n := range s.Nodes {
			left, err := s.unfinished(ctx, n.Address)
			busy += left
			if err != nil {
				return false, err
			}
		}
		names, err := s.memory.List(ctx, "logs/", "", 0)
		if err != nil || busy > 0 || !names.More {
			return busy == 0, err
		}
		index, err := s.memory.Head(ctx, meta.IndexDir+"logs")
		if errors.Is(err, objstore.ErrNotFound) {
			return false, nil
		}
		return index.Modified.After(filled), err
	})
}
