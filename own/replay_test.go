package own_test

import (
	"errors"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

// linesAndGaps is like lines, but keeps a "-" for each gap.
type linesAndGaps struct{ lines }

func (l *linesAndGaps) Gap(btrlog.LostRange) error { return l.Apply(btrlog.Record{Data: []byte("-")}) }

// A takeover replays in two parts, of which the first ends in this gap.
func TestAGapAtTheEndIsReportedOnce(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	cfg := config()
	cfg.Force = true
	id := acquire(t, c.Client(), cfg, "a", "b").Info().ID
	cluster.Must(t, c.Client().As(cfg.Mark).Discard(cluster.Patient(t), "log", id, btrlog.LostRange{From: 2, To: 5}))

	state := new(linesAndGaps)
	cfg.State = state
	acquire(t, c.Client(), cfg)
	if !state.equal("a", "-") {
		t.Errorf("the state is %q", state.all)
	}
}

// interrupted is like linesAndGaps, but calls a function behind each record.
type interrupted struct {
	linesAndGaps
	after func(btrlog.LSN)
}

func (i *interrupted) Apply(r btrlog.Record) error {
	defer i.after(r.LSN)
	return i.lines.Apply(r)
}

func TestATakeoverForgetsRecordsThatWereDiscardedAfterItHadReadThem(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	cfg := config()
	cfg.Force = true
	id := acquire(t, c.Client(), cfg, "a", "b").Info().ID
	operator := c.Client().As(cfg.Mark)
	state := &interrupted{after: func(lsn btrlog.LSN) {
		if lsn == 2 {
			cluster.Must(t, operator.Discard(cluster.Patient(t), "log", id, btrlog.LostRange{From: 2, To: 2}))
		}
	}}

	cfg.State = state
	acquire(t, c.Client(), cfg)
	if !state.equal("a", "-") {
		t.Errorf("the state is %q", state.all)
	}
}

func TestACheckpointThatStaysBehindTheTrimEndsTheReplay(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	client := cluster.New(t, cluster.Three...).Client()
	cfg := config()
	cluster.Must(t, acquire(t, client, cfg, "a", "b", "c").Trim(ctx, 3))

	cfg.State = &lines{from: 1}
	cfg.Force = true
	if _, err := own.Acquire(ctx, client, cfg); !errors.Is(err, btrlog.ErrTrimmed) || ctx.Err() != nil {
		t.Errorf("the takeover ends with %v (deadline: %v), want ErrTrimmed at once", err, ctx.Err())
	}
}
