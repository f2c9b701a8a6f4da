package test

import (
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// fileOverhead exceeds what a chunk's file has beside its batches.
const fileOverhead = 512

func TestCompactionKeepsOffsetsAndLastValuesAcrossKills(t *testing.T) {
	f := startFleet(t, 1, "--takeover=1s", "--maintain-every=10ms")
	random := rand.New(rand.NewPCG(*seed, 0))
	w := f.dial(0)
	w.create("t", 1, "cleanup.policy=compact", eager)
	var sent []string // KEY=VALUE, by offset
	want := map[string]string{}
	// check compares the topic with what was sent, and returns how many records it has.
	check := func() int {
		all := w.readAll("t")
		got := map[string]string{}
		for _, r := range all {
			equal(t, fmt.Sprint("the key and value at offset ", r.offset), r.key+"="+r.value, sent[r.offset])
			got[r.key] = r.value
		}
		for _, state := range []map[string]string{got, want} {
			maps.DeleteFunc(state, func(_, value string) bool { return value == "" })
		}
		equal(t, "each key's last value", got, want)
		return len(all)
	}
	for range 4 * *scale {
		for range 20 + random.IntN(60) {
			first := len(sent)
			for range 1 + random.IntN(9) {
				key := fmt.Sprint(random.IntN(400))
				want[key] = strings.Repeat(fmt.Sprintf("%07d,", len(sent)), pick(random, 0, 1, 9, 9000))
				sent = append(sent, key+"="+want[key])
			}
			b := batchOf(sent[first:]...)
			if random.IntN(3) == 0 {
				b = compressed(b, pick(random, codecs...))
			}
			equal(t, "a new batch's offset", w.produce("t", b), int64(first))
			if random.IntN(30) == 0 {
				check()
			}
		}
		f.gateways[0].Kill()
		cluster.Must(t, f.gateways[0].Start(t.Context()))
		w = f.dial(0)
		check()
	}
	sent = append(sent, "last=1") // a tombstone at the end would stay
	want["last"] = "1"
	w.produce("t", batchOf("last=1"))
	w.ask(alter("t", "delete.retention.ms", "0"))
	wait.For(t, "one record for each key", func() bool { return check() == len(want) })
	wait.For(t, "the deletion of all chunks that are not needed", func() bool {
		stored := int64(0)
		for _, chunk := range must(fs.Glob(os.DirFS(f.Dir), "store/kafka.d/*/*")) {
			if info, err := os.Stat(filepath.Join(f.Dir, chunk)); err == nil {
				stored += info.Size() - fileOverhead
			}
		}
		dirs := w.ask(&kmsg.DescribeLogDirsRequest{}).(*kmsg.DescribeLogDirsResponse).Dirs
		return stored <= dirs[0].Topics[2].Partitions[0].Size
	})
}

func TestTombstonesStayAndALostSnapshotIsAnError(t *testing.T) {
	l := startLocal(t)
	l.create("young", 1, "cleanup.policy=compact", "min.compaction.lag.ms=86400000", eager)
	l.create("t", 1, "cleanup.policy=compact", eager)
	for _, topic := range []string{"young", "t"} {
		l.produce(topic, batchOf("a=1", "b=1", "a=2", "b="))
	}
	l.awaitTrim("t")
	l.restart()
	equal(t, "the compacted records, with their tombstone", l.readAll("t"), []record{
		{offset: 2, key: "a", value: "2"},
		{offset: 3, key: "b"},
	})
	equal(t, "the number of records that are too young to be compacted", len(l.readAll("young")), 4)
	for chunk, err := range objstore.All(t.Context(), l.nodes.Store, "kafka/") {
		must(l.nodes.Store.Put(t.Context(), must(chunk, err).Key, make([]byte, chunk.Size), nil, objstore.Condition{}))
		code(t, "fetching from a damaged chunk", l.fetch("t", 0, 999).ErrorCode, kerr.KafkaStorageError)
		cluster.Must(t, l.nodes.Store.Delete(t.Context(), chunk.Key))
	}
	code(t, "fetching from a deleted chunk", l.fetch("t", 0, 999).ErrorCode, kerr.KafkaStorageError)
}
