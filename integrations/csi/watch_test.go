package csi_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestAHungDaemonIsKilled(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	l := startLoad(t, r.mount(m, id, "db"))
	m.signal(t, syscall.SIGSTOP)
	wait.For(t, "the report", func() bool { return m.condition(id) == "VolumeHangs" })
	if l.end() == nil {
		t.Fatal("the load has not noticed")
	}
	must(t, m.unpublish(id, "db"))
	wantCommits(t, r.mount(m, id, "next"), l.commits.Load())
}

func TestAnUnpublishWaitsForTheLastWrites(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	f, err := os.Create(filepath.Join(r.mount(m, id, "db"), "file"))
	must(t, err)
	must(t, f.Sync())
	r.Stop("n1")
	r.Stop("n2")
	_, err = f.WriteString("without an fsync")
	must(t, errors.Join(err, f.Close()))

	wantRefusal(t, m.unpublish(id, "db"), codes.Unavailable, "wait for a quorum")
	if got := m.condition(id); got != "VolumeWaits" {
		t.Errorf("the volume is %q", got)
	}
	r.Start("n1")
	(&hazard{T: t}).succeed("unpublish", func() error { return m.unpublish(id, "db") })
	wantContent(t, r.mount(m, id, "next"), "file", "without an fsync")
}

func TestAStaleTargetIsReplaced(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	must(t, put(r.mount(m, id, "db"), "file", "kept"))

	// The target outlives its daemon and that one's directory.
	m.signal(t, syscall.SIGKILL)
	wait.For(t, "the daemon to end", func() bool { return len(m.daemons()) == 0 })
	for _, path := range m.mounts(t) {
		if path != m.pod("db") {
			must(t, syscall.Unmount(path, syscall.MNT_DETACH))
		}
	}
	must(t, os.Rename(filepath.Join(m.dir, "run"), filepath.Join(m.dir, "lost")))
	must(t, os.Mkdir(filepath.Join(m.dir, "run"), 0o700))

	wantContent(t, r.mount(m, id, "db"), "file", "kept")
	must(t, syscall.Unmount(m.pod("db"), 0))
	if got := m.condition(id); got != "VolumeUnbound" {
		t.Errorf("an unmounted volume is %q", got)
	}
}

// The plugin's container has a mount namespace of its own, whose new mounts spread to the machine.
func TestMountOptionsReachTheMachine(t *testing.T) {
	r := newRig(t)
	dir := filepath.Join(r.dir, "m1")
	must(t, os.Mkdir(dir, 0o755))
	must(t, syscall.Mount(dir, dir, "", syscall.MS_BIND, ""))
	t.Cleanup(func() { must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	must(t, syscall.Mount("", dir, "", syscall.MS_SHARED, ""))
	m := r.machine("m1")
	m.under = []string{"unshare", "--mount", "--propagation", "unchanged"}
	m.restart()

	id := r.create("pvc-1", "")
	tool := filepath.Join(r.mount(m, id, "db"), "tool")
	must(t, os.WriteFile(tool, []byte("#!/bin/sh\n"), 0o755))
	must(t, m.unpublish(id, "db"))
	request := r.publication(m, id, "db")
	request.VolumeCapability.GetMount().MountFlags = strings.Fields("ro noexec")
	_, err := m.NodePublishVolume(cluster.Patient(t), request)
	must(t, err)

	if err := put(m.pod("db"), "file", ""); !errors.Is(err, syscall.EROFS) {
		t.Errorf("a write: %v", err)
	}
	if err := exec.Command(tool).Run(); !errors.Is(err, syscall.EACCES) {
		t.Errorf("a program: %v", err)
	}
}
