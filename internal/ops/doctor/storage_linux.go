package doctor

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// mount is one line of /proc/self/mountinfo.
type mount struct {
	id, parent          string
	point, kind, source string
	device              string   // major:minor
	options             []string // of the mount and of its file system
}

// mountOf finds the mount that holds dir, which must be absolute and free of symbolic links.
func mountOf(mountinfo, dir string) (found mount, ok bool) {
	var above []mount // the mounts at dir and at its ancestors
	for line := range strings.Lines(mountinfo) {
		before, after, _ := strings.Cut(line, " - ")
		a, b := strings.Fields(before), strings.Fields(after)
		if len(a) < 6 || len(b) < 2 {
			continue
		}
		point := a[4]
		if plain, err := strconv.Unquote(`"` + strings.ReplaceAll(point, `"`, `\"`) + `"`); err == nil {
			point = plain // the kernel writes a space as \040
		}
		if strings.HasPrefix(dir+"/", strings.TrimSuffix(point, "/")+"/") {
			above = append(above, mount{a[0], a[1], point, b[0], b[1], a[2], strings.Split(a[5]+","+b[len(b)-1], ",")})
		}
	}
	// The longest mount point may be hidden by a later mount above it. So descend as the kernel
	// does: from the root, always into the child that comes first on the path.
	slices.SortStableFunc(above, func(a, b mount) int { return len(a.point) - len(b.point) })
	listed := func(id string) bool { return slices.ContainsFunc(above, func(m mount) bool { return m.id == id }) }
	next := slices.IndexFunc(above, func(m mount) bool { return m.parent == m.id || !listed(m.parent) })
	for next >= 0 {
		found, ok = above[next], true
		above = slices.Delete(above, next, next+1)
		next = slices.IndexFunc(above, func(m mount) bool { return m.parent == found.id })
	}
	return found, ok
}

func (m mount) has(options ...string) bool {
	return slices.ContainsFunc(options, func(o string) bool { return slices.Contains(m.options, o) })
}

// storage judges whether the file system and the devices below dir pass flushes on. It also reports
// whether a device claims to be a rotating disk.
func storage(dir string) (findings []Finding, platter bool) {
	m, ok := mountOf(readText("/proc/self/mountinfo"), dir)
	if !ok {
		return []Finding{Found(Unchecked, "file_system", "/proc/self/mountinfo lists no mount for %s", dir)}, false
	}
	findings = m.judge(dir)
	device, err := m.blockDevice()
	if err != nil {
		return append(findings, Found(Unchecked, "write_cache", "no block device is visible below %s", dir)), false
	}
	for _, d := range disksOf(device) {
		findings = append(findings, writeCache(d))
		// Virtual disks claim to rotate, whatever is behind them.
		platter = platter || strings.HasPrefix(filepath.Base(d), "sd") && readText(d+"/queue/rotational") == "1"
	}
	return findings, platter
}

// blockDevice returns the sysfs directory of the mount's device.
func (m mount) blockDevice() (string, error) {
	device, err := filepath.EvalSymlinks("/sys/dev/block/" + m.device)
	if err != nil && strings.HasPrefix(m.source, "/dev/") { // Btrfs reports a device number of its own
		source, _ := filepath.EvalSymlinks(m.source)
		device, err = filepath.EvalSymlinks("/sys/class/block/" + filepath.Base(source))
	}
	return device, err
}

func (m mount) inMemory() bool {
	return slices.Contains([]string{"tmpfs", "ramfs", "devtmpfs", "rootfs", "hugetlbfs"}, m.kind)
}

func isRAMDisk(disk string) bool {
	return strings.HasPrefix(filepath.Base(disk), "ram") || strings.HasPrefix(filepath.Base(disk), "zram")
}

var remoteKinds = []string{"nfs", "nfs4", "cifs", "smb3", "9p", "ceph", "virtiofs", "lustre", "fuse", "fuseblk"}

