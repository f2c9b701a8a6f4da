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
	p, err := Open(ctx, client, nodes.Writer(client, "p"), nodes.Reader(client, "p"), 0, new(AheadMemory))
	cluster.Must(t, err)
	const idle = 3<<32 | 5 // the fifth producer of session 3
	p.state.Producers = map[int64]*producer{idle: {}}
	cluster.Must(t, p.change(ctx, func(*state) {}))
	for _, c := range []struct {
		producer string
		id       int64
		want     error
	}{
		{producer: "the forgotten producer", id: idle},
		{producer: "a later producer of its session", id: idle + 1, want: kerr.OutOfOrderSequenceNumber},
		{producer: "a producer of an earlier session", id: 1<<32 | 9, want: kerr.OutOfOrderSequenceNumber},
	} {
		b := kmsg.RecordBatch{ProducerID: c.id, FirstSequence: 7}
		if _, err := p.state.admit(b.AppendTo(nil)); !errors.Is(err, c.want) {
			t.Errorf("%s begins with sequence 7: got the error %v, want %v", c.producer, err, c.want)
		}
	}
}
