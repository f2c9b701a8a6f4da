package main_test

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The world's scripts bench-slow-*.txt test the figures, on a clock that no load can disturb.

const briefBench = "bench --for 100ms --logs 2"

// benchCluster has a log whose name resembles those of a benchmark. Call the result for the logs.
func benchCluster(t *testing.T) (c *cluster, logs func() string) {
	t.Helper()
	c = mustCluster(t, t.TempDir())
	good(t, "", "log", "create", "--store", c.Store, "--kind", "bench", "bench-0000000000000000-1")
	return c, func() string { return good(t, "", "log", "list", "--json", "--store", c.Store) }
}

var benchProgress = regexp.MustCompile(`(?m)^(creating|measuring|deleting|if this command) .*\n`)

func withoutProgress(res result) result {
	res.err = benchProgress.ReplaceAllString(res.err, "")
	return res
}

// benchOutput demands success, and nothing but progress on standard error.
func benchOutput(t *testing.T, res result) string {
	t.Helper()
	if res.code != 0 || withoutProgress(res).err != "" {
		t.Fatalf("%+v", res)
	}
	return res.out
}

func goodBench(t *testing.T, args ...string) string {
	t.Helper()
	return benchOutput(t, run(t, "", args...))
}

func TestBenchReportsAndLeavesNothing(t *testing.T) {
	t.Parallel()
	c, logs := benchCluster(t)
	before := logs()

	text := goodBench(t, append(strings.Fields(briefBench), "--nodes", c.nodes(), "--size", "8KiB")...)
	hasAll(t, text, "records of 8 KiB", "lone commit", "under load", "top rate", "P99.9", "network", "disk", "size")

	type latency struct {
		P50 float64 `json:"p50_us"`
		P99 float64 `json:"p99_us"`
	}
	var r struct {
		Logs int
		Lone latency
		Load struct {
			latency
			Offered, Completed int
		}
		Top struct {
			Appends float64 `json:"appends_per_s"`
			Bytes   float64 `json:"bytes_per_s"`
		}
	}
	text = goodBench(t, append(strings.Fields(briefBench), "--store", c.Store, "--json")...)
	noError(t, json.Unmarshal([]byte(text), &r))
	if r.Logs != 2 || r.Lone.P50 <= 0 || r.Lone.P99 < r.Lone.P50 || r.Load.P50 <= 0 || r.Load.Completed == 0 ||
		r.Load.Completed > r.Load.Offered || r.Top.Appends <= 0 || r.Top.Bytes != 128*r.Top.Appends {
		t.Errorf("the report is %s", text)
	}

	for flags, want := range map[string]string{
		"--only lone,tip": "not one of",
		"--size 9MiB":     "largest record",
		"--rate 1":        "fewer than 10 appends",
		"--prefix a/b":    "name",
		"--survive moon":  "moon",
	} {
		res := run(t, "", append(strings.Fields(briefBench+" "+flags), "--store", c.Store)...)
		bad(t, withoutProgress(res), 2, want)
	}
	if after := logs(); after != before {
		t.Errorf("the logs were\n%sand are now\n%s", before, after)
	}
}

// startBench returns once a benchmark shows that it is in the given part.
func startBench(t *testing.T, doing string, args ...string) (p *background, screen *lockedBuffer) {
	t.Helper()
	master, slave := openTerminal(t)
	screen, _ = watch(master)
	cmd := command(context.Background(), append([]string{"bench", "--for", "1h", "--logs", "3"}, args...)...)
	cmd.Stderr = slave
	p = mustStart(t, cmd)
	noError(t, slave.Close())
	shown := doing + ": 1s of about 1h"
	wait.For(t, "the progress to show", func() bool { return strings.Contains(screen.String(), shown) })
	return p, screen
}

func awaitFailure(t *testing.T, res result, screen *lockedBuffer, text string) {
	t.Helper()
	if res.code != 1 || res.out != "" {
		t.Fatalf("%+v, with the screen %q", res, screen)
	}
	wait.For(t, "the screen to show "+text, func() bool { return strings.Contains(screen.String(), text) })
}

func TestBenchDeletesItsLogsAfterCtrlC(t *testing.T) {
	t.Parallel()
	c, logs := benchCluster(t)
	before := logs()
	for part, doing := range map[string]string{"lone": "a lone commit", "load": "under load", "top": "the top rate"} {
		p, screen := startBench(t, doing, "--nodes", c.nodes(), "--only", part, "--size", "1")
		awaitFailure(t, p.end(syscall.SIGINT), screen, "btrlog: interrupted")
		if after := logs(); after != before {
			t.Errorf("%s: the logs were\n%sand are now\n%s", part, before, after)
		}
	}
}

