package mount_test

import (
	"math/rand/v2"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

func TestTrimsFollowAHoldThatLags(t *testing.T) {
	for _, flag := range []string{"--keep=0", "--keep-for=1s"} {
		t.Run(flag[2:], func(t *testing.T) {
			c, m := mounted(t, flag)
			client := c.Client()
			hold := btrlog.Hold{Name: "export"}
			check(t, client.SetHold(t.Context(), "log", hold))
			// advance makes the mount give up all its records, and returns its new beginning.
			advance := func() btrlog.LSN {
				last := m.Status().LastLSN
				await(t, "the mount to move on", func() bool {
					check(t, put(m.Path("f"), noise(rand.Uint64(), 500_000)))
					if m.Status().Stored != nil {
						m.Checkpoint()
					}
					return m.Status().FirstLSN > last
				})
				return btrlog.LSN(m.Status().FirstLSN)
			}
			trimmed := func(to btrlog.LSN) {
				await(t, "the trim", func() bool {
					info, err := client.Info(t.Context(), "log")
					return err == nil && info.TrimBefore >= to
				})
			}
			first := advance()
			expired := now()
			second := advance()
			hold.From = first + 1
			check(t, client.SetHold(t.Context(), "log", hold))
			trimmed(first)
			if m.Status().Stored != nil {
				await(t, "the collection", func() bool { _, size := stored(t, c, ""); return size < 600_000 })
				wantExit(t, testbed.Start(t, c.Command("mount", "log", testbed.Mountpoint(t), "--at", expired)), 5,
					"has no state of")
			}
			want := describe(t, m.Dir)
			m.Kill()
			if describe(t, c.Mount("log", m.Dir, "--force").Dir) != want {
				t.Error("a replay differs from the mount")
			}
			check(t, client.ReleaseHold(t.Context(), "log", hold))
			trimmed(second)
		})
	}
}
