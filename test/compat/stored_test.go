package compat

import (
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// logs is a cluster with a model of its logs: the bytes that 'log cat' must print.
type logs struct {
	*cluster
	want  map[string]string
	turns int
}

func newLogs(t *testing.T) *logs { return &logs{cluster: newCluster(t), want: map[string]string{}} }

func (l *logs) create(tr *tree, flags string, names ...string) {
	l.t.Helper()
	for _, name := range names {
		l.run(tr.btrlog, "log create "+flags+" "+name)
		l.want[name] = ""
	}
}

// add takes logs over and appends lines.
func (l *logs) add(tr *tree, count int, names ...string) {
	l.t.Helper()
	for _, name := range names {
		l.turns++
		input := lines(fmt.Sprint(name, " turn ", l.turns), count)
		l.feed(input, tr.btrlog, "log append "+name)
		l.want[name] += input
	}
}

// addLarge appends a record of random bytes, one of zeros and an empty one.
func (l *logs) addLarge(tr *tree, size int, name string) {
	l.t.Helper()
	l.turns++
	random := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(l.turns)}).Read(random) // never fails
	input := strings.ReplaceAll(string(random), "\n", " ") + "\n" + string(make([]byte, 8192)) + "\n\n"
	l.feed(input, tr.btrlog, "log append "+name)
	l.want[name] += input
}

// trim is for a log that has not been trimmed before.
func (l *logs) trim(tr *tree, before int, name string) {
	l.t.Helper()
	l.run(tr.btrlog, fmt.Sprint("log trim --before ", before, " ", name))
	l.want[name] = strings.SplitN(l.want[name], "\n", before)[before-1]
}

// abandon appends lines with a writer that never closes, and kills it once they are committed.
func (l *logs) abandon(tr *tree, name string) {
	l.t.Helper()
	writer := l.start(tr.btrlog, "log append "+name)
	input := lines("abandoned", 300)
	writer.send(input)
	l.want[name] += input
	wait.For(l.t, "the records of the writer", func() bool {
		return l.try("", tr.btrlog, "log cat --lines "+name).stdout == l.want[name]
	})
	writer.stop(syscall.SIGKILL)
}

// awaitArchive waits until the archive has a log's last record. The log must not have been trimmed.
func (l *logs) awaitArchive(tr *tree, names ...string) {
	l.t.Helper()
	for _, name := range names {
		last := fmt.Sprintf(`"last":%d`, strings.Count(l.want[name], "\n"))
		wait.For(l.t, "the archive of "+name, func() bool {
			return strings.Contains(l.try("", tr.btrlog, "archive ls --json "+name).stdout, last)
		})
	}
}

func (l *logs) readAll(tr *tree) {
	l.t.Helper()
	for _, name := range slices.Sorted(maps.Keys(l.want)) {
		l.prints(l.want[name], tr.btrlog, "log cat --lines "+name)
	}
}

func TestStoredLogs(t *testing.T) {
	eachRelease(t, func(t *testing.T, old *tree) {
		l := newLogs(t)
		storeLogs(l, old)
		l.run(old.btrlog, "log export --output whole.export segments")
		exported := l.run(old.btrlog, "log export --read whole.export")
		whole := readFile(t, l.path("whole.export"))
		check(t, os.WriteFile(l.path("cut.export"), []byte(whole[:len(whole)/2]), 0o600))
		records := map[string]string{}
		for _, name := range []string{"segments", "trimmed", "packed1", "nodes-only"} {
			records[name] = l.run(old.btrlog, "log cat --json "+name)
		}
		// The list promises the order of the names, which the releases got wrong. Each line begins
		// with the name.
		settings := strings.Join(slices.Sorted(strings.Lines(l.run(old.btrlog, "log list --json"))), "")
		l.down(syscall.SIGKILL)

		shards, err := filepath.Glob(l.path("n?/shard-*"))
		check(t, err)
		atLeast(t, 4, len(shards), "shards")
		for _, shard := range shards {
			l.run(head.btrlog, "lst verify "+shard)
		}
		l.up(head, "")
		if record := readFile(t, l.path("store/cluster.json")); !strings.Contains(record, `"level": 6`) {
			t.Errorf("the cluster is not at level 6: %s", record)
		}
		keepsValues(t, "log list", settings, l.run(head.btrlog, "log list --json"))
		l.readAll(head)
		for name, want := range records {
			keepsValues(t, "log cat "+name, want, l.run(head.btrlog, "log cat --json "+name))
		}
		l.prints(exported, head.btrlog, "log export --read whole.export")
		l.run(head.btrlog, "log export --output cut.export --resume segments")
		l.prints(exported, head.btrlog, "log export --read cut.export")

		// The old data must also survive this checkout's work on it.
		names := slices.Sorted(maps.Keys(l.want))
		l.add(head, 20, names...)
		l.run(head.btrlog, "log hold segments audit")
		l.create(head, "--kind shop --exact-kind", "marked")
		l.add(head, 1000, names...)
		l.run(head.btrlog, "archive gc --yes")
		l.down(syscall.SIGTERM)
		l.up(head, "")
		l.readAll(head)
		l.run(head.btrlog, "archive verify --deep")
	})
}

