package csi_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// load commits lines to a file until its first error, or until it is stopped.
type load struct {
	t        *testing.T
	commits  atomic.Int64
	stopping atomic.Bool
	ended    chan error
}

func startLoad(t *testing.T, dir string) *load {
	f, err := os.OpenFile(filepath.Join(dir, "ledger"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	must(t, err)
	l := &load{t: t, ended: make(chan error, 1)}
	go func() {
		var err error
		for tick := time.Tick(5 * time.Millisecond); err == nil && !l.stopping.Load(); <-tick {
			if _, err = fmt.Fprintln(f, l.commits.Load()); err == nil {
				err = f.Sync()
			}
			if err == nil {
				l.commits.Add(1)
			}
		}
		l.ended <- errors.Join(err, f.Close())
	}()
	l.advance()
	return l
}

func (l *load) advance() {
	l.t.Helper()
	want := l.commits.Load() + 10
	wait.For(l.t, "more commits", func() bool { return l.commits.Load() >= want })
}

func (l *load) end() error {
	l.t.Helper()
	wait.For(l.t, "the load to end", func() bool { return len(l.ended) > 0 })
	return <-l.ended
}

func (l *load) stop() error {
	l.stopping.Store(true)
	return l.end()
}

func wantCommits(t *testing.T, dir string, least int64) {
	t.Helper()
	lines := strings.Fields(content(t, dir, "ledger"))
	for i := range int(least) {
		if i >= len(lines) || lines[i] != strconv.Itoa(i) {
			t.Fatal(violation.Errorf("commit %d of %d is lost", i, least))
		}
	}
}

func TestAVolumeOutlivesThePlugin(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	l := startLoad(t, r.mount(m, id, "db"))
	for range 3 {
		m.restart()
		m.signal(t, syscall.SIGTERM) // as in a drain
		l.advance()
		(&hazard{T: t}).succeed("publish", func() error { return r.publish(cluster.Patient(t), m, id, "db") })
	}
	must(t, l.stop())
	if got := m.condition(id); got != "" {
		t.Errorf("the volume is %s", got)
	}
}

func TestADeadDaemonNeverShowsAnEmptyDirectory(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	l := startLoad(t, r.mount(m, id, "db"))
	m.signal(t, syscall.SIGKILL)
	if l.end() == nil {
		t.Fatal("the load has not noticed")
	}
	wait.For(t, "the volume to be lost", func() bool { return m.condition(id) == "VolumeLost" })
	if entries, err := os.ReadDir(r.mount(m, id, "db")); !errors.Is(err, syscall.ENOTCONN) {
		t.Fatalf("the pod sees %v, %v", entries, err)
	}
	must(t, m.unpublish(id, "db"))
	wait.For(t, "a warning", func() bool { return strings.Contains(m.process.Tail(), "VolumeLostChanges") })
	wantCommits(t, r.mount(m, id, "next"), l.commits.Load())
}

func TestARestartedMachineMountsAgain(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	must(t, put(r.mount(m, id, "db"), "file", "kept"))
	m.powerOff(t)
	wantContent(t, r.mount(m, id, "db"), "file", "kept")
}

func TestOneWriter(t *testing.T) {
	r := newRig(t)
	first, second := r.machine("m1"), r.machine("m2")
	id := r.create("pvc-1", "")
	l := startLoad(t, r.mount(first, id, "db"))
	name, _, _ := strings.Cut(id, "/")
	for _, handle := range []string{id, name} {
		wantRefusal(t, r.publish(cluster.Patient(t), first, handle, "other"), codes.FailedPrecondition, "pod shop/db")
	}
	// This is longer than the silence after which a volume moves.
	brief, cancel := context.WithTimeout(t.Context(), 7*time.Second)
	defer cancel()
	wantRefusal(t, r.publish(brief, second, id, "db"), codes.DeadlineExceeded, "")
	l.advance()
	if _, err := os.Stat(second.pod("db")); err == nil {
		t.Error("the waiting pod has a directory")
	}

	first.signal(t, syscall.SIGSTOP)
	(&hazard{T: t}).succeed("publish", func() error { return r.publish(cluster.Patient(t), second, id, "db") })
	first.signal(t, syscall.SIGCONT)
	if l.end() == nil {
		t.Fatal("the old writer has not failed")
	}
	wantCommits(t, second.pod("db"), l.commits.Load())
	wait.For(t, "the old volume to be lost", func() bool { return first.condition(id) == "VolumeLost" })
}

func TestAnOutageIsReported(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	l := startLoad(t, r.mount(m, id, "db"))
	r.Stop("n1")
	r.Stop("n2")
	wait.For(t, "the report", func() bool { return m.condition(id) == "VolumeWaits" })
	r.Start("n1")
	l.advance()
	must(t, l.stop())
	wait.For(t, "the recovery", func() bool { return m.condition(id) == "" })
}

func TestAVolumeFillsAndGrows(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	order := r.order("pvc-1", "")
	order.CapacityRange = &spec.CapacityRange{RequiredBytes: 4 << 20}
	id, err := r.try(order)
	must(t, err)
	dir := r.mount(m, id, "db")
	large := strings.Repeat("x", 6<<20)
	if err := put(dir, "file", large); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("a write beyond the capacity: %v", err)
	}
	ctx := cluster.Patient(t)
	size := &spec.CapacityRange{RequiredBytes: 8 << 20}
	_, err = r.controller.ControllerExpandVolume(ctx,
		&spec.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: size, Secrets: r.secret})
	must(t, err)
	_, err = m.NodeExpandVolume(ctx, &spec.NodeExpandVolumeRequest{VolumeId: id, VolumePath: dir, CapacityRange: size})
	must(t, err)
	must(t, put(dir, "file", large))
	for range 2 {
		stats, err := m.NodeGetVolumeStats(ctx, &spec.NodeGetVolumeStatsRequest{VolumeId: id, VolumePath: dir})
		must(t, err)
		if bytes := stats.GetUsage()[0]; bytes.GetTotal() != 8<<20 || bytes.GetUsed() != 6<<20 {
			t.Errorf("the usage is %v", bytes)
		}
		must(t, m.unpublish(id, "db"))
		r.mount(m, id, "db")
	}
}

