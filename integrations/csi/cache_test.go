package csi_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestCachesLeaveTheirDiskFree(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1", "--keep-free=75")
	disk := filepath.Join(m.dir, "cache")
	must(t, syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=128m"))
	text := strings.Repeat("0123456789abcdef", 3<<20)
	for _, name := range []string{"pvc-1", "pvc-2"} {
		must(t, put(r.mount(m, r.create(name, ""), name), "file", text))
		wantContent(t, m.pod(name), "file", text)
	}
	var stat syscall.Statfs_t
	must(t, syscall.Statfs(disk, &stat))
	// A cache that starts on a full disk gets the least that it can work with.
	if free := 100 * stat.Bavail / stat.Blocks; free < 70 {
		t.Errorf("%d%% of the disk are free", free)
	}
}

// keepBusy overwrites a file until the condition returns "".
func keepBusy(t *testing.T, dir, text string, condition func() string) {
	t.Helper()
	wait.Until(t, wait.Patience, func() string {
		f, err := os.OpenFile(filepath.Join(dir, "file"), os.O_WRONLY|os.O_CREATE, 0o644)
		must(t, err)
		_, err = f.WriteString(text)
		must(t, errors.Join(err, f.Sync(), f.Close()))
		return condition()
	})
}

// The volumes take turns at being busy, and each then works on more than half of the room.
func TestTheBusyVolumeGetsHalfOfTheRoom(t *testing.T) {
	room := int64(*sharers) * 10 << 20
	r := newRig(t)
	m := r.machine("m1", "--keep-free=50")
	must(t, syscall.Mount("tmpfs", filepath.Join(m.dir, "cache"), "tmpfs", 0, fmt.Sprint("size=", 2*room)))
	var dirs []string
	for i := range *sharers {
		name := fmt.Sprint("pvc-", i)
		dirs = append(dirs, r.mount(m, r.create(name, ""), name))
	}

	text := strings.Repeat("0123456789abcdef", int(room*5/8/16))
	for _, dir := range dirs {
		began := time.Now()
		keepBusy(t, dir, text, func() string {
			status, err := mount.ReadStatus(t.Context(), dir)
			must(t, err)
			if status.Stored.UsedBytes < room/2 {
				return fmt.Sprintf("%s has only %d bytes", dir, status.Stored.UsedBytes)
			}
			t.Logf("%s has %d%% of the room after %.1f s", filepath.Base(dir), 100*status.Stored.UsedBytes/room,
				time.Since(began).Seconds())
			return ""
		})
	}
	for _, dir := range dirs {
		wantContent(t, dir, "file", text)
	}
}

func TestAStarvedCacheIsReported(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1", "--keep-free=50")
	disk := filepath.Join(m.dir, "cache")
	must(t, syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=64m"))
	must(t, put(disk, "other", strings.Repeat("x", 40<<20)))
	id := r.create("pvc-1", "")
	dir := r.mount(m, id, "db")

	keepBusy(t, dir, strings.Repeat("x", 4<<20), func() string {
		if m.condition(id) != "VolumeDegraded" {
			return "the volume counts as well"
		}
		return ""
	})
	must(t, os.Remove(filepath.Join(disk, "other")))
	wait.For(t, "the recovery", func() bool { return m.condition(id) == "" })
}
