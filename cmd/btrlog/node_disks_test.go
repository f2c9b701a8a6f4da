package main_test

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

func TestNodeWithSeveralDisks(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	a := filepath.Join(root, "a")
	b := filepath.Join(root, "b,1")
	c := filepath.Join(root, "c")
	start := func(env []string, flags ...string) (*process.Node, *background) {
		n := &process.Node{ID: "n1", Dir: a, Store: "file://" + root + "/store", Env: env,
			Flags: append(flags, "--buffered", "--segment-file", "20MiB")}
		return n, mustServe(t, n)
	}
	has := func(text string, parts ...string) {
		t.Helper()
		for _, part := range parts {
			if !strings.Contains(strings.Join(strings.Fields(text), " "), part) {
				t.Errorf("%q is not in:\n%s", part, text)
			}
		}
	}
	n, p := start(nil, "--extra-dir", b, "--extra-dir", c)
	has(n.ReadyLine, "3 shards", "disk "+b+" in use")
	has(run(t, "", "lst", "info", b).err, a+"/shard-0", b+"/shard-1", c+"/shard-2")
	p.end(syscall.SIGTERM)

	if err := os.Truncate(filepath.Join(b, "node.json"), 0); err != nil {
		t.Fatal(err)
	}
	n, _ = start([]string{"BTRLOG_NODE_EXTRA_DIR=" + c + ":" + b, "BTRLOG_NODE_SHARDS=auto", "GOMAXPROCS=12"})
	has(n.ReadyLine, "6 shards", "disk "+b+" lost", "disk "+c+" in use")
	wait.For(t, "the status names the disk", func() bool {
		return strings.Contains(run(t, "", "cluster", "status", "--nodes", n.Address).out, "A disk is lost: "+b)
	})
	has(run(t, "", "doctor", "--nodes", n.Address).out, "the disk of "+b+" is lost", "are in one file system")
	bad(t, run(t, "", "node", "--store", "file://"+root+"/store", "--dir", a, "--extra-dir", ""), 2, "name is empty")
}