func (m mount) judge(dir string) []Finding {
	f := Found(OK, "file_system", "%s is on %s, mounted at %s", dir, m.kind, m.point)
	kind, _, _ := strings.Cut(m.kind, ".") // as in fuse.sshfs
	switch {
	case m.inMemory():
		f = f.raised(Problem, "it is in memory, so a reboot loses every record").WithFix(otherDisk)
	case m.has("volatile", "fsync=volatile"):
		f = f.raised(Problem, "the option volatile ignores every flush").WithFix(otherDisk)
	case m.has("nobarrier", "barrier=0"):
		f = f.raised(Problem, "the option nobarrier keeps flushes from the disk, so a power cut can lose records").
			WithFix("mount -o remount,barrier %s, and remove the option from /etc/fstab", m.point)
	case kind == "overlay":
		f = f.raised(Warning, "the records vanish with the container").
			WithFix("mount a volume at the directory, for example: docker run -v /var/lib/btrlog:%s", dir)
	case slices.Contains(remoteKinds, kind):
		f = f.raised(Warning, "a server decides what a flush means, and nodes that share it fail together").
			WithFix(otherDisk)
	case kind == "zfs":
		f = f.raised(Unchecked, "a dataset with sync=disabled ignores every flush").
			WithFix("zfs set sync=standard %s", m.source)
	}
	discard := Found(OK, "discard", "%s is mounted without synchronous discard", m.point)
	if m.has("discard", "discard=sync") {
		discard = Found(Warning, "discard", "%s is mounted with discard; each deleted file can stall all appends",
			m.point).WithFix("mount -o remount,nodiscard %s && systemctl enable --now fstrim.timer, "+
			"and remove the option from /etc/fstab", m.point)
	}
	return []Finding{f, discard}
}

// disksOf returns the sysfs directories of the disks below a partition, a RAID or a mapped device.
func disksOf(device string) (disks []string) {
	if readText(device+"/partition") != "" {
		device = filepath.Dir(device)
	}
	lower, _ := filepath.Glob(device + "/slaves/*") // fails only for a malformed pattern
	for _, link := range lower {
		if d, err := filepath.EvalSymlinks(link); err == nil {
			disks = append(disks, disksOf(d)...)
		}
	}
	if len(disks) == 0 {
		return []string{device}
	}
	slices.Sort(disks)
	return slices.Compact(disks)
}

// writeCache compares the kernel's belief about a disk's cache with what the disk says. The kernel
// sends no flushes to a disk that it believes to write through.
func writeCache(disk string) Finding {
	name, mode, own := filepath.Base(disk), readText(disk+"/queue/write_cache"), readText(disk+"/cache_type")
	if scsi, _ := filepath.Glob(disk + "/device/scsi_disk/*/cache_type"); len(scsi) > 0 {
		own = readText(scsi[0])
	}
	backing := readText(disk + "/loop/backing_file")
	f := Found(OK, "write_cache", "the cache mode of %s is %q", name, mode)
	switch {
	case isRAMDisk(disk):
		return Found(Problem, "write_cache", "%s is in memory, so a reboot loses every record", name).WithFix(otherDisk)
	case mode == "":
		return Found(Unchecked, "write_cache", "the kernel does not show the cache mode of %s", name)
	case mode == "write through" && (backing != "" || strings.HasPrefix(own, "write back")):
		return f.raised(Problem, "the kernel sends no flushes, although the device has a volatile cache").
			WithFix("echo 'write back' > /sys/block/%s/queue/write_cache", name)
	case backing != "":
		return f.raised(Unchecked, fmt.Sprintf("it is only as durable as the file %s", backing)).
			WithFix("btrlog doctor --dir %s", filepath.Dir(backing))
	case mode == "write through":
		return f.raised(Note, "the kernel sends no flushes, which is safe only if the device has no volatile cache")
	}
	return f.raised(OK, "the kernel flushes the cache for each synced write")
}
