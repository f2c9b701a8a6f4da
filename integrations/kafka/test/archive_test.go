package test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// trimPoint returns the highest TrimBefore of the logs whose names have a prefix.
func trimPoint(t *testing.T, client *btrlog.Client, prefix string) (highest btrlog.LSN) {
	for log, err := range client.Logs(t.Context(), prefix) {
		highest = max(highest, must(log, err).TrimBefore)
	}
	return highest
}

func TestCompactionFreesNothingUntilItsStateIsArchived(t *testing.T) {
	l := startLocal(t)
	client := l.nodes.Client()
	l.create("t", 1, "cleanup.policy=compact", eager)
	compact := func() {
		base := l.produce("t", batchOf("a=old", "a=new"))
		want := []record{{offset: base + 1, key: "a", value: "new"}}
		wait.For(t, "a compaction", func() bool { return slices.Equal(l.readAll("t"), want) })
	}
	chunks := func() (keys []string) {
		for chunk, err := range objstore.All(t.Context(), l.nodes.Store, "kafka/") {
			keys = append(keys, must(chunk, err).Key)
		}
		return keys
	}
	compact()
	l.awaitTrim("t")
	archivedChunk := chunks()[0]
	trimmed := trimPoint(t, client, l.logOf("t"))

	l.nodes.NodeStore.ArchiveDown.Store(true)
	compact()
	compact() // so the pass that made the one before has ended
	if got := trimPoint(t, client, l.logOf("t")); got != trimmed {
		t.Errorf("the log was trimmed from %d to %d, behind a state that is not archived", trimmed, got)
	}
	if !slices.Contains(chunks(), archivedChunk) {
		t.Errorf("%s is deleted, although the last archived state names it", archivedChunk)
	}

	l.nodes.NodeStore.ArchiveDown.Store(false)
	wait.For(t, "the cleanup", func() bool {
		return len(chunks()) == 1 && trimPoint(t, client, l.logOf("t")) > trimmed
	})
	l.restart()
	equal(t, "the records after a restart", l.readAll("t"), []record{{offset: 5, key: "a", value: "new"}})
}

func TestTablesAreTrimmedOnlyBehindAnArchivedSnapshot(t *testing.T) {
	l := startLocal(t)
	client := l.nodes.Client()
	l.nodes.NodeStore.ArchiveDown.Store(true)
	topic := strings.Repeat("t", 249) // large entries bring snapshots sooner
	l.create(topic, 1)
	for i := range int64(200) {
		code(t, "committing an offset", l.commit(commit("g", topic, i, strings.Repeat("x", 4000))), nil)
	}
	const endOfSnapshot = "\x01{}"
	catalog := l.nodes.Reader(client, "kafka-catalog")
	next := btrlog.LSN(0)
	snapshot := false
	for round := 0; !snapshot; round++ {
		for i := range 100 {
			l.ask(alter(topic, "retention.ms", fmt.Sprint(1_000_000+100*round+i)))
		}
		for r, err := range catalog.Scan(t.Context(), next, 0) {
			snapshot = snapshot || string(must(r, err).Data) == endOfSnapshot
			next = r.LSN
		}
	}
	tables := []string{"kafka-catalog", "kafka-groups-"}
	for _, table := range tables {
		if got := trimPoint(t, client, table); got != 1 {
			t.Errorf("%s is trimmed up to %d, although nothing is archived", table, got)
		}
	}

	l.nodes.NodeStore.ArchiveDown.Store(false)
	for _, table := range tables {
		wait.For(t, "a trim of "+table, func() bool { return trimPoint(t, client, table) > 1 })
	}
	l.restart()
	equal(t, "the committed offset after a restart", l.committed("g", topic).Offset, 199)
}
