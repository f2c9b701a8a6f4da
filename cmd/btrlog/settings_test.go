package main_test

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/node"
)

func operatorWith(t *testing.T, settings string) operator {
	o := operator{t: t, file: filepath.Join(t.TempDir(), "btrlog.conf")}
	o.write(settings)
	return o
}

func TestAListThatMayLoseItemsCausesAWarning(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"mirror.logs = shop; orders":          `conf:1: the semicolon begins a comment, so the list lacks "orders"`,
		"mirror.logs = shop, orders kafka-*":  `"orders kafka-*" is one item`,
		"nodes = a:1;b:1":                     `"a:1;b:1" is one item`,
		"context.east.nodes = a:1 ; b:1":      `the list lacks "b:1"`,
		"node.extra-dir = /a; /b":             `the list lacks "/b"`,
		"mirror.logs = shop, orders # no tmp": "",
		"timeout = 3s ; short":                "",
	} {
		res := operatorWith(t, line).try("config show")
		if res.code != 0 || !strings.Contains(res.err, want) || want == "" && res.err != "" {
			t.Errorf("%s: exit code %d and %q, want %q", line, res.code, res.err, want)
		}
	}
}

func TestTheMirrorsReadersTakeItsClustersFromTheFile(t *testing.T) {
	t.Parallel()
	o := operatorWith(t, "mirror.from = east\nmirror.to = west\ncontext.east.nodes = 127.0.0.1:1\n"+
		"context.west.nodes = "+sharedNodes(t))
	hasAll(t, o.do("mirror status"), "no mirror has reported")
	bad(t, o.try("mirror check --timeout 1s"), 1, "the logs' home", "127.0.0.1:1")
	bad(t, o.try("mirror status --nodes 127.0.0.1:1 --timeout 1s"), 1, "127.0.0.1:1")
	bad(t, o.try("mirror switch"), 2, "name the other cluster")
}

func TestTheMirrorsCheckTakesItsLogsFromTheFile(t *testing.T) {
	t.Parallel()
	east, west := storeURL(t), storeURL(t)
	for _, store := range []string{east, west} {
		nodeProcess(t, "n1", t.TempDir(), store)
	}
	for _, name := range []string{"shop", "orders"} {
		good(t, "", "log", "create", name, "--n", "1", "--store", east)
	}
	o := operatorWith(t, "store = "+east+"\nmirror.to-store = "+west+"\nmirror.logs = shop")
	if out := o.try("mirror check").out; !strings.Contains(out, "log shop") || strings.Contains(out, "log orders") {
		t.Errorf("the check says:\n%s", out)
	}
}

func TestTheValuesOfFlagsAreCompleted(t *testing.T) {
	t.Parallel()
	o := operatorWith(t, "context.east.nodes = a:1\ncontext.west.nodes = b:1")
	for line, want := range map[string]string{
		"log create --survive z":   "zone+node-cheap",
		"log list --context east,": "east,west",
		"mirror switch --to w":     "west",
		"mirror run --from e":      "east",
		"context use e":            "east",
	} {
		hasAll(t, o.do("__complete "+line), want)
	}
}

func TestANodeShowsAllItsFlags(t *testing.T) {
	t.Parallel()
	_, address := nodeProcess(t, "n1", filepath.Join(t.TempDir(), "n1"), storeURL(t), "--max-logs", "77")
	reply, err := http.Get("http://" + address + node.SettingsPath)
	noError(t, err)
	defer func() { _ = reply.Body.Close() }() // it was only read
	var shown struct{ Flags map[string]string }
	noError(t, json.NewDecoder(reply.Body).Decode(&shown))

	for _, f := range cli.Settings() {
		if _, found := shown.Flags[f.Name]; !found && strings.HasPrefix(cli.KeyOf(f), "node.") {
			t.Errorf("--%s is missing", f.Name)
		}
	}
	if shown.Flags["max-logs"] != "77" || shown.Flags["engine"] != "auto" || shown.Flags["archive-cache"] != "default" {
		t.Errorf("the flags are %v", shown.Flags)
	}
}

// The package's units get the store's keys from that file. Azure's backend tells of its variable
// before it makes any request.
func TestCommandsReadTheStoresKeysBesideTheirSettings(t *testing.T) {
	t.Parallel()
	const store = "az://container"
	o := operatorWith(t, "store = "+store)
	keys := "# the store\nAZURE_STORAGE_CONNECTION_STRING='malformed'\n"
	noError(t, os.WriteFile(filepath.Join(filepath.Dir(o.file), "node.env"), []byte(keys), 0o600))

	hasAll(t, o.try("log list").err, "AZURE_STORAGE_CONNECTION_STRING is malformed")
	hasAll(t, o.try("log list --store "+store).err, "no account")
}
