package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/inorder"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var restoreLogs = flag.Int("restore-logs", 6, "the number of logs in TestRestoreOfManyLogs")

// eachLog runs a function for the logs of TestRestoreOfManyLogs.
func (o *operator) eachLog(f func(name string) error) {
	o.t.Helper()
	names := func(yield func(string, error) bool) {
		for i := range *restoreLogs {
			if !yield(fmt.Sprintf("log-%04d", i), nil) {
				return
			}
		}
	}
	for result := range inorder.Map(o.ctx, 64, names, func(_ context.Context, name string) (struct{}, error) {
		return struct{}{}, f(name)
	}) {
		if result.Err != nil {
			o.t.Fatalf("%s: %v", result.In, result.Err)
		}
	}
}

// All logs come back with one wait, also if the first attempt is killed. The marks do not hinder
// it.
func TestRestoreOfManyLogs(t *testing.T) {
	o := newOperator(t, "1s")
	client := o.client().As(btrlog.Mark{Kind: "test"})
	appendName := func(name string) error {
		w, err := client.OpenWriter(o.ctx, name, btrlog.WriterOptions{})
		if err != nil {
			return err
		}
		if _, err := w.Append(o.ctx, []byte(name)); err != nil {
			return err
		}
		return w.Close(o.ctx)
	}
	o.eachLog(func(name string) error {
		if _, err := client.Create(o.ctx, name, btrlog.LogOptions{FlushAge: time.Second}); err != nil {
			return err
		}
		return appendName(name)
	})
	o.eachLog(func(name string) error {
		r, err := client.OpenReader(o.ctx, name)
		if err != nil {
			return err
		}
		return r.AwaitArchived(o.ctx, 1)
	})
	o.awaitArchive()
	o.run("btrlog log create never-opened")
	const restore = "btrlog cluster restore --gone n1,n2,n3 --timeout 9s "
	if out := o.run(restore + "--accept-loss"); !strings.Contains(out, "restored 0 logs") {
		t.Fatalf("want nothing restored while the nodes in --gone run, got:\n%s", out)
	}

	o.down(1, 2, 3)
	o.up(3, 4) // n3 has an empty disk
	o.refused(restore+"--dry-run", "no running node can replace")
	o.up(5)
	o.refused(restore, "--accept-loss")
	plan := o.run(restore + "--dry-run --node n1=n5")
	const want = "log orders would move (n1=n5 n2=n4 n3=n3); the bucket has it up to LSN 3"
	if !strings.Contains(plan, want) {
		t.Fatalf("want %q in the plan:\n%s", want, plan)
	}

	began := time.Now()
	killed := process.MustStart(t, o.command("exec "+restore+"--accept-loss --listing-lag 1s"))
	o.await("the first open of the restore", func() bool {
		info, err := client.Info(o.ctx, "log-0000")
		return err == nil && info.Epoch > 1
	})
	killed.Kill()
	if waits := strings.Count(killed.Stderr(), "until the store lists"); waits != 1 {
		t.Errorf("want one wait for the listings, got %d:\n%s", waits, killed.Stderr())
	}
	report := o.run(restore + "--accept-loss --json")
	t.Logf("both runs took %v for %d logs", time.Since(began).Round(time.Second), *restoreLogs+1)
	lines := strings.Split(strings.TrimSpace(report), "\n")
	if len(lines) != *restoreLogs+1 {
		t.Fatalf("want a line for each of %d logs, got:\n%s", *restoreLogs+1, report)
	}
	for _, line := range lines {
		var log struct{ Lost []btrlog.LostRange }
		if err := json.Unmarshal([]byte(line), &log); err != nil || len(log.Lost) != 1 || !log.Lost[0].Skipped {
			t.Fatalf("want one skipped range, got %s (%v)", line, err)
		}
	}
	if out := o.run(restore + "--accept-loss"); !strings.Contains(out, "restored 0 logs") {
		t.Fatalf("want a repeat to change nothing, got:\n%s", out)
	}

	o.works("n3 n4 n5")
	client = o.client().As(btrlog.Mark{Kind: "test"})
	o.eachLog(func(name string) error {
		r, err := client.OpenReader(o.ctx, name)
		if err != nil {
			return err
		}
		if first, err := r.Read(o.ctx, 1, nil); err != nil || string(first) != name {
			return errors.Join(fmt.Errorf("the first record is %q", first), err)
		}
		return appendName(name)
	})
}
