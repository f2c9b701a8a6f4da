package test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var members = strings.Fields("w0 w1 w2 w3 w4 w5 w6 w7")

// write appends until it fails. Each record names a place that existed before it. For each that is
// committed, write prints the record and its place, or 0 if it has not waited for that.
func write(ctx context.Context, client *btrlog.Client, log string, out io.Writer) error {
	g, err := order.Open(ctx, client, "group")
	if err != nil {
		return err
	}
	w, err := client.OpenWriter(ctx, log, btrlog.WriterOptions{})
	for i, info, tick := 0, (order.Info{}), time.Tick(10*time.Millisecond); err == nil; i++ {
		<-tick
		if i%8 == 0 {
			info, _ = g.Info(ctx)
		}
		record := fmt.Appendf(nil, "%d/%s/%d/%d", info.Last, log, w.Info().Epoch, i)
		var lsn btrlog.LSN
		if lsn, err = w.Append(ctx, record); err == nil {
			err = w.Sync(ctx, lsn)
		}
		if err == nil {
			_, err = fmt.Fprintf(out, "%s 0\n", record)
		}
		if err == nil && i%5 == 4 {
			place, _ := g.Place(ctx, w.Info().ID, lsn)
			_, err = fmt.Fprintf(out, "%s %d\n", record, place)
		}
	}
	return err
}

func init() {
	if log, store, ok := strings.Cut(os.Getenv("GROUP_WRITER"), " "); ok {
		client, err := btrlog.Connect(context.Background(), btrlog.Config{StoreURL: store, Timeout: time.Minute})
		if err == nil {
			err = write(context.Background(), client, log, os.Stdout)
		}
		panic(err)
	}
}

type output struct {
	sync.Mutex
	text []byte
}

func (o *output) Write(p []byte) (int, error) {
	o.Lock()
	defer o.Unlock()
	o.text = append(o.text, p...)
	return len(p), nil
}

func (o *output) lines() int {
	o.Lock()
	defer o.Unlock()
	return bytes.Count(o.text, []byte("\n"))
}

// actor is started by a call, and killed by the result.
type actor func() (kill func())

// deployment is eight writers, two mergers, three nodes and three readers.
type deployment struct {
	writer func(log string, out io.Writer) actor
	merger actor
	node   func(i int) actor // the first call finds the node running
	reader func(out io.Writer) actor
}

func (d deployment) shake(t *testing.T, client *btrlog.Client, seed uint64, more func(faults int) bool) {
	ctx := t.Context()
	random := rand.New(rand.NewPCG(seed, 0))
	g := must(order.Create(ctx, client, "group", btrlog.LogOptions{}))(t)
	var actors []actor
	outputs := make([]output, 8+3)
	for i, log := range members {
		must(client.Create(ctx, log, btrlog.LogOptions{SegmentBytes: 64 << 10, FlushAge: time.Second}))(t)
		actors = append(actors, d.writer(log, &outputs[i]))
	}
	cluster.Must(t, g.Join(ctx, members...))
	actors = append(actors, d.merger, d.merger, d.node(0), d.node(1), d.node(2),
		d.reader(&outputs[8]), d.reader(&outputs[9]), d.reader(&outputs[10]))
	var kill []func()
	for _, start := range actors {
		kill = append(kill, start())
	}
	progress := func() {
		enough := outputs[8].lines() + 1 + random.IntN(50)
		wait.For(t, "more places", func() bool { return outputs[8].lines() > enough })
	}
	faults := 0
	for ; more(faults); faults++ {
		progress()
		log := members[random.IntN(8)]
		if random.IntN(8) == 0 {
			wait.For(t, "a leave and a join", func() bool {
				return g.Leave(ctx, log) == nil && g.Join(ctx, log) == nil
			})
		}
		i := []int{random.IntN(8), 8 + random.IntN(2), 10 + random.IntN(3)}[(faults+int(seed))%3]
		kill[i]()
		if random.IntN(2) == 0 {
			progress()
		}
		kill[i] = actors[i]()
	}
	var reports []byte
	for i, log := range members {
		kill[i]()
		add(t, client, log) // this decides what was in flight
		if r := must(client.OpenReader(ctx, log))(t); must(r.Tail(ctx))(t) > 0 {
			must(g.Place(cluster.Patient(t), r.ID(), r.Committed()))(t)
		}
		reports = append(reports, outputs[i].text[:bytes.LastIndexByte(outputs[i].text, '\n')+1]...)
	}
	var final output
	cluster.Must(t, cat(ctx, g, order.ReadOptions{}, &final))
	for i := range 3 {
		wait.For(t, "a reader's end", func() bool { return outputs[8+i].lines() >= final.lines() })
		kill[13+i]()
		sameLines(t, "the order that a follower has seen", string(outputs[8+i].text), string(final.text))
	}
	judge(t, string(final.text), string(reports))
	t.Logf("%d kills, %d places", faults, final.lines())
}

