// These tests use real nodes, clients and brokers. "make test-kafka" installs them, and makes a
// network namespace.
package test

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"reflect"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var (
	seed     = flag.Uint64("seed", 1, "of all random choices")
	duration = flag.Duration("duration", 0, "of each run with faults, if that is more than its least")
	scale    = flag.Int("scale", 1, "multiplies the random requests, the compactions and franz-go's records")
)

func TestMain(m *testing.M) {
	defer build.Cleanup()
	m.Run()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// equal ends the test unless got and want are deeply equal. The text what names the value.
func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s:\n got %.600s\nwant %.600s", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Fatalf("want %q in:\n%.4000s", part, text)
		}
	}
}

// local is a gateway in this process, where the race detector sees it, and a connection to it.
type local struct {
	*wire
	nodes *cluster.Cluster
	cfg   kafka.Config
	stop  func()
	via   []string // if the gateway reaches the metadata through these nodes
}

func startLocal(t *testing.T) *local {
	t.Parallel()
	return startOn(cluster.NewForLargeRecords(t), kafka.Config{MaintainEvery: 200 * time.Millisecond})
}

func startOn(nodes *cluster.Cluster, cfg kafka.Config) *local {
	cfg.Listen = testport.Address(nodes.T)
	cfg.Takeover = time.Minute
	cfg.Logger = cluster.Logger(nodes.T)
	l := &local{nodes: nodes, cfg: cfg, stop: func() {}}
	l.restart()
	return l
}

// restart replaces the gateway by one that knows only what the logs have.
func (l *local) restart() {
	l.stop()
	t := l.nodes.T
	client := l.nodes.Client(func(c *btrlog.Config) {
		if l.via != nil {
			c.Store = nil
			c.Nodes = l.via
		}
	})
	ctx, cancel := context.WithCancel(context.Background())
	news := make(chan error, 2)
	l.cfg.Ready = func(string) { news <- nil }
	go func() { news <- kafka.Run(ctx, client, l.cfg) }()
	cluster.Must(t, <-news)
	l.stop = sync.OnceFunc(func() {
		cancel()
		cluster.Must(t, <-news)
	})
	t.Cleanup(l.stop)
	l.wire = dial(t, l.cfg.Listen)
}

// logOf returns the log of a topic's first partition.
func (l *local) logOf(topic string) string {
	return fmt.Sprintf("kafka-%x-0", l.describe(topic).TopicID)
}

// fleet is three nodes and some gateways, as processes.
type fleet struct {
	*lab.Lab
	t        *testing.T
	gateways []*lab.Gateway
}

// firstUser runs gateway 0. Each has its own user, by which a routing rule can cut it off.
const firstUser = 60000

// startFleet also creates the topic "spread", and waits until each gateway leads one partition.
func startFleet(t *testing.T, gateways int, flags ...string) *fleet {
	t.Parallel()
	f := &fleet{t: t, Lab: &lab.Lab{Group: process.Group{Program: must(build.Program(build.NoClouds)),
		Dir: t.TempDir(), Flags: []string{"--pack-every", "100ms", "--segment-file", "20MiB"}}}}
	f.MustStart(t, 3)
	t.Cleanup(func() {
		for i, g := range f.gateways {
			if t.Failed() {
				t.Logf("gateway %d: %s", i, g.Tail())
			}
		}
		f.Close()
	})
	for i := range gateways {
		g := must(f.AddGateway(i,
			append([]string{"--takeover=1m", "--nodes", strings.Join(f.Addresses(), ",")}, flags...)...))
		g.Prepare = func(cmd *exec.Cmd) {
			cmd.Env = append(cmd.Env, "GOMAXPROCS=2") // the bounds on memory depend on it
			cmd.Dir = "/"
			user := &syscall.Credential{Uid: uint32(firstUser + i), Gid: firstUser}
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: user}
		}
		cluster.Must(t, g.Start(t.Context()))
		f.gateways = append(f.gateways, g)
	}
	f.dial(0).create("spread", int32(gateways))
	for i := range gateways {
		f.dial(i).awaitLeaders(gateways)
	}
	return f
}

func (w *wire) awaitLeaders(gateways int) {
	wait.For(w.t, "even shares", func() bool {
		leaders := map[int32]bool{}
		for _, p := range w.describe("spread").Partitions {
			leaders[p.Leader] = true
		}
		return len(leaders) == gateways
	})
}

func (f *fleet) dial(gateway int) *wire { return dial(f.t, f.gateways[gateway].Address) }

func (f *fleet) seeds() (all string) {
	for _, g := range f.gateways {
		all += "," + g.Address
	}
	return all[1:]
}

func newClient(t *testing.T, seeds string, options ...kgo.Opt) *kgo.Client {
	c := must(kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(seeds, ",")...),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.FetchMaxWait(time.Second), kgo.ProducerLinger(0))...))
	t.Cleanup(c.Close)
	return c
}

// awaitCode repeats a request, as clients do after a takeover.
func awaitCode(t *testing.T, what string, want error, request func() int16) {
	t.Helper()
	wait.Until(t, wait.Patience, func() string {
		if got := errorOf(request()); got != want {
			return fmt.Sprintf("%s: got the error %v, want %v", what, got, want)
		}
		return ""
	})
}

func run(t *testing.T, cmd *exec.Cmd, input string) string {
	t.Helper()
	cmd.Stdin = strings.NewReader(input)
	p := process.MustStart(t, cmd)
	cluster.Must(t, p.Wait())
	return strings.TrimSpace(p.Stdout())
}
