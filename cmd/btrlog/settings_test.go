package main_test

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/node"
)

func operatorWith(t *testing.T, settings string) operator {
	o := operator{t: t, file: filepath.Join(t.TempDir(), "btrlog.conf")}
	o.write(settings)
	return o
}

func TestAnAmbiguousListIsRefused(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"mirror.logs = shop; orders":         `conf:1: "orders" after the semicolon could be an item`,
		`mirror.logs = "shop" ; orders`:      `"orders" after the semicolon`,
		"mirror.logs = shop, orders kafka-*": `"orders kafka-*" could be one item or several`,
		"nodes = a:1;b:1":                    `"a:1;b:1" could be one item`,
		"context.east.nodes = a:1 ; b:1":     `"b:1" after the semicolon`,
		"node.extra-dir = /a; /b":            "separate items with colons",
	} {
		bad(t, operatorWith(t, line).try("config show"), 2, want)
	}
	o := operatorWith(t, "mirror.logs = shop, orders # no tmp\ntimeout = 3s ; short\nnode.extra-dir = /my disk")
	o.do("config show")
	bad(t, o.try("mirror run", "BTRLOG_MIRROR_LOGS=shop; orders"), 2, "BTRLOG_MIRROR_LOGS", "after the semicolon")
	bad(t, o.try("mirror check", "BTRLOG_MIRROR_LOGS=shop; orders"), 2, "BTRLOG_MIRROR_LOGS", "after the semicolon")
	bad(t, o.try("mirror check", "BTRLOG_MIRROR_LOGS=shop orders"), 2, "BTRLOG_MIRROR_LOGS", "one item or several")
	bad(t, o.try("mirror run --logs shop;orders"), 2, "one item or several")
}

func TestANearMissOfAVariableIsRefused(t *testing.T) {
	t.Parallel()
	o := operatorWith(t, "nodes = "+sharedNodes(t))
	for typed, meant := range map[string]string{
		"BTRLOG_KEYFILE": "KEY_FILE", "btrlog_key_file": "KEY_FILE", "BTLROG_KEY_FILE": "KEY_FILE",
		"BTRLOG_KEYS": "KEY_FILE", "BTRLOG_KEY_PATH": "KEY_FILE", "BTRLOG_KEYRING": "KEY_FILE",
		"BTRLOG_KAFKA_KEY_FILE": "KEY_FILE", "BTRLOG_ENCRYPTION_KEY": "KEY_FILE", "BTRLOG_CREDENTIAL": "CREDENTIALS",
		"BTRLOG_CONTXT": "CONTEXT", "BTRLOG_NODE_HOSTID": "NODE_HOST_ID",
	} {
		bad(t, o.try("log create never-made", typed+"=x"), 2, typed, "BTRLOG_"+meant)
	}
	bad(t, o.try("log create never-made", "BTRLOG_KEY_FILE="), 2, "BTRLOG_KEY_FILE is empty")
	bad(t, o.try("log create never-made --key-file="), 2, "--key-file is empty")
	bad(t, o.try("log info never-made"), 1, "not found")

	var others []string
	for _, name := range strings.Fields("PORT PORT_4460_TCP PORT_4460_UDP_ADDR SERVICE_HOST SERVICE_PORT " +
		"SERVICE_PORT_HTTP NODE_PORT KAFKA_PORT KAFKA_SERVICE_HOST HOME HOST VERSION BIN PG_BIN SEED CI DIR") {
		others = append(others, "BTRLOG_"+name+"=1")
	}
	o.do("log list", others...)
}

func TestANearMissPassesIfItsSettingIsGiven(t *testing.T) {
	t.Parallel()
	nodes := sharedNodes(t)
	o := operatorWith(t, "nodes = "+nodes+"\ntimeout = 1m\nnode.id = n9")
	o.do("log list", "BTRLOG_NODE_IP=10.0.0.1", "BTRLOG_NODE_ID=n1")
	o.do("config show", "BTRLOG_NODE_IP=10.0.0.1", "BTRLOG_NODE_ID=n1")
	o.do("log list --timeout 1m", "BTRLOG_TIMEOUTS=5")
	for _, line := range []string{"log list", "config show"} { // the file does not count
		bad(t, o.try(line, "BTRLOG_TIMEOUTS=5"), 2, "BTRLOG_TIMEOUT?")
		bad(t, o.try(line, "BTRLOG_NODE_IP=10.0.0.1", "BTRLOG_NODE_ID="), 2, "BTRLOG_NODE_ID?")
	}
	bad(t, o.try("log list --timeout 1m", "BTRLOG_TIMEOUTS=5", "BTRLOG_KEYFILE=x"), 2, "BTRLOG_KEY_FILE?")

	withDir := func(config string, args ...string) result {
		env := []string{"BTRLOG_CONFIG_DIR=/etc/shop", "BTRLOG_CONFIG=" + config}
		return runEnv(t, env, "", append([]string{"log", "list", "--nodes", nodes}, args...)...)
	}
	bad(t, withDir(""), 2, "BTRLOG_CONFIG?")
	if byVariable, byFlag := withDir(o.file), withDir("", "--config", o.file); byVariable.code+byFlag.code != 0 {
		t.Errorf("with the variable: %+v; with the flag: %+v", byVariable, byFlag)
	}
}

func TestASizeThatDestroysNeedsAUnit(t *testing.T) {
	t.Parallel()
	name := newLog(t)
	bad(t, run(t, "", onShared(t, "set", "--retain", "30", name)...), 2, "the unit is missing", "30B")
	bad(t, run(t, "", onShared(t, "create", "--retain", "+30", "never-made")...), 2, "the unit is missing")
	good(t, "", onShared(t, "set", "--retain", "30B", name)...)
	good(t, "", onShared(t, "set", "--retain", "0", name)...)
}

func TestAContextIsNotChosenInVain(t *testing.T) {
	t.Parallel()
	o := operatorWith(t, "context.west.nodes = b:1")
	for _, variable := range []string{"BTRLOG_NODES=a:1", "BTRLOG_STORE=file:///east", "BTRLOG_CONTEXT=east"} {
		bad(t, o.try("context use west", variable), 2, "was not changed", "would override it")
	}
	o.do("context use west", "BTRLOG_CONTEXT=west")
}

func TestAHookGetsNoneOfTheLoadedKeys(t *testing.T) {
	t.Parallel()
	store := storeURL(t)
	nodeProcess(t, "n1", t.TempDir(), store)
	o := operatorWith(t, "store = "+store)
	noError(t, os.WriteFile(filepath.Join(filepath.Dir(o.file), "node.env"), []byte("STORE_KEY=canary\n"), 0o600))

	env := []string{"BTRLOG_CONFIG=" + o.file, "USERS_OWN=stays"}
	res := runEnv(t, env, "", "cluster", "roll", "--exec", "env; : {node}; false")
	if said := res.out + res.err; !strings.Contains(said, "USERS_OWN=stays") || strings.Contains(said, "canary") {
		t.Errorf("the roll and its command say:\n%s", said)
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
