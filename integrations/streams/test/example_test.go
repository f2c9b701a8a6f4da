package test

import (
	"context"
	"encoding/json"
	"errors"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// counter is a sink that counts equal records. One conditional write stores the counts together
// with the next LSN, so no record is counted twice.
type counter struct {
	Next   btrlog.LSN
	Counts map[string]int

	store     objstore.Store
	condition objstore.Condition
}

func (c *counter) Resume(ctx context.Context, log btrlog.LogInfo) (btrlog.LSN, error) {
	c.Next = log.TrimBefore
	c.Counts = map[string]int{}
	c.condition = objstore.IfAbsent()
	body, info, err := objstore.ReadAll(ctx, c.store, "counts", 1<<20)
	if errors.Is(err, objstore.ErrNotFound) {
		return c.Next, nil
	} else if err == nil {
		c.condition = objstore.IfMatch(info.ETag)
		err = json.Unmarshal(body, c)
	}
	return c.Next, err
}

func (c *counter) Write(ctx context.Context, b export.Batch) error {
	for _, r := range b.Records {
		c.Counts[string(r.Data)]++
	}
	c.Next = b.Last + 1
	body, err := json.Marshal(c)
	if err != nil {
		return err
	}
	info, err := c.store.Put(ctx, "counts", body, nil, c.condition)
	c.condition = objstore.IfMatch(info.ETag)
	if errors.Is(err, objstore.ErrPrecondition) {
		return export.ErrRetry // another exporter was faster
	}
	return err
}

func TestASinkOfYourOwn(t *testing.T) {
	t.Parallel()
	client := cluster.New(t, cluster.Three...).Client()
	store := faulty.New(memory.New(memory.Options{}), faulty.Config{})
	store.Add(faulty.Rule{Ops: faulty.PutIfMatch, Fault: faulty.LostReply})
	for round := 1; round <= 2; round++ {
		add(t, client, "orders", "tea", "cake", "tea")
		sink := &counter{store: store}
		cluster.Must(t, export.Run(t.Context(), client, "orders", sink,
			export.Options{BatchBytes: 1, Logger: cluster.Logger(t)}))
		equal(t, sink.Counts["tea"], 2*round)
	}
}
