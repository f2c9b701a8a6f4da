package test

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// After a restore, a recovery aborts a transaction whose decision is lost. A copy of the
// coordinator's log still has that decision, and is then promoted.
func TestADecisionThatReturnsFindsItsAbortedPart(t *testing.T) {
	const decisions = "kafka-transactions"
	for name, c := range map[string]struct{ losesMarker, compacts bool }{
		"aborted":                  {losesMarker: true},
		"aborted and compacted":    {losesMarker: true, compacts: true},
		"taken back":               {},
		"taken back and compacted": {compacts: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := startLocal(t)
			ctx := t.Context()
			l.create("a", 1, "cleanup.policy=compact")
			l.create("b", 1)
			a, b := l.logOf("a"), l.logOf("b")
			operator := l.nodes.Client().As(btrlog.Mark{Kind: "kafka"})
			loseFrom := func(log string, from btrlog.LSN) {
				w := l.nodes.Writer(operator, log)
				lost := btrlog.LostRange{From: from, To: w.Committed()}
				cluster.Must(t, operator.Discard(ctx, log, w.Info().ID, lost))
			}
			x := l.transactor("x")
			x.write("a", "k=half")
			x.write("b", "half")
			x.end(true)
			l.stop()

			var copied [][]byte
			for r, err := range l.nodes.Reader(operator, decisions).Scan(ctx, 0, 0) {
				copied = append(copied, slices.Clone(must(r, err).Data))
			}
			loseFrom(decisions, 1)
			loseFrom(b, 1)
			if c.losesMarker {
				loseFrom(a, 2)
			}
			l.restart()
			y := l.transactor("y")
			y.write("a", "other=later")
			y.end(true)
			equal(t, "the records after the restore", l.readCommitted("a", 0), "later")
			if c.compacts {
				l.restart() // a compaction waits for a while after a recovery
				l.ask(alter("a", "max.compaction.lag.ms", "1"))
				l.awaitTrim("a")
			}
			l.stop()

			cluster.Must(t, operator.Delete(ctx, decisions))
			l.nodes.Create(operator, decisions, btrlog.LogOptions{})
			w := l.nodes.Writer(operator, decisions)
			for _, record := range append(copied, []byte("the gap of the promotion")) {
				must(w.Append(ctx, record))
			}
			cluster.Must(t, w.Close(ctx))
			loseFrom(decisions, btrlog.LSN(len(copied)+1))

			messages := must(os.Create(filepath.Join(t.TempDir(), "messages")))
			said := func() string { return string(must(os.ReadFile(messages.Name()))) }
			l.cfg.Logger = slog.New(slog.NewTextHandler(messages, nil))
			l.restart()
			wait.For(t, "the recovery", func() bool { return strings.Contains(said(), "are settled") })
			contains(t, said(), "transactional_id=x", "lost_in=a-0")
		})
	}
}
