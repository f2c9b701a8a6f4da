//go:build unix

// These tests run the programs on an S3 bucket that refuses, stalls or is slow.
package store_test

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/objstore"
)

func TestMain(m *testing.M) {
	defer build.Cleanup()
	m.Run()
}

// records returns the records first to last, a line each. Some 200 of them fill a segment.
func records(first, last int) string {
	var lines strings.Builder
	for i := first; i <= last; i++ {
		_, _ = fmt.Fprintf(&lines, "%0300d\n", i)
	}
	return lines.String()
}

// startWriter runs 'log append'. The function finish ends its input, and awaits its success.
func startWriter(t *testing.T, s *bucket.Site, log string) (write func(string), finish func()) {
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd := s.Command("log", "append", "--timeout", "1m", log) // for busy machines
	cmd.Stdin = from
	writer := process.MustStart(t, cmd)
	_ = from.Close() // the writer has its own descriptor
	write = func(lines string) {
		if _, err := io.WriteString(to, lines); err != nil {
			t.Fatalf("the writer takes no records: %v\n%s", err, writer.Tail())
		}
	}
	return write, func() {
		_ = to.Close() // nothing is buffered
		if err := writer.Wait(); err != nil {
			t.Fatalf("the writer has failed: %v", err)
		}
	}
}

// exported returns the text of the records in the exported files, a line each.
func exported(t *testing.T, s *bucket.Site) string {
	var lines strings.Builder
	for object, err := range objstore.All(t.Context(), s.Objects, "lake/orders/0") {
		var body []byte
		if err == nil {
			body, _, err = objstore.ReadAll(t.Context(), s.Objects, object.Key, object.Size)
		}
		if err != nil {
			t.Fatal(err)
		}
		for row := range strings.Lines(string(body)) {
			_, text, _ := strings.Cut(row, `"text":"`)
			text, _, _ = strings.Cut(text, `"`)
			lines.WriteString(text + "\n")
		}
	}
	return lines.String()
}

// awaitFollowers waits until the export and the signed checkpoint have the records 1 to last.
func awaitFollowers(t *testing.T, s *bucket.Site, last int, followers ...*process.Process) {
	t.Helper()
	s.Until(func() string {
		for _, p := range followers {
			if p.Exited() {
				t.Fatalf("%v has ended; want it to outlast the fault:\n%s", p.Cmd.Args[1:], p.Tail())
			}
		}
		if got := exported(t, s); got != records(1, last) {
			return fmt.Sprintf("the export has %d rows, want the records 1 to %d", strings.Count(got, "\n"), last)
		}
		proof := s.Try("", "proof", "record", "--checkpoint", "orders.checkpoint", "--lsn", fmt.Sprint(last))
		if proof.ExitCode() != 0 {
			return "the last record is not signed: " + proof.Output()
		}
		return ""
	})
}

func TestRefusalsOfNodesExportsAndProofs(t *testing.T) {
	bucket.EachRefusal(t, []int{400, 412}, func(t *testing.T, r *bucket.Trial) {
		r.Run("", "log", "create", "orders", "--segment", "64KiB", "--flush-age", "1s")
		r.Run("", "proof", "key", "audit.key")
		write, finish := startWriter(t, r.Site, "orders")
		exporter := r.Launch("export", "--to", r.URL("lake"), "--format", "jsonl", "--follow", "--batch-age", "200ms",
			"--hold", "lake", "orders")
		signer := r.Launch("proof", "sign", "--key", "audit.key", "--follow", "--batch-age", "200ms", "orders")
		write(records(1, 1000))
		awaitFollowers(t, r.Site, 1000, exporter, signer)

		r.Begin("")
		write(records(1001, 3000))
		r.AwaitTrouble("arch/")
		if r.Fault.Stall { // the followers may be stuck in a read, before they write
			wait.For(t, "the followers to report the stall", func() bool {
				return strings.Contains(exporter.Stderr(), "will resume") &&
					strings.Contains(signer.Stderr(), "will resume")
			})
		} else {
			r.AwaitTrouble("lake/")
			r.AwaitTrouble("proofs/")
		}
		r.AwaitAlarm()
		r.AwaitWarning(exporter)
		r.AwaitWarning(signer)
		r.Lift()

		write(records(3001, 4000))
		finish()
		awaitFollowers(t, r.Site, 4000, exporter, signer)
		r.AwaitHealth()
		// The bucket alone must come to hold every record, as it was signed.
		r.Until(func() string {
			p := r.Try("", "proof", "verify", "--archive-only", "--public-key", "audit.key.pub",
				"--checkpoint", "orders.checkpoint")
			if p.ExitCode() != 0 {
				return "the archive is incomplete: " + p.Output()
			}
			return ""
		})
		if got := r.Run("", "log", "cat", "orders", "--lines"); got != records(1, 4000) {
			t.Error(violation.Errorf("the log has %d lines, want the 4000 records that were acknowledged",
				strings.Count(got, "\n")))
		}
	})
}