func TestBenchAfterAFailureLeavesOnlyWhatTheGateKeeps(t *testing.T) {
	t.Parallel()
	c := mustCluster(t, t.TempDir())
	list := func() []struct{ Name string } {
		return jsonLines[struct{ Name string }](t, good(t, "", "log", "list", "--json", "--store", c.Store))
	}
	p, screen := startBench(t, "under load", "--nodes", c.nodes(), "--only", "load", "--rate", "100")
	own := list()
	wait.For(t, "the logs to be open", func() bool {
		return !strings.Contains(good(t, "", "log", "list", "--json", "--store", c.Store), `"epoch":0`)
	})
	good(t, "", "log", "protect", "--store", c.Store, own[0].Name)
	good(t, "", "log", "delete", "--yes", "--store", c.Store, own[1].Name)

	awaitFailure(t, p.wait(), screen, "1 log may be left")
	advice := "'btrlog log list --prefix " + strings.TrimSuffix(own[0].Name, "1") + "'"
	wait.For(t, "the advice to be repeated", func() bool { return strings.Count(screen.String(), advice) == 2 })
	hasAll(t, screen.String(), "measuring under load", own[1].Name)
	if left := list(); !slices.Equal(left, own[:1]) {
		t.Errorf("the logs %v are left of %v", left, own)
	}
}

func TestBenchWithLimitedCredentials(t *testing.T) {
	t.Parallel()
	c := startSecure(t)
	const all = "append,create,delete"
	c.good("cert", "issue", "--client", "app", "--prefix", "app-", "--ops", all)
	app := c.path("clients/app")
	hasAll(t, benchOutput(t, c.try(app, briefBench)), "top rate", "the round trip to a write quorum")
	tenant := c.token("acme", "--tenant", "acme", "--ops", all)
	hasAll(t, benchOutput(t, c.try(tenant, briefBench+" --only lone")), "lone commit")
	direct := append(strings.Fields(briefBench), "--only", "lone", "--store", c.store, "--credentials")
	hasAll(t, goodBench(t, append(direct, app, "--prefix", "app-x.")...), "lone commit")

	keeper := c.token("keeper", "--ops", "append,create")
	bad(t, c.try(keeper, briefBench), 1, "delete")
	bad(t, run(t, "", append(direct, keeper)...), 1, "nothing was measured")
	bad(t, c.try(app, briefBench+" --prefix other-"), 1, "other-bench-")
	bad(t, run(t, "", append(direct, app, "--prefix", "other-")...), 1, "nothing was measured")
	if left := c.do(c.admin, "log list --json"); left != "" {
		t.Errorf("these logs are left: %s", left)
	}
}

func TestBenchDeletesItsLogsAfterAHangup(t *testing.T) {
	t.Parallel()
	c, logs := benchCluster(t)
	before := logs()
	p, screen := startBench(t, "under load", "--nodes", c.nodes(), "--only", "load", "--rate", "10")
	awaitFailure(t, p.end(syscall.SIGHUP), screen, "btrlog: interrupted")
	if after := logs(); after != before {
		t.Errorf("the logs were\n%sand are now\n%s", before, after)
	}
}

func TestAKilledBenchHasNamedItsLogs(t *testing.T) {
	t.Parallel()
	c, _ := benchCluster(t)
	p, screen := startBench(t, "under load", "--nodes", c.nodes(), "--only", "load", "--rate", "10")
	p.end(syscall.SIGKILL)
	advice := regexp.MustCompile(`'btrlog log list --prefix (\S+)'.*'btrlog log delete'`)
	said := advice.FindStringSubmatch(screen.String())
	if said == nil {
		t.Fatalf("the screen is %q", screen)
	}
	left := good(t, "", "log", "list", "--json", "--store", c.Store, "--prefix", said[1])
	if strings.Count(left, "\n") != 3 {
		t.Errorf("the prefix %s finds\n%s", said[1], left)
	}
}

// The reader of the progress also leaves, which must not end the command before it has cleaned up.
func TestAnInterruptedBenchPrintsItsFinishedParts(t *testing.T) {
	t.Parallel()
	c, logs := benchCluster(t)
	before := logs()
	progress, stderr, err := os.Pipe()
	noError(t, err)
	cmd := command(context.Background(), "bench", "--for", "2s", "--rate", "10", "--size", "1", "--nodes", c.nodes())
	cmd.Stderr = stderr
	p := mustStart(t, cmd)
	noError(t, stderr.Close())
	for lines := bufio.NewScanner(progress); !strings.HasPrefix(lines.Text(), "measuring under load"); {
		if !lines.Scan() {
			t.Fatal("no progress was shown")
		}
	}
	noError(t, progress.Close())
	res := p.end(syscall.SIGINT)
	if !strings.Contains(res.out, "lone commit") || strings.Contains(res.out, "top rate") {
		t.Errorf("%+v", res)
	}
	if after := logs(); after != before {
		t.Errorf("the logs were\n%sand are now\n%s", before, after)
	}
}
