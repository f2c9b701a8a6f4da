package mount_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

// machine is a host with a mount point and a cache directory of its own.
type machine struct {
	t          *testing.T
	c          *testbed.Cluster
	dir, cache string
}

func machines(t *testing.T) (a, b, third *machine) {
	t.Parallel()
	c := testbed.NewCluster(t, testbed.TempDir(t))
	next := func() *machine { return &machine{t, c, testbed.Mountpoint(t), testbed.TempDir(t)} }
	return next(), next(), next()
}

func (h *machine) mount(flags ...string) *testbed.Mount {
	h.t.Helper()
	return h.c.Mount("log", h.dir, append(flags, "--cache", h.cache)...)
}

func (h *machine) start(flags ...string) *testbed.Process {
	return testbed.Start(h.t, h.c.Command(append([]string{"mount", "log", h.dir, "--cache", h.cache}, flags...)...))
}

// wantRefusal gives the mount a command, so that one which is not refused ends too.
func (h *machine) wantRefusal(text string, flags ...string) {
	h.t.Helper()
	wantExit(h.t, h.start(append(flags, "--exec", "true")...), 5, text)
}

// write mounts the log, writes files and unmounts.
func (h *machine) write(names string, flags ...string) {
	h.t.Helper()
	m := h.mount(flags...)
	for name := range strings.FieldsSeq(names) {
		check(h.t, put(m.Path(name), []byte(name)))
	}
	m.Stop()
}

func segment(number int) string { return fmt.Sprintf("%08X%016X", 1, number) }

func TestFormerHostIsRefused(t *testing.T) {
	for name, log := range map[string]struct {
		file          string
		flags, second []string
	}{
		"told":        {file: "orders.000001", flags: []string{"--holds=wal"}},
		"untold":      {file: "orders.000001"},
		"whole names": {file: "PG_VERSION", flags: []string{"--keep=1GiB"}},
		"restored":    {file: "journal", flags: []string{"--checkpoints"}, second: []string{"--backup-time=1h"}},
		"checkpoints": {file: "journal", flags: []string{"--checkpoints", "--holds=wal"}},
	} {
		t.Run(name, func(t *testing.T) {
			a, b, _ := machines(t)
			a.write(log.file, log.flags...)
			a.write(log.file, log.flags...)
			b.write(log.file, log.second...)
			a.wantRefusal("--backup-time", log.flags...)

			m := b.mount()
			m.MustRestart()
			if m.Status().Stored != nil {
				m.Checkpoint()
			}
			a.wantRefusal("restore the data directory", "--force")
			a.wantRefusal("restore the data directory", "--standby", "--holds=wal")
			check(t, put(m.Path(log.file), []byte("not fenced")))
			m.Stop()

			a.write(log.file, "--backup-time", now())
			a.write(log.file)
			b.wantRefusal("out of date")
		})
	}
}

// A service may have the flag of a restore in its line for good.
func TestFormerHostIsRefusedWithItsOldBackupTime(t *testing.T) {
	a, b, third := machines(t)
	for _, backup := range []string{now(), "1h"} {
		a.write("journal", "--backup-time", backup)
		a.write("journal", "--backup-time", backup)
		b.write("journal", "--backup-time", now())
		a.wantRefusal("the same --backup-time", "--backup-time", backup)
	}
	third.wantRefusal("last mounted on another host")
}

func TestHostIsKnownAfterLosingItsCache(t *testing.T) {
	a, b, _ := machines(t)
	a.write(segment(1), "--backup-time=1h")
	check(t, os.RemoveAll(a.cache))
	a.write(segment(1))
	b.write(segment(1), "--backup-time=1h")
	check(t, os.RemoveAll(a.cache))
	a.wantRefusal("out of date")
}

// A container that is created again has another name, and a clone has the same.
func TestHostIsKnownByItsCache(t *testing.T) {
	a, _, _ := machines(t)
	a.write(segment(1), "--backup-time=1h")
	check(t, os.Rename(a.cache, a.cache+".moved"))
	t.Cleanup(func() { check(t, os.RemoveAll(a.cache+".moved")) })
	renamed := *a
	renamed.cache += ".moved"
	renamed.write(segment(1))

	check(t, errors.Join(os.Rename(renamed.cache, a.cache), os.Mkdir(renamed.cache, 0o700)))
	renamed.write(segment(1))
	a.wantRefusal("out of date")
}

func TestStandbyMakesTheActiveHostAFormerOne(t *testing.T) {
	a, b, _ := machines(t)
	m := a.mount("--holds=wal")
	check(t, put(m.Path(segment(1)), nil))
	waiting := b.start("--standby", "--exec", "true")
	await(t, "the standby", func() bool { return strings.Contains(waiting.Output(), "standing by") })
	m.Stop()
	waiting.Succeed()
	a.wantRefusal("out of date", "--standby")
}

func TestWholeDirectoryMovesBackAndForth(t *testing.T) {
	for name, log := range map[string]struct {
		files string
		flags []string
	}{
		"plain":       {"20300131.log", []string{"--holds=directory"}},
		"restored":    {segment(1), []string{"--holds=directory", "--keep=50GiB", "--backup-time=1h"}},
		"checkpoints": {"data", []string{"--holds=directory", "--checkpoints", "--backup-time=1h"}},
		"volume":      {segment(1), []string{"--checkpoints"}},
	} {
		t.Run(name, func(t *testing.T) {
			a, b, _ := machines(t)
			a.write(log.files, log.flags...)
			for _, h := range []*machine{b, a, b} {
				h.write(log.files)
			}
			a.start("--standby", "--exec", "true").Succeed()
		})
	}
}

func TestUntoldLogAsksWhatItHolds(t *testing.T) {
	a, b, _ := machines(t)
	m := a.mount()
	b.wantRefusal("add --holds directory", "--standby")
	check(t, put(m.Path("data"), nil))
	m.Stop()
	b.write("data")
	a.wantRefusal("once with --holds directory")
	a.write("data", "--holds=directory")
	b.write("data")
}

func TestOnlyConsentChangesWhatALogHolds(t *testing.T) {
	a, b, _ := machines(t)
	a.write("data", "--holds=wal")
	b.write("data")
	a.wantRefusal("remembers --holds wal", "--holds=directory")
	a.wantRefusal("--holds directory --yes", "--checkpoints")
	a.write("data", "--holds=directory", "--yes")

	m := b.mount("--checkpoints")
	m.Checkpoint()
	m.MustRestart()
	wantExit(t, testbed.Start(t, b.c.Command("mount", "--status", m.Dir)), 0, "a whole directory")
	m.Stop()
	a.wantRefusal("remembers --holds directory", "--holds=wal")
}
