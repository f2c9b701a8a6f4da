//go:build btrlog_synctest

package timed_test

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive/export"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// goOnUnnoticed rolls n1 back while its only witness is away. The writer that it returns has found
// only five of the ten committed records.
func (r *rollback) goOnUnnoticed() *btrlog.Writer {
	r.Stop("n2")
	r.crash()
	r.Dirs["n1"] = r.snapshot
	r.Start("n1")
	r.Start("n3")

	w := r.Writer(r.Client(), "log")
	if found := w.Info().Recovered; found != 5 {
		r.T.Fatalf("the rollback should have cost five records, but the log ends at %d", found)
	}
	return w
}

func (r *rollback) awaitContested(unchecked, replaced float64) {
	r.T.Helper()
	wait.Within(r.T, 5*time.Minute, "the files of contested records", func() bool {
		<-time.After(time.Second) // gathering all metrics is slow
		const files = "btrlog_node_contested_files"
		return r.Total(files, "unchecked") == unchecked && r.Total(files, "replaced") == replaced
	})
}

func (r *rollback) contestedFiles() []string {
	paths, err := filepath.Glob(filepath.Join(r.Dirs["n2"], "contested", "*"))
	cluster.Must(r.T, err)
	return paths
}

func TestANodeKeepsCommittedRecordsThatItsLogHasReplaced(t *testing.T) {
	appendOthers := func(r *rollback, w *btrlog.Writer, count int) {
		ctx := cluster.Patient(r.T)
		cluster.Must(r.T, w.Sync(ctx, cluster.AppendSizes(ctx, r.T, w, slices.Repeat([]int{100}, count)...)))
	}
	for name, meanwhile := range map[string]func(*rollback, *btrlog.Writer){
		"the writer goes on": func(r *rollback, w *btrlog.Writer) { appendOthers(r, w, 20) },
		"the log ends early": func(r *rollback, w *btrlog.Writer) { cluster.Must(r.T, w.Close(cluster.Patient(r.T))) },
		"the first records are equal": func(r *rollback, w *btrlog.Writer) {
			cluster.Fill(r.T, w, 3)
			appendOthers(r, w, 1)
		},
		"the others have dropped theirs": func(r *rollback, w *btrlog.Writer) {
			appendOthers(r, w, 20)
			r.NodeStore.ArchiveDown.Store(false)
			cluster.Must(r.T, w.Close(cluster.Patient(r.T)))
			wait.Within(r.T, time.Hour, "the drop", func() bool { return min(r.Dropped("n1"), r.Dropped("n3")) > 10 })
		},
		"the log has moved": func(r *rollback, w *btrlog.Writer) {
			appendOthers(r, w, 20)
			r.Start("n4")
			cluster.Must(r.T, w.Close(cluster.Patient(r.T)))
			to := btrlog.MoveOptions{Nodes: []string{"n1", "n3", "n4"}, IfSilentFor: time.Second}
			<-time.After(10 * time.Second)
			cluster.Must(r.T, r.Client().MoveLog(cluster.Patient(r.T), "log", to))
		},
	} {
		t.Run(name, func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				r := newRollback(t)
				meanwhile(r, r.goOnUnnoticed())
				r.Start("n2")
				r.awaitContested(0, 1)

				// The file and its alert outlast the records in the store, and a restart.
				cluster.Fill(t, r.Writer(r.Client(), "log"), 1)
				r.Stop("n2")
				r.Start("n2")
				r.awaitContested(0, 1)
				path := r.contestedFiles()[0]
				wantLastFive(t, path)

				cluster.Must(t, os.Remove(path))
				r.awaitContested(0, 0)
			})
		})
	}
}

// No writer is left to tell n2 of the new epoch.
func TestReplacedRecordsAreNoLongerServedAndFailTheHealthCheck(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		r := newRollback(t)
		w := r.goOnUnnoticed()
		last := cluster.AppendSizes(cluster.Patient(t), t, w, 100, 100)
		cluster.Must(t, w.Close(cluster.Patient(t)))
		r.Start("n2")
		r.awaitContested(0, 1)

		r.Stop("n1")
		reader := r.Reader(r.Client(), "log")
		if tail, err := reader.Tail(cluster.Patient(t)); tail != last {
			t.Errorf("the tail is %d, want %d: %v", tail, last, err)
		}
		for record, err := range reader.Scan(cluster.Patient(t), 6, last) {
			cluster.Must(t, err)
			if !bytes.Equal(record.Data, cluster.Record(record.LSN, 100)) {
				t.Error(violation.Errorf("record %d is the replaced %q", record.LSN, record.Data))
			}
		}

		r.Start("n1")
		scraper := &http.Client{Transport: &http.Transport{DialContext: r.DialContext, DisableKeepAlives: true}}
		wait.Within(t, time.Minute, "the finding", func() bool {
			reply, err := scraper.Get("http://" + r.Address("n1") + "/metrics") // only that starts an assessment
			cluster.Must(t, err)
			cluster.Must(t, reply.Body.Close())
			<-time.After(time.Second)
			return r.Total("btrlog_cluster_findings", "records_replaced") > 0
		})
	})
}

// wantLastFive includes the very last record, whose commit the writer has never announced.
func wantLastFive(t *testing.T, path string) {
	content, err := os.ReadFile(path)
	cluster.Must(t, err)
	var lsns []btrlog.LSN
	scan, err := export.Read(bytes.NewReader(content), func(_ *export.Scan, r export.Record) error {
		if lsn := btrlog.LSN(r.LSN); bytes.Equal(r.Data, cluster.Payload(lsn)) {
			lsns = append(lsns, lsn)
		}
		return nil
	})
	if !scan.Whole || !slices.Equal(lsns, []btrlog.LSN{6, 7, 8, 9, 10}) {
		t.Fatal(violation.Errorf("%s has the records %v: %v", path, lsns, err))
	}
}

// To n2, this looks like any takeover that has missed its watermark.
func TestRewrittenRecordsAreKeptOnlyUntilTheyAreCompared(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		r := newRollback(t)
		w := r.goOnUnnoticed()
		cluster.Fill(t, w, 4) // a takeover may drop the fifth, for all that n2 knows
		cluster.Must(t, w.Close(cluster.Patient(t)))
		r.Stop("n1")
		r.Stop("n3")

		r.Start("n2")
		<-time.After(2 * time.Minute)
		r.awaitContested(1, 0)
		r.Stop("n2")
		r.Start("n2")

		r.Start("n1")
		r.awaitContested(0, 0)
		if left := r.contestedFiles(); len(left) > 0 {
			t.Errorf("%v is left", left)
		}
	})
}
