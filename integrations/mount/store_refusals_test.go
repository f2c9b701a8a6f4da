package mount_test

import (
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/lab/rig/bucket"
)

func TestRefusalsOfCheckpoints(t *testing.T) {
	bucket.EachRefusal(t, []int{412}, func(t *testing.T, r *bucket.Trial) {
		testbed.Start(t, r.Command("log", "create", "--kind", "mount", "log")).Succeed()
		start := func() *testbed.Mount {
			dir := testbed.Mountpoint(t)
			return testbed.StartMount(t, dir,
				r.Command("mount", "log", dir, "--checkpoints", "--checkpoint-every", "1s", "--keep-for", "1s"))
		}
		m := start()
		write := func(i uint64) { check(t, put(m.Path(fmt.Sprint("file", i)), noise(i, 300<<10))) }
		write(0)
		m.Checkpoint()

		r.Begin("mount/")
		write(1)
		r.AwaitTrouble("mount/")
		r.AwaitWarning(m.Process.Process)
		write(2)
		last := m.Status().LastLSN
		r.Lift()

		// Nobody asks for this checkpoint. The next mount needs its objects, once the log is
		// trimmed.
		client := r.Client()
		await(t, "a checkpoint and a trim after the fault", func() bool {
			info, err := client.Info(t.Context(), "log")
			return err == nil && uint64(info.TrimBefore) > last
		})
		m.Stop()
		m = start()
		for i := range uint64(3) {
			wantContent(t, m.Path(fmt.Sprint("file", i)), noise(i, 300<<10))
		}
	})
}