// storeLogs leaves records in every place: in segments and packs, compressed and plain, and on the
// nodes alone.
func storeLogs(l *logs, old *tree) {
	l.up(old, "")
	l.create(old, "--segment 64KiB --flush-age 1s", "segments", "trimmed")
	l.create(old, "--flush-age 1s --retain 1GiB --retain-age 9000h", "packed1", "packed2")
	l.create(old, "--flush-age -1s", "nodes-only", "nodes-only-trimmed", "abandoned", "never-opened", "reused")
	l.create(old, "--durability memory --window 64", "memory")
	l.create(old, "--n 1 --qw 1 --segment 64KiB", "single")
	l.create(old, "--segment 1MiB --flush-age 1s", "large")
	l.add(old, 10, "reused")
	l.run(old.btrlog, "log delete --yes reused")
	l.create(old, "", "reused")
	fill := func(large int) {
		l.add(old, 3000, "segments", "trimmed", "single")
		l.add(old, 50, "packed1", "packed2", "nodes-only", "nodes-only-trimmed", "abandoned", "memory", "reused")
		l.addLarge(old, large, "large")
		l.awaitArchive(old, "segments", "packed1", "packed2", "large")
	}
	fill(8 << 20)
	l.down(syscall.SIGTERM)
	l.up(old, "--compress zstd")
	fill(1500000)
	l.run(old.btrlog, "log fence segments")
	l.trim(old, 4000, "trimmed")
	l.trim(old, 60, "packed2")
	l.trim(old, 77, "nodes-only-trimmed")
	l.abandon(old, "abandoned")
}

// keepsValues checks that the later JSON has every value of the earlier. It may have more keys.
func keepsValues(t *testing.T, what, was, is string) {
	t.Helper()
	before := facts{}
	now := facts{}
	flatten("", decodeAll[any](t, was), before)
	flatten("", decodeAll[any](t, is), now)
	if lost := before.lostIn(now); len(before) < 2 || len(lost) > 0 {
		t.Error(violation.Errorf("%s: %d of %d values differ: %.500s",
			what, len(lost), len(before), strings.Join(lost, "; ")))
	}
}

func flatten(path string, v any, into facts) {
	switch v := v.(type) {
	case map[string]any:
		for key, inner := range v {
			flatten(path+"."+key, inner, into)
		}
	case []any:
		into[path+" length"] = fmt.Sprint(len(v))
		for i, inner := range v {
			flatten(fmt.Sprintf("%s[%d]", path, i), inner, into)
		}
	default:
		into[path] = fmt.Sprint(v)
	}
}

// Clients and nodes of both versions work together, and the old nodes can return before finalize.
func TestMixedVersions(t *testing.T) {
	t.Parallel()
	l := newLogs(t)
	l.up(last, "")
	l.create(last, "--segment 64KiB --flush-age 1s", "shared")
	l.add(last, 2000, "shared")
	l.add(head, 2000, "shared")
	l.readAll(head)
	l.down(syscall.SIGTERM)

	l.up(head, "")
	l.add(head, 2000, "shared")
	l.awaitArchive(head, "shared")
	l.add(last, 2000, "shared")
	l.readAll(last)
	l.down(syscall.SIGTERM)

	l.up(last, "")
	l.add(last, 10, "shared")
	l.readAll(last)
}

func TestADiscardEndsAWriterOfTheLastRelease(t *testing.T) {
	t.Parallel()
	old := last
	l := newLogs(t)
	l.up(old, "") // a cluster that this checkout founds has a level that the release refuses
	l.down(syscall.SIGTERM)
	l.up(head, "")
	l.create(old, "", "shared")
	l.add(old, 5, "shared")
	writer := l.start(old.btrlog, "log append shared")
	writer.send("stray\n")
	wait.For(t, "the stray record", func() bool {
		return strings.HasSuffix(l.try("", old.btrlog, "log cat --lines shared").stdout, "stray\n")
	})

	l.run(head.btrlog, "log discard --from 6 --yes shared")
	_, _ = io.WriteString(writer.input, "too late\n") // the writer may have noticed its end already
	_ = writer.input.Close()
	if writer.Wait() == nil {
		t.Fatal("the writer has outlived the discard")
	}
	l.feed("next\n", old.btrlog, "log append shared")
	l.prints("next\n", old.btrlog, "log cat --lines --from 7 shared")
}
