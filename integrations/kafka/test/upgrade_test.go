package test

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

func TestAnUpgradeUnderLoad(t *testing.T) {
	old := must(build.LastRelease())
	current := must(build.Program(build.NoClouds))
	t.Parallel()
	f := &fleet{t: t, Lab: &lab.Lab{Group: process.Group{Program: old, Dir: t.TempDir()}}}
	f.Flags = []string{"--pack-every=100ms"}
	f.MustStart(t, 3)
	t.Cleanup(f.Close)
	nodes := "--nodes=" + strings.Join(f.Addresses(), ",")
	operate := func(program, line string) string {
		return run(t, exec.Command(program, append(strings.Fields(line), nodes)...), "")
	}
	for i := range 2 {
		f.gateways = append(f.gateways, must(f.AddGateway(i, nodes, "--takeover=1m")))
		cluster.Must(t, f.gateways[i].Start(t.Context()))
	}
	replace := func(i int, program string) {
		cluster.Must(t, f.gateways[i].Stop())
		f.gateways[i].Args[0] = program
		cluster.Must(t, f.gateways[i].Start(t.Context()))
	}
	f.dial(0).create("t", 4)
	operate(old, "kafka user add billing --tenant acme")
	users := operate(old, "kafka user list --json")
	offsets := commit("g", "t", 7, "")
	awaitCode(t, "a commit", nil, func() int16 { return f.dial(f.dial(0).coordinator("g")).commit(offsets) })
	load := f.startLoad("t")

	replace(0, current)
	f.dial(1).create("spread", 2) // so gateway 1 knows of that
	find := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: 1, CoordinatorKey: "x"}
	awaitCode(t, "the old gateway to allow transactions beside the new one", nil, func() int16 {
		return f.dial(1).ask(find).(*kmsg.FindCoordinatorResponse).ErrorCode
	})
	for _, n := range f.Running() {
		cluster.Must(t, n.Stop())
		n.Program = current
		n.MustStart(t)
		load.advance()
	}
	replace(1, current)
	f.kcat("-P -t t -X transactional.id=x", "committed\n")
	replace(1, old)
	load.advance()
	f.expectOnce("t", append(load.stop(), "committed"))
	equal(t, "the group's offset", f.dial(0).awaitStableOffset("g", "t"), 7)
	equal(t, "the users", operate(current, "kafka user list --json"), users)
}

// load produces rising numbers.
type load struct {
	t     *testing.T
	count atomic.Int64
	end   func()
	ended chan error
}

func (f *fleet) startLoad(topic string) *load {
	client := newClient(f.t, f.seeds(), kgo.DefaultProduceTopic(topic), kgo.UnknownTopicRetries(-1))
	ctx, cancel := context.WithCancel(f.t.Context())
	l := &load{t: f.t, end: cancel, ended: make(chan error, 1)}
	go func() {
		var err error
		pace := time.NewTicker(20 * time.Millisecond)
		for ; err == nil && ctx.Err() == nil; l.count.Add(1) {
			<-pace.C
			number := fmt.Sprint(l.count.Load())
			err = client.ProduceSync(f.t.Context(), kgo.KeyStringRecord(number, number)).FirstErr()
		}
		l.ended <- err
	}()
	return l
}

func (l *load) advance() {
	before := l.count.Load()
	wait.For(l.t, "further records", func() bool { return l.count.Load() > before+10 })
}

func (l *load) stop() (values []string) {
	l.end()
	cluster.Must(l.t, <-l.ended)
	for i := range l.count.Load() {
		values = append(values, fmt.Sprint(i))
	}
	return values
}
