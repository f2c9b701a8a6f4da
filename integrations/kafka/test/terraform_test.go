//go:build terraform

package test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const (
	// localProvider keeps OpenTofu from asking a registry.
	localProvider = `provider_installation {
  dev_overrides { "mongey/kafka" = %q }
}
`
	infrastructure = `terraform {
  required_providers {
    kafka = { source = "mongey/kafka" }
  }
}
provider "kafka" {
  bootstrap_servers = [%q]
  tls_enabled       = false
}
resource "kafka_topic" "orders" {
  name               = "orders"
  replication_factor = %d
  partitions         = %d
  config = {
    "retention.ms"           = %q
    "compression.zstd.level" = "5"
  }
}
`
)

// ".ci/checks run terraform" installs OpenTofu and the provider, and runs this test.
func TestTerraformKeepsTheTopic(t *testing.T) {
	f := startFleet(t, 1)
	dir := t.TempDir()
	rc := filepath.Join(dir, "rc")
	cluster.Must(t, os.WriteFile(rc, fmt.Appendf(nil, localProvider, os.Getenv("KAFKA_PROVIDER")), 0o600))
	tofu := func(args ...string) {
		t.Helper()
		cmd := exec.Command("tofu", args...)
		cmd.Dir = dir
		cmd.Env = process.Environ("TF_CLI_CONFIG_FILE=" + rc)
		run(t, cmd, "")
	}
	w := f.dial(0)
	var want []record
	for i, step := range []struct {
		replicas, partitions int
		retention            string
	}{
		{replicas: 3, partitions: 1, retention: "-1"},
		{replicas: 3, partitions: 1, retention: "-1"},
		{replicas: 3, partitions: 1, retention: "86400000"},
		{replicas: 3, partitions: 4, retention: "86400000"},
		{replicas: 2, partitions: 4, retention: "86400000"},
	} {
		text := fmt.Appendf(nil, infrastructure, f.seeds(), step.replicas, step.partitions, step.retention)
		cluster.Must(t, os.WriteFile(filepath.Join(dir, "main.tf"), text, 0o600))
		tofu("apply", "-auto-approve")
		tofu("plan", "-detailed-exitcode") // it fails unless the plan is empty
		w.produce("orders", batchOf(fmt.Sprint(i)))
		want = append(want, record{offset: int64(i), value: fmt.Sprint(i)})
		equal(t, "the records", w.readAll("orders"), want)
		equal(t, "the partitions", len(w.describe("orders").Partitions), step.partitions)
	}
}
