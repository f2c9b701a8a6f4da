package mount_test

import (
	"os/exec"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// The stages s3, gcs and azure run this on their servers.
func TestProgramsOnAStore(t *testing.T) {
	t.Parallel()
	nodes := &process.Group{Program: testbed.Program(t), Dir: testbed.TempDir(t),
		Flags: []string{"--segment-file", "20MiB", "--pack-every", "100ms"}}
	var err error
	nodes.Store, err = process.StoreBelow(nodes.Dir, "mount")
	check(t, err)
	nodes.MustStart(t, 3)
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(nodes.Program, args...)
		cmd.Env = process.Environ("BTRLOG_STORE="+nodes.Store, "BTRLOG_TIMEOUT=1m")
		return cmd
	}
	testbed.Start(t, command("log", "create", "--kind", "mount", "log")).Succeed()
	dir := testbed.Mountpoint(t)
	m := testbed.StartMount(t, dir, command("mount", "log", dir, "--checkpoints"))
	check(t, put(m.Path("f"), noise(1, 300_000)))
	testbed.Start(t, command("mount", "--checkpoint-now", "--wait", dir)).Succeed()
	m.Stop()

	// A fork has the file only in its parent's chunks.
	testbed.Start(t, command("mount", "fork", "log", "copy")).Succeed()
	m = testbed.StartMount(t, dir, command("mount", "copy", dir))
	wantContent(t, m.Path("f"), noise(1, 300_000))
	m.Stop()
	for _, log := range []string{"copy", "log"} {
		testbed.Start(t, command("log", "delete", "--yes", log)).Succeed()
	}
}
