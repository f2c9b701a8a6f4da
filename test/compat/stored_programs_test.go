package compat

import (
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// handOver runs a program from testdata, built against the release and against this checkout.
//
// With "write ROUND", the program adds to a store and prints what it added, from its input and not
// from the store. With "read", it prints everything that the store has, in the same form.
func handOver(s *shell, old *tree, module, name string, between func()) {
	writer := old.program(s.t, module, name)
	reader := head.program(s.t, module, name)
	want := s.run(writer, "write 0") + s.run(writer, "write 1")
	atLeast(s.t, 1000, strings.Count(want, "\n"), "entries")
	between()
	s.prints(want, reader, "read")
	want += s.run(reader, "write 2")
	s.prints(want, reader, "read")
}

func TestStoredEngine(t *testing.T) {
	eachRelease(t, func(t *testing.T, old *tree) {
		writer := old.program(t, ".", "engine")
		reader := head.program(t, ".", "engine")
		s := newShell(t)
		for _, store := range []string{"buffered", "direct", "buffered-unclosed", "direct-unclosed"} {
			want := s.run(writer, "write "+store)
			atLeast(t, 1000, strings.Count(want, "\n"), "entries")
			s.run(head.btrlog, "lst verify "+store)
			for _, verb := range []string{"read-only", "read", "churn", "read"} {
				s.prints(want, reader, verb+" "+store)
			}
		}
	})
}

// After a rollback, the last release recovers what a power failure has left of overlapped writes.
func TestStoredOverlappedWrites(t *testing.T) {
	t.Parallel()
	writer := head.program(t, ".", "overlap")
	reader := last.program(t, ".", "engine")
	s := newShell(t)
	for seed := range 6 {
		store := fmt.Sprint("direct-", seed)
		want := s.run(writer, fmt.Sprint(store, " ", seed))
		for _, verb := range []string{"read-only", "churn", "read"} {
			s.prints(want, reader, verb+" "+store)
		}
	}
}

func TestStoredRaft(t *testing.T) {
	eachReleaseWith(t, "integrations/raft", func(t *testing.T, old *tree) {
		handOver(newShell(t), old, "integrations/raft", "raft", func() {})
	})
}

func TestStoredPebble(t *testing.T) {
	eachReleaseWith(t, "integrations/pebble", func(t *testing.T, old *tree) {
		c := newCluster(t)
		c.up(old, "")
		c.run(old.btrlog, "log create --segment 64KiB wal")
		handOver(c.shell, old, "integrations/pebble", "pebble", func() { c.upgrade("") })
	})
}

func TestStoredPositions(t *testing.T) {
	eachReleaseWith(t, "position.go", func(t *testing.T, old *tree) {
		l := newLogs(t)
		l.up(old, "")
		l.run(old.btrlog, "log create --positions --segment 64KiB --flush-age -1s positions")
		handOver(l.shell, old, ".", "positions", func() {
			wait.For(l.t, "an archived segment", func() bool {
				return strings.Contains(l.run(old.btrlog, "archive ls --json positions"), `"last"`)
			})
			l.upgrade("")
		})
	})
}
