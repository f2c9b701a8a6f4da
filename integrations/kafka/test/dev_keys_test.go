package test

import (
	"encoding/json"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestTheDevelopmentGatewayUsesTheKeyFile(t *testing.T) {
	d := startDev(t, "")
	d.run("btrlog key new keys")
	keyed := d.serve("env BTRLOG_KEY_FILE=keys btrlog dev --json --dir keyed --kafka --listen 127.0.0.1:0 " +
		"--kafka-listen 127.0.0.1:0")
	cluster.Must(t, json.Unmarshal([]byte(keyed.Stdout()), d))
	contains(t, d.run("! btrlog log cat kafka-catalog --nodes "+d.Addresses[0]+" 2>&1"), "encrypted")
}
