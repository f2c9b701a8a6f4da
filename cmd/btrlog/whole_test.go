//go:build !nostreams && !nomount && !nokafka

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/release"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/table"
	"github.com/btrlog/btrlog/own"
)

func newSetCell(t *testing.T, encrypted bool, level release.Level) *table.Cell {
	isSet := func(p table.Program) bool { return p.Label == "set" }
	return table.NewCell(t, inProcess, tablePrograms[slices.IndexFunc(tablePrograms, isSet)], encrypted, level)
}

// direct runs a command without the flag --store.
func direct(t *testing.T, line string) (code int, output string) {
	var out, errs strings.Builder
	code = run(rig.Patient(t), strings.Fields(line), strings.NewReader(""), &out, &errs)
	return code, out.String() + errs.String()
}

func TestSetMovesToAContextUnderLoad(t *testing.T) {
	t.Parallel()
	c := newSetCell(t, true, release.Newest)
	to, keyFile := c.NewSite(), rig.NewKeyFile(t)
	config := " --config " + filepath.Join(t.TempDir(), "btrlog.conf")
	rig.Must(t, os.WriteFile(strings.Fields(config)[1], nil, 0o600))
	for name, s := range map[string]*table.Site{"east": c.Home, "west": to} {
		if code, output := direct(t, "context set "+name+" --nodes "+s.Address("n1")+config); code != 0 {
			t.Fatal(output)
		}
	}

	ctx := rig.Patient(t)
	set := must(own.AcquireSet(ctx, c.Connect(c.Home), setConfig(t, "db", new(ledger))))(t)
	done := make(chan []string)
	go func() {
		acked := slices.Clone(table.Entries)
		pace := time.NewTicker(5 * time.Millisecond)
		defer pace.Stop()
		for range pace.C {
			entry := fmt.Sprint("entry-", len(acked)+1)
			position, err := set.Append(ctx, len(acked)%2, []byte(entry))
			if err != nil || set.Sync(ctx, position) != nil {
				break
			}
			acked = append(acked, entry)
		}
		done <- acked
	}()

	// The first copy leaves the owner alone.
	c.Do("log copy db snapshot%s", c.Keys())
	if got := readSet(t, c.Connect(c.Home), "snapshot"); len(got) < len(table.Entries) || set.Err() != nil {
		t.Fatalf("the copy has the entries %v, and the owner has the error %v", got, set.Err())
	}
	code, output := direct(t, "log copy --context east --to-context west --timeout 1m --delete-source db db"+
		" --to-key-file "+keyFile+c.Keys()+config)
	if code != 0 {
		t.Fatal(output)
	}
	acked := <-done
	c.KeyFile = keyFile
	if got := readSet(t, c.Connect(to), "db"); len(got) < len(acked) || !slices.Equal(got[:len(acked)], acked) {
		t.Fatal(violation.Errorf("the moved set has the entries %v, want %v", got, acked))
	}
}

func TestStrangerIsNoPartOfASet(t *testing.T) {
	t.Parallel()
	for _, level := range []release.Level{release.Level6, release.Level7} {
		c := newSetCell(t, false, level)
		c.Do("log create --positions --kind %s db.2", ownerKind)
		c.Do("log delete --yes db")
		if left := c.Logs(); len(left) != 1 || left[0].Name != "db.2" {
			t.Fatal(violation.Errorf("at level %d, the deletion has left %v", level, left))
		}
	}
}

func TestSetWithoutMarksTakesNoLimit(t *testing.T) {
	t.Parallel()
	c := newSetCell(t, false, release.Level6)
	for _, log := range c.Whole() {
		c.Do("log mark --remove %s", log)
	}
	for _, log := range c.Whole() {
		if refusal := c.Try("log set --retain 1GiB --yes %s", log); !strings.Contains(refusal, "db.checkpoints") {
			t.Errorf("want a limit on %s to be refused with the names of the parts, got %q", log, refusal)
		}
	}

	c.Home.SetLevel(release.Level7)
	readSet(t, c.Connect(c.Home), "db")
	for _, log := range c.Logs() {
		if log.Mark.Kind != ownerKind || log.Declared.IsZero() {
			t.Errorf("after an open, log %s has the mark %v and declares %+v", log.Name, log.Mark, log.Declared)
		}
	}
}

func TestMissingPartIsNamed(t *testing.T) {
	t.Parallel()
	c := newSetCell(t, false, release.Newest)
	lost := must(c.Home.Operator.Info(rig.Patient(t), "db.1"))(t)
	rig.Must(t, c.Home.Operator.DeleteLog(rig.Patient(t), lost, btrlog.Terms{}))

	if refusal := c.Try("log copy --delete-source db new"); !strings.Contains(refusal, "lacks its parts db.1") {
		t.Errorf("want the copy to miss the part, got %q", refusal)
	}
	c.Do("log copy db.0 saved")

	c.Home.LoseDisks(rig.Three...)
	for _, node := range rig.Three {
		c.Home.Start(node)
	}
	if plan := c.Do("cluster restore --gone n1,n2,n3 --dry-run"); !strings.Contains(plan, "are missing: db.1") {
		t.Errorf("the restore does not name the missing part:\n%s", plan)
	}
}

func TestEventsShowASetOnce(t *testing.T) {
	t.Parallel()
	c := newSetCell(t, false, release.Newest)
	readSet(t, c.Connect(c.Home), "db")
	line := "events --kind takeover --log db --nodes " + c.Home.Address("n1")
	wait.Until(t, wait.Patience, func() string {
		_, all := direct(t, line+" --json")
		_, folded := direct(t, line)
		if !strings.Contains(all, `"log":"db.1","whole":"db"`) || !strings.Contains(folded, " db: ") ||
			strings.Contains(folded, "db.1") {
			return "the takeover of the set, and that of its part only in JSON:\n" + all + folded
		}
		return ""
	})
}

// The set's program would refuse to start, so not even its kind may give it a limit.
func TestSetTakesNoLimitAsItsOwnKind(t *testing.T) {
	t.Parallel()
	c := newSetCell(t, false, release.Newest)
	for _, log := range c.Whole() {
		for _, as := range []string{"", "--as " + ownerKind} {
			refusal := c.Try("log set --retain 1GiB --yes %s %s", as, log)
			if !strings.Contains(refusal, "db.checkpoints") || strings.Contains(refusal, "--as") {
				t.Errorf("want a limit on %s to be refused for good, got %q", log, refusal)
			}
		}
	}
}

func TestExportOfASetPointsToLogsWithRecords(t *testing.T) {
	t.Parallel()
	c := newSetCell(t, false, release.Newest)
	refusal := c.Try("log export db")
	if strings.Contains(refusal, "--from 1") || !strings.Contains(refusal, "--from") {
		t.Errorf("the control log has no LSN 1, but the advice is %q", refusal)
	}
}

func TestCopyNamesTheRemainsOfAKilledOne(t *testing.T) {
	t.Parallel()
	c := newSetCell(t, false, release.Newest)
	for _, log := range []string{"copy", "copy.0"} {
		c.Do("log create --kind unfinished-copy %s", log)
	}
	refusal := c.Try("log copy db copy")
	if !strings.Contains(refusal, "unfinished") || !strings.Contains(refusal, "copy, copy.0") {
		t.Fatalf("want the refusal to name all that is left, got %q", refusal)
	}
	c.Do("log delete --yes copy")
	c.Do("log delete --yes copy.0")
	c.Do("log copy db copy")
}
