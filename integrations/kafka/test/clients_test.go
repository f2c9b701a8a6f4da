package test

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// TestFranzGo runs that client's own tests. Some leave themselves out: they need share groups,
// SCRAM, unsigned tokens, or a broker that does not list Produce 2.
func TestFranzGo(t *testing.T) {
	f := startFleet(t, 3)
	cmd := exec.Command(os.Getenv("KGO_TESTS"), "-test.v", "-test.parallel=8")
	cmd.Dir = run(t, exec.Command("go", "list", "-f", "{{.Dir}}", "github.com/twmb/franz-go/pkg/kgo"), "")
	cmd.Env = process.Environ("KGO_SEEDS="+f.seeds(), fmt.Sprint("KGO_TEST_RECORDS=", 5000**scale))
	p := process.MustStart(t, cmd)
	if err := p.WaitWithin(5 * wait.Patience); err != nil {
		t.Fatal(err, regexp.MustCompile(`(.*\n){0,6}.*--- FAIL.*`).FindAllString(p.Stdout(), -1))
	}
	left := regexp.MustCompile(`--- SKIP: \S+`).FindAllString(p.Stdout(), -1)
	for _, name := range left {
		if !regexp.MustCompile(`Share|SCRAM|OAuth|BrokerTooOld`).MatchString(name) {
			t.Fatalf("franz-go left out a test of something that the gateway should support: %s", name)
		}
	}
	t.Log(strings.Count(p.Stdout(), "\n--- PASS"), "passed;", left)
}

func (f *fleet) kcat(args, input string) string {
	return run(f.t, exec.Command("kcat", strings.Fields("-b "+f.seeds()+" "+args)...), input)
}

func TestLibrdkafka(t *testing.T) {
	f := startFleet(t, 2)
	text := strings.Repeat("a line that repeats ", 5000) + "\nand another"
	for _, codec := range []string{"gzip", "snappy", "lz4", "zstd"} {
		f.kcat("-P -X compression.codec="+codec+" -t "+codec, text+"\n")
		equal(t, "what kcat reads back from "+codec, f.kcat("-C -e -t "+codec, ""), text)
		leader := int(f.dial(0).describe(codec).Partitions[0].Leader)
		stored := f.dial(leader).fetch(codec, 0, 1<<20).RecordBatches
		if len(stored) == 0 || len(stored) >= len(text)/10 {
			t.Fatalf("%s: %d bytes of text are stored as %d; want them compressed to less than a tenth",
				codec, len(text), len(stored))
		}
	}
	contains(t, run(t, exec.Command("python3", "testdata/confluent.py", f.seeds()), ""), "fenced")
}

func TestKafkasTools(t *testing.T) {
	f := startFleet(t, 2)
	line := strings.Repeat("tea", 999)
	for _, step := range []struct{ tool, prints string }{
		{tool: "TopicCommand --create --topic t --partitions 2 --replication-factor 3 --config retention.ms=-1",
			prints: "Created topic t"},
		{tool: "ConsoleProducer --topic t --compression-codec snappy"},
		{tool: "TopicCommand --alter --topic t --partitions 3"},
		{tool: "TopicCommand --describe",
			prints: "PartitionCount: 3\tReplicationFactor: 3\tConfigs: retention.ms=-1"},
		{tool: "consumer.ConsoleConsumer --topic t --group g --from-beginning --max-messages 1", prints: line},
		{tool: "consumer.group.ConsumerGroupCommand --describe --all-groups",
			prints: "1               1               0"},
		{tool: "ConfigCommand --alter --entity-type groups --entity-name g " +
			"--add-config consumer.session.timeout.ms=9000"},
		{tool: "ConfigCommand --describe --entity-type groups", prints: "consumer.session.timeout.ms=9000"},
		{tool: "LogDirsCommand --describe --topic-list t", prints: `"partition":"t-0"`},
		{tool: "reassign.ReassignPartitionsCommand --list", prints: "No partition reassignments found"},
		{tool: "TopicCommand --delete --topic t"},
	} {
		args := strings.Fields("org.apache.kafka.tools." + step.tool + " --bootstrap-server " + f.seeds())
		contains(t, run(t, lab.Java(args...), line), step.prints)
	}
}

func TestStreamsRestoresItsCountsFromACompactedTopic(t *testing.T) {
	f := startFleet(t, 2, "--maintain-every=500ms", "--partitions=2", "--takeover=2s")
	for round := 1; round <= 2; round++ {
		f.kcat("-P -t words", strings.Repeat("tea\ncake\ntea\n", 100))
		p := process.MustStart(t, lab.Java("testdata/Count.java", f.seeds(), t.TempDir()))
		for word, n := range map[string]int{"tea": 200 * round, "cake": 100 * round} {
			cluster.Must(t, p.Await(t.Context(), word, func() bool {
				return strings.Contains(p.Stdout(), fmt.Sprintf("<%s %d>", word, n))
			}))
		}
		_ = p.Stop() // Java's exit code names the signal
		w := f.dial(1)
		for _, topic := range w.ask(&kmsg.MetadataRequest{Version: 12}).(*kmsg.MetadataResponse).Topics {
			if strings.HasSuffix(*topic.Topic, "-changelog") {
				w.ask(alter(*topic.Topic, "max.compaction.lag.ms", "1"))
			}
		}
		wait.For(t, "a compaction", func() bool { return len(must(fs.Glob(os.DirFS(f.Dir), "store/kafka.d/*/*"))) > 0 })
		f.gateways[0].Kill()
	}
}