func cat(ctx context.Context, g *order.Group, o order.ReadOptions, out io.Writer) error {
	for r, err := range g.Read(ctx, o) {
		if err == nil {
			_, err = fmt.Fprintf(out, "%d\t%s\t%d\t%s\n", r.Place, r.Log, r.LSN, r.Data)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func judge(t *testing.T, ordered, reports string) {
	var place, lsn, after int
	var log, record string
	places := map[string]int{}
	lsns := map[string]int{}
	for line := range strings.Lines(ordered) {
		must(fmt.Sscan(line, &place, &log, &lsn, &record))(t)
		must(fmt.Sscanf(record, "%d/", &after))(t)
		if place != len(places)+1 || lsn != lsns[log]+1 || places[record] != 0 || place <= after {
			t.Fatalf("out of order: %s", line)
		}
		places[record] = place
		lsns[log] = lsn
	}
	if reports == "" {
		t.Fatal("want the writers to have reported some records, or nothing is checked")
	}
	for line := range strings.Lines(reports) {
		must(fmt.Sscan(line, &record, &place))(t)
		if places[record] == 0 || place != 0 && place != places[record] {
			t.Fatalf("a writer reports %q, but the record has place %d", line, places[record])
		}
	}
}

// The seeds do not call t.Parallel, which would keep all their clusters in memory to the end.
func TestOrderUnderFaultsInProcess(t *testing.T) {
	var runs sync.WaitGroup
	slots := make(chan struct{}, max(*together, 1))
	for s := *seed; s < *seed+*seeds; s++ {
		slots <- struct{}{}
		runs.Go(func() {
			t.Run(fmt.Sprint("seed", s), func(t *testing.T) { shakeInProcess(t, s) })
			<-slots
		})
	}
	runs.Wait()
}

// shakeInProcess closes clients, which then say no goodbye, like ones that are killed.
func shakeInProcess(t *testing.T, s uint64) {
	c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
	ctx := t.Context()
	patient := func(cfg *btrlog.Config) { cfg.Timeout = time.Minute }
	host := func(work func(*btrlog.Client, *order.Group) error) actor {
		return func() func() {
			client := c.Client(patient)
			done := make(chan error, 1)
			g := must(order.Open(ctx, client, "group"))(t)
			go func() { done <- work(client, g) }()
			kill := sync.OnceFunc(func() {
				if len(done) > 0 && ctx.Err() == nil {
					t.Errorf("a client has given up: %v", <-done)
					return
				}
				cluster.Must(t, client.Close())
				<-done
			})
			t.Cleanup(kill)
			return kill
		}
	}
	deployment{
		func(log string, out io.Writer) actor {
			return host(func(client *btrlog.Client, _ *order.Group) error {
				return write(ctx, client, log, out)
			})
		},
		host(func(_ *btrlog.Client, g *order.Group) error {
			return g.Merge(ctx, order.MergeOptions{Takeover: 300 * time.Millisecond, Logger: cluster.Logger(t)})
		}),
		func(i int) actor {
			return func() func() {
				if c.Nodes[cluster.Three[i]] == nil {
					c.Start(cluster.Three[i])
				}
				return func() { c.Stop(cluster.Three[i]) }
			}
		},
		func(out io.Writer) actor {
			return host(func(_ *btrlog.Client, g *order.Group) error {
				return cat(ctx, g, order.ReadOptions{Follow: true}, out)
			})
		},
	}.shake(t, c.Client(patient), s, func(faults int) bool { return faults < 6 })
}

func TestOrderUnderFaultsWithProcesses(t *testing.T) {
	n := startNodes(t)
	program := func(command func() *exec.Cmd, out io.Writer) actor {
		return func() func() {
			cmd := command()
			cmd.Stdout = out
			p := process.MustStart(t, cmd)
			return func() {
				if p.Exited() {
					t.Fatalf("%v has ended by itself; want it to run until it is killed: %s", cmd.Args, p.Tail())
				}
				p.Kill()
			}
		}
	}
	began := time.Now()
	deployment{
		func(log string, out io.Writer) actor {
			return program(func() *exec.Cmd {
				return exec.Command("env", "GROUP_WRITER="+log+" "+n.StoreURL(),
					os.Args[0])
			}, out)
		},
		program(func() *exec.Cmd { return n.command("group merge group") }, nil),
		func(i int) actor {
			return func() func() {
				if !n.Nodes[i].Running() {
					n.Nodes[i].MustStart(t)
				}
				return n.Nodes[i].Kill
			}
		},
		func(out io.Writer) actor {
			return program(func() *exec.Cmd { return n.command("group cat --follow group") }, out)
		},
	}.shake(t, n.client(t), *seed, func(faults int) bool { return faults < 3 || time.Since(began) < *duration })
}
