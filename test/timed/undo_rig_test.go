package timed_test

import (
	"bytes"
	"errors"
	"iter"
	"slices"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// undoLog is a log on one node, whose record x has sizes[x-1] bytes.
type undoLog struct {
	*cluster.Cluster
	client *btrlog.Client // the writer's
	writer *btrlog.Writer
	sizes  []int
	last   btrlog.LSN
}

func newUndoLog(t *testing.T, o btrlog.LogOptions, sizes ...int) *undoLog {
	t.Helper()
	c := cluster.NewPlain(t, func(cfg *node.Config) {
		cfg.Shards = 1
		cfg.SegmentBytes = 4 << 20
	}, "n1")
	client := c.Client()
	o.Replicas = 1
	c.Create(client, "wal", o)
	l := &undoLog{Cluster: c, client: client, writer: c.Writer(client, "wal"), sizes: sizes,
		last: btrlog.LSN(len(sizes))}
	for i, size := range sizes {
		_, err := l.writer.Append(t.Context(), cluster.Record(btrlog.LSN(i+1), size))
		cluster.Must(t, err)
	}
	cluster.Must(t, l.writer.Sync(t.Context(), l.last))
	return l
}

func recentLog(t *testing.T, sizes ...int) *undoLog {
	t.Helper()
	return newUndoLog(t, btrlog.LogOptions{SegmentBytes: 256 << 20, FlushAge: -1}, sizes...)
}

// agedLog returns a log whose node has let all but its last 2,000 records go.
func agedLog(t *testing.T, sizes ...int) *undoLog {
	t.Helper()
	l := newUndoLog(t, btrlog.LogOptions{SegmentBytes: 256 << 10}, sizes...)
	wait.For(t, "the node to drop what is archived", func() bool { return l.Dropped("n1")+2000 >= l.last })
	return l
}

func smallRecords(n int) []int { return slices.Repeat([]int{128}, n) }

func (l *undoLog) is(x btrlog.LSN, data []byte) bool {
	return bytes.Equal(data, cluster.Record(x, l.sizes[x-1]))
}

func (l *undoLog) read(r *btrlog.Reader, x btrlog.LSN) {
	l.T.Helper()
	data, err := r.Read(l.T.Context(), x, nil)
	if err != nil || !l.is(x, data) {
		l.T.Fatalf("LSN %d has %.40q, %v", x, data, err)
	}
}

// wantBackward expects the records from top down to bottom, and returns the error behind them.
func (l *undoLog) wantBackward(records iter.Seq2[btrlog.Record, error], top, bottom btrlog.LSN) (ended error) {
	l.T.Helper()
	next := top
	for record, err := range records {
		if err != nil {
			ended = err
			break
		}
		if record.LSN != next || !l.is(next, record.Data) {
			l.T.Fatalf("got LSN %d with %.40q, want %d", record.LSN, record.Data, next)
		}
		next--
	}
	if next != bottom-1 {
		l.T.Fatalf("the scan has ended above LSN %d with %v, want it to reach %d", next, ended, bottom)
	}
	return ended
}

func wantRange(t *testing.T, err, kind error, from, to btrlog.LSN) {
	t.Helper()
	var e *btrlog.Error
	if !errors.As(err, &e) || !errors.Is(err, kind) || e.From != from || e.To != to {
		t.Fatalf("got %v, want %v for the LSNs %d to %d", err, kind, from, to)
	}
}
