package partition

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestOnlyAForgottenProducerMayBeginAnywhere(t *testing.T) {
	nodes := cluster.New(t, cluster.Three...)
	ctx := cluster.Patient(t)
	client := nodes.Client()
	nodes.Create(client, "p", btrlog.LogOptions{Positions: true})
	p, err := Open(ctx, client, nodes.Writer(client, "p"), nodes.Reader(client, "p"), 0)
	cluster.Must(t, err)
	const idle = 3<<32 | 5
	p.state.Producers = map[int64]*producer{idle: {}}
	cluster.Must(t, p.change(ctx, func(*state) {}))
	for id, want := range map[int64]error{idle: nil, idle + 1: kerr.OutOfOrderSequenceNumber,
		1<<32 | 9: kerr.OutOfOrderSequenceNumber} {
		if _, err := p.state.admit((&kmsg.RecordBatch{ProducerID: id, FirstSequence: 7}).AppendTo(nil)); !errors.Is(err,
			want) {
			t.Errorf("producer %x: got %v, want %v", id, err, want)
		}
	}
}
