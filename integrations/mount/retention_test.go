package mount_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

func TestNewLogDropsNothingWithoutKeep(t *testing.T) {
	t.Parallel()
	c := testbed.NewCluster(t, testbed.TempDir(t))
	for log, holds := range map[string]mount.Contents{
		"wal": mount.OnlyWAL, "untold": "", "redis": mount.WholeDirectory,
	} {
		c.Create(log)
		cfg := mount.Config{Log: log, CacheDir: t.TempDir(), Holds: holds}
		m, err := mount.OpenUnattached(t.Context(), c.Client(), cfg)
		check(t, err)
		m.ShrinkDefaultKeep()
		check(t, m.Create("appendonly.aof", nil))
		for i := range 8 {
			name := fmt.Sprint("gone", i)
			check(t, errors.Join(m.Create(name, noise(uint64(i), 1<<20)), m.Remove(name)))
		}
		if cut := m.AdvanceKeep(t); (cut > 1) != (log == "redis") {
			t.Errorf("the log of %s may be trimmed before LSN %d", log, cut)
		}
		check(t, m.Close())
	}
}

func TestStatusShowsWhatTheLogRemembers(t *testing.T) {
	c, m := mounted(t, "--sync-writes")
	wantStatus := func(text string) {
		t.Helper()
		wantExit(t, testbed.Start(t, c.Command("mount", "--status", m.Dir)), 0, text)
	}
	wantStatus("--keep is not set")
	m.Stop()
	m = c.Mount("log", m.Dir, "--keep=2GiB")
	wantStatus("--keep is 2 GiB")
	wantStatus("each change waits for its commit")
}

func TestLowerRetentionNeedsConsent(t *testing.T) {
	for first, lower := range map[string][]string{
		"--keep=1GiB": {"--keep=0"}, "--keep-for=1h": {"--keep=0", "--keep-for=1s"},
	} {
		t.Run(first[2:], func(t *testing.T) {
			c, m := mounted(t, first)
			check(t, put(m.Path("gone"), []byte("gone")))
			check(t, os.Remove(m.Path("gone")))
			if m.Status().Stored != nil {
				m.Checkpoint()
				oldest := m.Checkpoint().Stored.Last
				await(t, "a later checkpoint", func() bool {
					check(t, put(m.Path("f"), []byte(now())))
					return m.Checkpoint().Stored.Last.Sub(oldest) > 2*time.Second
				})
			}
			m.Stop()
			m = c.Mount("log", m.Dir, "--keep=2GiB") // A new value brings a snapshot, at which a trim can cut.
			for i := range uint64(8) {
				check(t, put(m.Path("f"), noise(10+i, 100_000)))
			}
			m.Stop()

			m = c.Mount("log", m.Dir, lower...)
			m.MustRestart()
			s := m.Status()
			if s.KeepBytes != 2<<30 || s.Stored != nil && s.Stored.KeepForMS != 3_600_000 ||
				!strings.Contains(m.Output(), "--yes") {
				t.Fatalf("the lower value has taken effect: %+v", s)
			}
			wantContent(t, m.Path(".history/gone"), []byte("gone"))
			m.Stop()

			m = c.Mount("log", m.Dir, append(lower, "--yes")...)
			await(t, "the file to expire", func() bool { return m.Status().HistoryFiles == 0 })
		})
	}
}

func TestSyncWritesIsRememberedWithoutCheckpoints(t *testing.T) {
	c, m := mounted(t, "--sync-writes", "--keep=0")
	for i := uint64(0); m.Status().FirstLSN == 1; i++ {
		check(t, put(m.Path("f"), noise(i, 500_000)))
	}
	m.Kill()
	m = c.Mount("log", m.Dir, "--force")
	m.MustRestart()
	if !m.Status().SyncWrites {
		t.Error("the log has forgotten --sync-writes")
	}
	m.Stop()

	if code, out := c.Run("mount", "fork", "log", "fork"); code != 0 {
		t.Fatal(out)
	}
	for _, next := range []struct {
		log, flag string
		want      bool
	}{
		{"fork", "--force", true}, {"log", "--sync-writes=false", false}, {"log", "--force", false},
		{"log", "--sync-writes", true}, {"log", "--checkpoints", true}, {"log", "--force", true},
	} {
		m = c.Mount(next.log, m.Dir, next.flag)
		if m.Status().SyncWrites != next.want {
			t.Errorf("the mount of %s with %s should have --sync-writes=%v", next.log, next.flag, next.want)
		}
		m.Stop()
	}
}
