package test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// driven is a client's program in testdata. It takes commands on its standard input:
//
//	follow TOPIC           prints "TOPIC OFFSET KEY=VALUE" for each record, from the first on
//	send TOPIC KEY VALUE   produces, idempotently if the client can, and prints "sent VALUE"
type driven struct {
	*process.Process
	t        *testing.T
	commands *os.File
}

func drive(t *testing.T, args ...string) driven {
	in, commands, err := os.Pipe()
	cluster.Must(t, err)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin = in
	return driven{Process: process.MustStart(t, cmd), t: t, commands: commands}
}

func (d driven) send(topic, value string) {
	d.t.Helper()
	must(fmt.Fprintln(d.commands, "send", topic, "new", value))
	cluster.Must(d.t, d.Await(d.t.Context(), "the delivery of "+value, func() bool {
		return strings.Contains(d.Stdout(), "sent "+value+"\n")
	}))
}

// expect waits until the client has got a topic's records, each once.
func (d driven) expect(topic string, records []record) {
	d.t.Helper()
	var want []string
	for _, r := range records {
		want = append(want, fmt.Sprintf("%s %d %s=%s", topic, r.offset, r.key, r.value))
	}
	var got []string
	err := d.Await(d.t.Context(), "the end of "+topic, func() bool {
		got = slices.DeleteFunc(strings.Split(d.Stdout(), "\n"), func(line string) bool {
			return !strings.HasPrefix(line, topic+" ")
		})
		return slices.Contains(got, want[len(want)-1])
	})
	equal(d.t, fmt.Sprint("the records of ", topic, " (", err, ")"), got, want)
}

// buryTombstones makes a compacted topic in which batches have lost their last records, or all.
func (w *wire) buryTombstones(topic string, settings ...string) []record {
	w.create(topic, 1, append(settings, "cleanup.policy=compact", "delete.retention.ms=0",
		"min.cleanable.dirty.ratio=0")...)
	w.produce(topic, batchOf("a=1", "b=1", "c=1"))
	w.produce(topic, compressed(batchOf("d=1", "b="), codecs[0]))
	w.produce(topic, batchOf("c="))
	w.produce(topic, later(1000, batchOf("e=")))
	want := []record{{offset: 0, key: "a", value: "1"}, {offset: 3, key: "d", value: "1"}, {offset: 6, key: "e"}}
	wait.For(w.t, "the tombstones' expiry", func() bool { return slices.Equal(w.readAll(topic), want) })
	return want
}

func TestOtherClients(t *testing.T) {
	f := startFleet(t, 1, "--maintain-every=200ms")
	for name, program := range map[string][]string{
		"sarama":   {os.Getenv("GO_CLIENTS"), "sarama"},
		"kafka-go": {os.Getenv("GO_CLIENTS"), "kafka-go"},
		"kafkajs":  {"node", "testdata/kafkajs.cjs"},
		"aiokafka": {"python3", "testdata/aio.py"},
	} {
		t.Run(name, func(t *testing.T) {
			w := dial(t, f.seeds())
			client := drive(t, append(program, f.seeds())...)
			for _, setting := range []string{"segment.ms", "max.compaction.lag.ms"} {
				topic := name + "-" + setting
				want := w.buryTombstones(topic, setting+"=500")
				must(fmt.Fprintln(client.commands, "follow", topic))
				client.expect(topic, want)
				client.send(topic, setting)
				client.expect(topic, append(want, record{offset: 7, key: "new", value: setting}))
			}

			w.create(name, 1)
			client.send(name, "before")
			w.ask(deleteTopic(name))
			w.create(name, 1)
			client.send(name, "first")
			client.send(name, "second")
			must(fmt.Fprintln(client.commands, "follow", name))
			client.expect(name, []record{
				{offset: 0, key: "new", value: "first"},
				{offset: 1, key: "new", value: "second"},
			})
		})
	}
}

func TestKafkaPythonDescribesTheCluster(t *testing.T) {
	f := startFleet(t, 1)
	const script = "import kafka, sys; print(kafka.KafkaAdminClient(bootstrap_servers=sys.argv[1]).describe_cluster())"
	contains(t, run(t, exec.Command("python3", "-c", script, f.seeds()), ""), "'cluster_id': 'btrlog")
}
