package main_test

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/node"
)

// These are the spellings of the tools that a command's users come from. None may be taken for
// something else.
func TestSpellingsOfOtherToolsAreRefusedWithTheReason(t *testing.T) {
	t.Parallel()
	md5Users := writeFile(t, filepath.Join(t.TempDir(), "users"), "standby:md5c3a1b1a5f9e2d7c8b6a4e0f1d2c3b4a5\n")
	for line, reason := range map[string]string{
		"kafka --advertise PLAINTEXT://db1:9092":             "without a protocol",
		"kafka --advertise 9092":                             "lacks a host",
		"kafka --listen 9092":                                "not host:port",
		"kafka --metrics 9404":                               "not host:port",
		"kafka --partitions -1":                              "more than 0",
		"kafka --maintain-every 300000":                      "the unit is missing",
		"dev --kafka --kafka-listen 9092":                    "not host:port",
		"pg serve --no-login --listen *":                     "write :PORT",
		"pg serve --no-login --listen 5440":                  "not host:port",
		"pg serve --no-login --max-clients 0":                "more than 0",
		"pg serve --users " + md5Users:                       "md5",
		"pg trim --before 0/0":                               "has no LSN",
		"pg trim --before 000000010000001600000003":          "16/B374D848",
		"pg backup --compress=zstd":                          "true or false",
		"pg promote $PGDATA/x":                               "write the full path",
		"mount --checkpoint-now $MNT/db":                     "write the full path",
		"mount db dir --at 0001-01-01T00:00:00Z":             "has no time",
		"mount db dir --cache-size 4G":                       "ambiguous",
		"mount db dir --checkpoint-every 0":                  "more than 0",
		"group cat --count 0 shop":                           "more than 0",
		"export --to lake --batch-age 0 orders":              "more than 0",
		"export --to lake --hold= orders":                    "it is empty",
		"export --to lake --hold h --hold-expiry -1s orders": "write never",
	} {
		args := strings.Fields(line)
		if args[0] != "dev" {
			args = append(args, "--nodes", sharedNodes(t))
		}
		res := runIn(t, t.TempDir(), args...)
		if res.code != 2 || !strings.Contains(res.err, reason) {
			t.Errorf("btrlog %s: code %d and %q; want code 2 and %q", line, res.code, res.err, reason)
		}
	}
}

func TestPromoteExpandsItsDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	res := runIn(t, dir, "pg", "promote", "--nodes", sharedNodes(t), "~/db", "host="+dir)
	bad(t, res, 1, filepath.Join(dir, "home", "db"))
}

func TestANodeTakesZerosLiterally(t *testing.T) {
	t.Parallel()
	_, address := nodeProcess(t, "n1", filepath.Join(t.TempDir(), "n1"), storeURL(t),
		"--balance-every", "0", "--balance-above", "0")
	reply, err := http.Get("http://" + address + node.SettingsPath)
	noError(t, err)
	defer func() { _ = reply.Body.Close() }() // it was only read
	var config struct {
		Every string `json:"balance_every"`
		Above int64  `json:"balance_above_bytes"`
	}
	noError(t, json.NewDecoder(reply.Body).Decode(&config))
	if !strings.HasPrefix(config.Every, "-") || config.Above > 1 {
		t.Errorf("the node has %+v; want balancing to be off, and to have no floor", config)
	}
}
