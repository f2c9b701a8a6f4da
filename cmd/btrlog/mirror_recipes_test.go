package main_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// command returns a recipe's command, with the operator's settings.
func (o operator) command(line string) []string {
	return append(strings.Fields(strings.TrimPrefix(line, "btrlog ")), "--config", o.file)
}

func (o operator) awaitProtected(line string) {
	o.t.Helper()
	wait.Until(o.t, wait.Patience, func() string {
		if res := o.try(strings.TrimPrefix(line, "btrlog ")); res.code != 0 {
			return line + " says " + res.out + res.err
		}
		return ""
	})
}

// The commands are those of docs/REGIONS.md and its runbooks, in their order.
func TestADisasterAndTheReturnByTheRunbook(t *testing.T) {
	t.Parallel()
	eastDir := t.TempDir()
	east, west := mustCluster(t, eastDir), mustCluster(t, t.TempDir())
	o := newOperator(t)
	o.runScript(recipe.Take(t, "docs/REGIONS.md", "context set east",
		"127.0.0.1:4460", east.nodes(), "127.0.0.1:5460", west.nodes()))
	hasAll(t, o.do("cluster name --context east"), "is named east")
	bad(t, o.try("cluster name East --context east"), 2, "small letter")
	both := recipe.Take(t, "docs/REGIONS.md", "--both-ways")
	running := mustStart(t, command(context.Background(), o.command(both)...))
	o.runScript(recipe.Take(t, "docs/REGIONS.md", "echo cake"))
	hasAll(t, o.do(strings.TrimPrefix(recipe.Take(t, "docs/REGIONS.md", "--cancel"), "btrlog ")), "nothing was changed")
	o.do("mirror switch --from west --to east")
	o.awaitProtected("mirror status --to west --check")
	o.runScript(recipe.Take(t, "docs/REGIONS.md", "drill=", " --program-credentials /etc/shop/btrlog", ""))
	o.runScript(recipe.Take(t, "docs/runbooks/mirror-behind.md", "what state has each log"))
	o.runScript("cd " + t.TempDir() + "; " + recipe.Take(t, "docs/runbooks/mirror-behind.md", "--save lost-records"))

	running.end(syscall.SIGKILL)
	o.runScript("echo stranded | btrlog log append orders --context east")
	east.end(syscall.SIGKILL)
	first := strings.Split(recipe.Take(t, "docs/runbooks/region-lost.md", "really gone"), "\n")
	bad(t, o.try("cluster status --context east --timeout 1s"), 1)
	o.runScript(strings.Join(first[1:], "\n"))
	refused := o.try("mirror promote --from east --to west --max-loss 1ms")
	hasAll(t, refused.err, "orders following refuse", "the limit is 1ms", "nothing was changed")
	if refused.code != 2 {
		t.Errorf("a refused promotion exits with %d", refused.code)
	}
	checkPromotionAsJSON(o)
	o.runScript(recipe.Take(t, "docs/runbooks/region-lost.md", "--max-loss"))
	o.runScript(recipe.Take(t, "docs/runbooks/region-lost.md", "--accept-loss"))
	o.runScript("echo milk | btrlog log append orders --context west")

	east = mustCluster(t, eastDir)
	o.do("context set east --nodes " + east.nodes())
	back := recipe.Take(t, "docs/runbooks/region-lost.md", "mirror run")
	mustStart(t, command(context.Background(), o.command(back)...))
	saved := t.TempDir()
	o.runScript("cd " + saved + "; " + recipe.Take(t, "docs/runbooks/region-lost.md", "mirror rejoin"))
	files, _ := filepath.Glob(saved + "/lost-records/orders-*") // the pattern is valid
	if len(files) != 1 {
		t.Fatalf("the rejoin has saved %v", files)
	}
	hasAll(t, good(t, "", "log", "export", "--read", files[0]), "stranded")
	o.awaitProtected(recipe.Take(t, "docs/runbooks/region-lost.md", "east --check"))
	o.runScript(recipe.Take(t, "docs/runbooks/region-lost.md", "switch --from west"))
	mustStart(t, command(context.Background(), o.command("mirror run --from east --to west --takeover-after 1s")...))
	o.awaitProtected(recipe.Take(t, "docs/runbooks/region-lost.md", "west --check"))
	wait.For(t, "the east's mirror to see the end of the switch", func() bool {
		wrongSide := o.try("mirror status orders --to east --check")
		return wrongSide.code == 1 && strings.Contains(wrongSide.err, "swapped")
	})
	hasAll(t, o.do("log cat --lines orders --from 10000000000003 --context east"), "milk")

	o.runScript(recipe.Take(t, "docs/runbooks/mirror-behind.md", "NAME NEW", "NAME NEW", "orders renamed"))
}

func checkPromotionAsJSON(o operator) {
	var report struct {
		DryRun bool `json:"dry_run"`
		Plan   mirror.Plan
	}
	noError(o.t, json.Unmarshal([]byte(o.do("mirror promote orders --from east --to west --dry-run --json")), &report))
	if logs := report.Plan.Logs; !report.DryRun || len(logs) != 1 || logs[0].Action != mirror.ActionPromote ||
		logs[0].LossSeconds == nil {
		o.t.Errorf("the report is %+v", report)
	}
}

func TestAMirrorTakesItsSettingsFromTheFileAndSaysWhenItIsReady(t *testing.T) {
	t.Parallel()
	eastDir := t.TempDir()
	east, west := mustCluster(t, eastDir), mustCluster(t, t.TempDir())
	o := newOperator(t)
	o.do("context set east --nodes " + east.nodes())
	o.do("context set west --nodes " + west.nodes())
	for _, name := range []string{"orders", "other"} {
		o.runScript("btrlog log create " + name + " --context east; echo tea | btrlog log append " + name +
			" --context east")
	}
	contexts, err := os.ReadFile(o.file)
	noError(t, err)
	address := testport.Address(t)
	o.write(string(contexts) + "mirror.from = east\nmirror.to = west\nmirror.logs = orders\n" +
		"mirror.metrics = " + address)

	mustStart(t, command(context.Background(), o.command("mirror run")...))
	wait.For(t, "the mirror to be ready", func() bool {
		reply, err := http.Get("http://" + address + "/readyz")
		if err != nil {
			return false
		}
		defer func() { _ = reply.Body.Close() }()
		body, _ := io.ReadAll(reply.Body) // a short body is not the wanted one
		return reply.StatusCode == http.StatusOK && string(body) == "ready\n"
	})
	o.awaitProtected("mirror status --to west --check orders")
	bad(t, o.try("log info other --context west"), 1, "not found")
	bad(t, o.try("mirror switch"), 2, "name the other cluster")
}
