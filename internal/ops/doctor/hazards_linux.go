package doctor

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/base/hazard"
)

// networkKinds are the file systems whose files are surely on another machine.
var networkKinds = []string{"nfs", "nfs4", "cifs", "smb3", "smbfs", "ceph", "lustre", "afs", "gpfs", "beegfs",
	"glusterfs", "fuse.glusterfs", "fuse.ceph", "fuse.ceph-fuse", "fuse.sshfs", "fuse.s3fs", "fuse.gcsfuse",
	"fuse.rclone", "fuse.juicefs"}

func dirHazards(what, dir string, use sharing) []hazard.Found {
	path, err := filepath.Abs(dir)
	if err != nil {
		return nil
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	m, ok := backingMount(readText("/proc/self/mountinfo"), path)
	if !ok {
		return nil
	}
	found := m.hazards(use)
	if device, err := m.blockDevice(); err == nil && slices.ContainsFunc(disksOf(device), isRAMDisk) {
		found = append(found, hazard.Found{Name: hazard.Tmpfs, Why: "on a disk in memory, so a reboot loses it"})
	}
	for i := range found {
		found[i].Why = fmt.Sprintf("%s %s is %s", what, path, found[i].Why)
	}
	return found
}

// backingMount is like mountOf, but sees through an overlay that writes to memory.
func backingMount(mountinfo, dir string) (mount, bool) {
	m, ok := mountOf(mountinfo, dir)
	for _, option := range m.options() {
		if upper, is := strings.CutPrefix(option, "upperdir="); is && m.FSType == "overlay" {
			// In a container the path is the host's, and leads back to the overlay itself.
			if below, found := mountOf(mountinfo, upper); found && below.inMemory() {
				return below, true
			}
		}
	}
	return m, ok
}

func (m mount) hazards(use sharing) []hazard.Found {
	kind, _, _ := strings.Cut(m.FSType, ".")
	var name hazard.Name
	var why string
	switch {
	case m.inMemory():
		name, why = hazard.Tmpfs, "which is in memory, so a reboot loses it"
	case m.has("volatile", "fsync=volatile", "nobarrier", "barrier=0"):
		name, why = hazard.NoBarrier, "whose option nobarrier or volatile drops flushes, so a power cut loses records"
	case use == locked && kind != "fuseblk" && slices.Contains(slices.Concat(remoteKinds, networkKinds), kind):
		name, why = hazard.NFS, "a network or FUSE file system, on which two writers could own one log"
	case slices.Contains(networkKinds, m.FSType):
		name, why = hazard.NFS, "a network file system, so the copies on its server fail together"
	default:
		return nil
	}
	return []hazard.Found{{Name: name, Why: fmt.Sprintf("on %s, %s", m.FSType, why)}}
}
