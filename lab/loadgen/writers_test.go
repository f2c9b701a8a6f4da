package loadgen

import (
	"context"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

type completion chan error

func (c completion) Done(err error) { c <- err }

// A commit that waited for the caller's next append would count that append's time as its own.
func TestACommitIsReportedWhileAnAppendIsUnderWay(t *testing.T) {
	c := cluster.New(t, "n1")
	client := c.Client()
	c.Create(client, "log", btrlog.LogOptions{Replicas: 1, Window: 16})
	target := &Writers{Batch: 2, OpenLog: func(ctx context.Context, _ int) (*btrlog.Writer, error) {
		return client.OpenWriter(ctx, "log", btrlog.WriterOptions{})
	}}
	cluster.Must(t, target.Open(t.Context(), 1))
	c.Stop("n1")

	done := make(completion, 3)
	record := make([]byte, 3<<20)
	for range 2 {
		cluster.Must(t, target.Append(0, record, done))
	}
	refused := make(chan error, 1)
	go func() { refused <- target.Append(0, record, done) }()
	wait.For(t, "the third batch to wait for room", func() bool { return client.Stats().WaitingForSpace == 1 })

	go target.logs[0].done(2, nil)
	wait.For(t, "the first batch to complete", func() bool { return len(done) == 1 })
	if client.Stats().WaitingForSpace != 1 {
		t.Fatal("the first batch has completed only after the third append")
	}

	// The third batch ends once, either with an error from Append or with its completion.
	cluster.Must(t, client.Close())
	want := 3
	if <-refused != nil {
		want = 2
	}
	wait.For(t, "the other batches to complete", func() bool { return len(done) == want })
}
