package appendpath

import (
	"context"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/internal/network/stagetrace"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// stages breaks down one append's latency in µs. It follows the node whose ack completed the
// quorum.
type stages struct {
	Commit  float64 // from LSN assignment to commit; the sum of Hold through Rest
	Hold    float64 // until it was put into a datagram
	Network float64 // there and back, with both kernels and the calls that send
	Apply   float64 // at the node, until the batch was whole
	Write   float64 // the batch's commit
	Rest    float64 // from the ack to the commit: earlier records and other acks in the datagram
	First   float64 // how much earlier the first of the quorum's acknowledgements arrived
	Batch   float64 // append requests in the node's batch
}

var stageColumns = []struct {
	name string
	of   func(*stages) float64
}{
	{"commit", func(s *stages) float64 { return s.Commit }},
	{"held", func(s *stages) float64 { return s.Hold }},
	{"network", func(s *stages) float64 { return s.Network }},
	{"apply", func(s *stages) float64 { return s.Apply }},
	{"write", func(s *stages) float64 { return s.Write }},
	{"rest", func(s *stages) float64 { return s.Rest }},
	{"quorum over first", func(s *stages) float64 { return s.First }},
	{"batch", func(s *stages) float64 { return s.Batch }},
}

// traced combines the traces of a writer and its nodes.
func traced(ctx context.Context, c *btrlog.Client, w *btrlog.Writer, qw int, after btrlog.LSN) ([]stages, error) {
	type key struct {
		node  string
		epoch uint64
		lsn   btrlog.LSN
	}
	at := map[key]*stagetrace.Node{}
	id := fmt.Sprintf("%016x", uint64(w.Info().ID))
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		var traces []stagetrace.Node
		if err := cluster.GetJSON(ctx, "http://"+n.HTTP+node.TracesPath, &traces); err != nil {
			return nil, err
		}
		for i := range traces {
			if x := &traces[i]; x.Log == id {
				at[key{n.Name, x.Epoch, btrlog.LSN(x.LSN)}] = x
			}
		}
	}
	var all []stages
	for _, t := range w.Traces() {
		if t.LSN <= after || len(t.Acks) < qw {
			continue
		}
		last := t.Acks[qw-1]
		x := at[key{last.Node, uint64(t.Epoch), t.LSN}]
		if x == nil {
			continue // it came in a batch with another one that is traced
		}
		s := stages{
			Commit: micro(t.Commit),
			Hold:   micro(t.Hold),
			Apply:  float64(x.Apply) / 1e3,
			Write:  float64(x.Write) / 1e3,
			Batch:  float64(x.Appends),
			Rest:   micro(t.Commit - t.Hold - last.After),
			First:  micro(last.After - t.Acks[0].After),
		}
		s.Network = micro(last.After) - s.Apply - s.Write
		all = append(all, s)
	}
	return all, nil
}

// measureStages measures latency by stage at several depths, and the cost of tracing.
func measureStages(ctx context.Context, o *options) error {
	const every = 16
	o.flags = append(o.flags, "--trace-every", fmt.Sprint(every))
	c, p, err := o.begin(ctx)
	if err != nil {
		return err
	}
	defer c.stop()
	if _, err := p.order(order{Do: "open", Log: "wal", Count: 1, Window: o.window, TraceEvery: every}); err != nil {
		return err
	}
	for _, depth := range []int{1, 16, 256} {
		var all []stages
		for range o.blocks {
			a, err := p.order(order{
				Do:     "pipeline",
				Log:    "wal",
				Bytes:  o.bytes,
				Depth:  depth,
				For:    o.length,
				Traces: true,
			})
			if err != nil {
				return err
			}
			all = append(all, a.Traces...)
		}
		if len(all) < 100 {
			return fmt.Errorf("%d in flight: %d traces only", depth, len(all))
		}
		stageTable(fmt.Sprintf("%d in flight, %d traces, µs", depth, len(all)), all)
	}
	// Measure the cost at the default sampling interval, against a writer without tracing.
	for name, every := range map[string]int{"none": -1, "traced": 0} {
		if _, err := p.order(order{Do: "open", Log: name, Count: 1, Window: o.window, TraceEvery: every}); err != nil {
			return err
		}
	}
	for _, depth := range []int{1, 64} {
		var ss []*series
		for _, name := range []string{"none", "traced"} {
			ss = append(ss, &series{name: name, run: func() (*answer, error) {
				return p.order(order{Do: "pipeline", Log: name, Bytes: o.bytes, Depth: depth, For: o.length})
			}})
		}
		if err := o.turns(c, ss); err != nil {
			return err
		}
		table(fmt.Sprintf("the writer's tracing overhead, %d in flight", depth), ss)
		processor := func(a *answer) float64 { return a.Processor }
		const most = 1.01
		low := ss[1].compare(ss[0], processor).Low
		v := verdict(ss[1].median(processor) <= most*ss[0].median(processor))
		if v == "missed" && low <= most {
			v = "void because the blocks vary too much; use more or longer blocks"
		}
		fmt.Printf("tracing may multiply the client's CPU time per append by at most %.2f; measured %s: %s\n\n",
			most, ss[1].compare(ss[0], processor), v)
	}
	return nil
}

// stageTable prints the median stages of all traces and of the slowest hundredth.
func stageTable(what string, all []stages) {
	slices.SortFunc(all, func(a, b stages) int { return int(a.Commit*1e3) - int(b.Commit*1e3) })
	head := ""
	for _, col := range stageColumns {
		head += "\t" + col.name
	}
	t := stats.NewTable(head)
	for _, part := range []struct {
		name string
		of   []stages
	}{
		{"the middle half", all[len(all)/4 : 3*len(all)/4]},
		{"the slowest hundredth", all[len(all)-max(1, len(all)/100):]},
	} {
		row := part.name
		for _, col := range stageColumns {
			sum := 0.0
			for i := range part.of {
				sum += col.of(&part.of[i])
			}
			row += fmt.Sprintf("\t%.1f", sum/float64(len(part.of)))
		}
		t.Add("%s", row)
	}
	fmt.Printf("%s\n%s\n", what, t)
}
