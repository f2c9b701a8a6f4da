package clustercmd

import (
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/cluster/survey"
)

func TestRollWaitsForANewProcess(t *testing.T) {
	for _, test := range []struct {
		before, now string
		uptimeMS    int64
		done        bool
	}{
		{"a", "a", 1, false}, {"a", "b", 9000, true}, {"a", "", 0, false},
		{"", "a", 9000, false}, {"", "b", 4000, true},
	} {
		why := stillStarting(&survey.Node{Process: test.before},
			&survey.Node{Process: test.now, UptimeMS: test.uptimeMS}, 5*time.Second)
		if (why == "") != test.done {
			t.Errorf("%+v: %q", test, why)
		}
	}
}

func TestRollDoesNotRestartARecoveringNodeAgain(t *testing.T) {
	since := time.Unix(1e9, 0)
	turn := turn{since: since, asked: since.Add(3 * time.Second)}
	for second := range int64(60) {
		v := &survey.Verdict{OK: true, Nodes: []survey.Node{{UptimeMS: 1000 * (second + 1), NotReady: "starting"}}}
		if why := turn.pending(v, since.Add(time.Duration(3+second)*time.Second)); why == "" || turn.skip == "" {
			t.Fatalf("after %d s, the roll waits for %q and skips for %q", second, why, turn.skip)
		}
	}
}

func TestRollRefusesValuesThatAShellWouldRun(t *testing.T) {
	for _, zone := range []string{"a;reboot", "$(reboot)", "a b", "a'", "a\n"} {
		if line, err := expand("ssh {node} echo {zone}", &survey.Node{Name: "n1", Zone: zone}); err == nil {
			t.Errorf("the command is %s", line)
		}
	}
	if _, err := expand("ssh {address} {zone}", &survey.Node{Address: "[fe80::1%eth0]:1"}); err != nil {
		t.Error(err)
	}
}

func TestCheckFailsIfLogsAreStuck(t *testing.T) {
	var rep admin.Report
	if rep.Healing.Stuck = 2; !strings.Contains(rep.Wrong(), "no place for 2 logs") {
		t.Errorf("the problems are %q", rep.Wrong())
	}
}

func TestRollResumesAtAnyTime(t *testing.T) {
	r := roller{command: "true {host}", wait: time.Minute}
	if err := r.parse("2030-01-31T17:30:00+0530"); err != nil || cli.Stamp(r.since) != "2030-01-31T12:00:00Z" {
		t.Errorf("since %v, %v", r.since, err)
	}
}
