//go:build frameworks

package test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestFlinkWritesExactlyOnce(t *testing.T) {
	for _, naming := range []string{"INCREMENTING", "POOLING"} {
		t.Run(naming, func(t *testing.T) {
			f := startFleet(t, 2, "--takeover=2s")
			checkpoints := t.TempDir()
			f.expectOnce("out", f.disturb("out", func() *exec.Cmd {
				return lab.Java("-cp", classes("FLINK_JARS"), "CopyOnce", f.seeds(), checkpoints, naming)
			}))
		})
	}
}

// connectSettings make MirrorMaker a worker of Kafka Connect with a source connector.
const connectSettings = `clusters=a,b
a.bootstrap.servers=%[1]s
b.bootstrap.servers=%[1]s
a->b.enabled=true
topics=in
b.exactly.once.source.support=enabled
dedicated.mode.enable.internal.rest=true
listeners=http://%[2]s
emit.heartbeats.enabled=false
emit.checkpoints.enabled=false
b.scheduled.rebalance.max.delay.ms=0
offset.storage.partitions=2
status.storage.partitions=1
`

func TestConnectsSourceWritesExactlyOnce(t *testing.T) {
	f := startFleet(t, 2, "--takeover=2s")
	file := filepath.Join(t.TempDir(), "connect.properties")
	cluster.Must(t, os.WriteFile(file, fmt.Appendf(nil, connectSettings, f.seeds(), testport.Address(t)), 0o600))
	f.expectOnce("a.in", f.disturb("a.in", func() *exec.Cmd {
		return lab.Java("-cp", classes("MIRROR_JARS"), "org.apache.kafka.connect.mirror.MirrorMaker", file,
			"--clusters", "b")
	}))
	if len(f.dial(0).listTransactions())+len(f.dial(1).listTransactions()) == 0 {
		t.Error("Connect has used no transaction")
	}
}

func TestTheCoordinatorStaysSmall(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	x := l.transactor("open")
	x.write("t", "a")
	flood := func(each int, name func(client, i int) string) {
		var all sync.WaitGroup
		for client := range 100 {
			w := dial(t, l.cfg.Listen)
			all.Go(func() {
				for i := range each {
					w.tryInit(name(client, i))
				}
			})
		}
		all.Wait()
	}
	flood(2600, func(client, _ int) string { return fmt.Sprint(client) })
	operator := l.nodes.Client()
	wait.For(t, "a trim", func() bool { return trimPoint(t, operator, "kafka-transactions") > 1 })
	flood(2100, func(client, i int) string { return fmt.Sprint(client, "-", i) })
	wait.For(t, "the expiry of ids", func() bool { return len(l.listTransactions()) == 200_000 })

	l.restart()
	x.wire = l.wire
	x.end(true)
	equal(t, "the records", l.readCommitted("t", 0), "a")
}