func TestGroupsAndReadOnly(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	dir := m.pod("db")
	asUser := func(group uint32, script string) error {
		cmd := exec.Command("sh", "-ec", "cd "+dir+"; "+script)
		user := &syscall.Credential{Uid: group, Gid: 1, Groups: []uint32{group}}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: user}
		if out, err := cmd.CombinedOutput(); err != nil {
			return errors.New(string(out))
		}
		return nil
	}
	publish := func(group string, readOnly bool) {
		must(t, m.unpublish(id, "db"))
		request := r.publication(m, id, "db")
		request.VolumeCapability.GetMount().VolumeMountGroup = group
		request.Readonly = readOnly
		_, err := m.NodePublishVolume(cluster.Patient(t), request)
		must(t, err)
	}
	publish("999", false)
	must(t, asUser(999, "mkdir -m 700 data; echo one >data/file"))
	if asUser(1000, "touch file") == nil {
		t.Error("a stranger can write")
	}
	publish("999", false)
	must(t, asUser(999, "[ $(stat -c %a data) = 2700 ]")) // PostgreSQL refuses a directory that its group can write
	publish("1000", false)
	must(t, asUser(1000, "echo two >>data/file"))
	publish("1000", true)
	wantContent(t, dir, "data/file", "one\ntwo\n")
	if err := put(dir, "file", ""); !errors.Is(err, syscall.EROFS) {
		t.Errorf("a write to a read-only volume: %v", err)
	}
}

// A volume's memory is what its daemon and its guard do not share with other volumes, and their
// part of the rest.
func TestIdleVolumesAreSmall(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	for i := range *volumes {
		name := fmt.Sprint("pvc-", i)
		must(t, put(r.mount(m, r.create(name, ""), name), "file", strings.Repeat(name, 200_000)))
	}
	kiB := map[string]int{}
	for _, id := range m.daemons() {
		for line := range strings.Lines(content(t, "/proc", id, "smaps_rollup")) {
			fields := strings.Fields(line)
			number, _ := strconv.Atoi(fields[1]) // the first line has none
			kiB[fields[0]] += number
		}
	}
	each := func(key string) float64 { return float64(kiB[key]) / 1024 / float64(*volumes) }
	t.Logf("each of %d volumes takes %.1f MiB, or %.1f MiB if shared pages count in full",
		*volumes, each("Pss:"), each("Rss:"))
	if got := each("Pss:"); got == 0 || got > 64 {
		t.Errorf("an idle volume takes %.1f MiB", got)
	}
}
