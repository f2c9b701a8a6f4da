package test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const mirrorSettings = `clusters=kafka,gateway
kafka.bootstrap.servers=%s
gateway.bootstrap.servers=%s
kafka->gateway.enabled=true
gateway->kafka.enabled=true
topics=permanent,compacted
replication.factor=1
checkpoints.topic.replication.factor=1
heartbeats.topic.replication.factor=1
offset-syncs.topic.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
config.storage.replication.factor=1
offset.storage.partitions=1
status.storage.partitions=1
`

// ownSettings returns those that were set for a topic.
func (w *wire) ownSettings(topic string) (all []string) {
	for _, s := range w.ask(settings(topic)).(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
		if s.Source == kmsg.ConfigSourceDynamicTopicConfig {
			all = append(all, s.Name+"="+*s.Value)
		}
	}
	slices.Sort(all)
	return all
}

// The records are a year old, so a topic that lost its settings would lose them too.
func TestMirrorMakerCopiesBothWays(t *testing.T) {
	f := startFleet(t, 1, "--maintain-every=200ms")
	broker := must(f.StartKafka(t.Context(), 1, ""))[0]
	sides := map[string]*wire{"kafka": dial(t, broker), "gateway": f.dial(0)}
	topics := map[string][]string{
		"permanent": {"retention.ms=-1", "compression.zstd.level=5", "local.retention.ms=-2"},
		"compacted": {"cleanup.policy=compact", "remote.storage.enable=false", "compression.gzip.level=5"},
	}
	const year = 365 * 86400_000
	for _, w := range sides {
		for topic, settings := range topics {
			w.create(topic, 1, settings...)
			awaitCode(t, "the new topic", nil, func() int16 { return w.offset(topic, latest).ErrorCode })
			for i := range 200 {
				value := strings.Repeat("v", i%7*100) // some are tombstones
				w.produce(topic, later(-year, batchOf(fmt.Sprint(i%50, "=", value), fmt.Sprint("only-", i, "=1"))))
			}
		}
	}
	file := filepath.Join(t.TempDir(), "mirror.properties")
	cluster.Must(t, os.WriteFile(file, fmt.Appendf(nil, mirrorSettings, broker, f.seeds()), 0o600))
	jars := os.Getenv("MIRROR_JARS") + "/*" // these replace the usual ones
	mirror := process.MustStart(t, lab.Java("-cp", jars, "org.apache.kafka.connect.mirror.MirrorMaker", file))
	for from, to := range map[string]string{"kafka": "gateway", "gateway": "kafka"} {
		for topic := range topics {
			copied := from + "." + topic
			wait.Until(t, 3*wait.Patience, func() string {
				if end := sides[to].offset(copied, latest).Offset; end < 400 {
					return fmt.Sprintf("%s has %d records; MirrorMaker says %s", copied, end, mirror.Tail())
				}
				return ""
			})
			sides["gateway"].awaitPass()
			equal(t, "the records of "+copied, sides[to].readAll(copied), sides[from].readAll(topic))
			equal(t, "the settings of "+copied, sides[to].ownSettings(copied), sides[from].ownSettings(topic))
			equal(t, "its highest timestamp", sides[to].offset(copied, highestTime).Timestamp, began-year+1)
		}
	}
	if strings.Contains(mirror.Output(), "UnsupportedVersionException") {
		t.Errorf("MirrorMaker misses a request:\n%s", mirror.Output())
	}
}
