package doctor

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// mount is one line of /proc/self/mountinfo.
type mount mountinfo.Info

// mountOf finds the mount that holds dir, which must be absolute and free of symbolic links.
func mountOf(table, dir string) (found mount, ok bool) {
	above, _ := mountinfo.GetMountsFromReader(strings.NewReader(table), mountinfo.ParentsFilter(dir)) // or none
	// The longest mount point may be hidden by a later mount above it. So descend as the kernel
	// does: from the root, always into the child that comes first on the path.
	type entry = *mountinfo.Info
	slices.SortStableFunc(above, func(a, b entry) int { return len(a.Mountpoint) - len(b.Mountpoint) })
	listed := func(id int) bool { return slices.ContainsFunc(above, func(m entry) bool { return m.ID == id }) }
	next := slices.IndexFunc(above, func(m entry) bool { return m.Parent == m.ID || !listed(m.Parent) })
	for next >= 0 {
		found, ok = mount(*above[next]), true
		above = slices.Delete(above, next, next+1)
		next = slices.IndexFunc(above, func(m entry) bool { return m.Parent == found.ID })
	}
	return found, ok
}

// options returns those of the mount and of its file system.
func (m mount) options() []string { return strings.Split(m.Options+","+m.VFSOptions, ",") }

func (m mount) has(options ...string) bool {
	return slices.ContainsFunc(options, func(o string) bool { return slices.Contains(m.options(), o) })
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
	device, err := filepath.EvalSymlinks(fmt.Sprintf("/sys/dev/block/%d:%d", m.Major, m.Minor))
	if err != nil && strings.HasPrefix(m.Source, "/dev/") { // Btrfs reports a device number of its own
		source, _ := filepath.EvalSymlinks(m.Source)
		device, err = filepath.EvalSymlinks("/sys/class/block/" + filepath.Base(source))
	}
	return device, err
}

func (m mount) inMemory() bool {
	return slices.Contains([]string{"tmpfs", "ramfs", "devtmpfs", "rootfs", "hugetlbfs"}, m.FSType)
}

func isRAMDisk(disk string) bool {
	return strings.HasPrefix(filepath.Base(disk), "ram") || strings.HasPrefix(filepath.Base(disk), "zram")
}

var remoteKinds = []string{"nfs", "nfs4", "cifs", "smb3", "9p", "ceph", "virtiofs", "lustre", "fuse", "fuseblk"}

func (m mount) judge(dir string) []Finding {
	f := Found(OK, "file_system", "%s is on %s, mounted at %s", dir, m.FSType, m.Mountpoint)
	kind, _, _ := strings.Cut(m.FSType, ".") // as in fuse.sshfs
	switch {
	case m.inMemory():
		f = f.raised(Problem, "it is in memory, so a reboot loses every record").WithFix(otherDisk)
	case m.has("volatile", "fsync=volatile"):
		f = f.raised(Problem, "the option volatile ignores every flush").WithFix(otherDisk)
	case m.has("nobarrier", "barrier=0"):
		f = f.raised(Problem, "the option nobarrier keeps flushes from the disk, so a power cut can lose records").
			WithFix("mount -o remount,barrier %s, and remove the option from /etc/fstab", m.Mountpoint)
	case kind == "overlay":
		f = f.raised(Warning, "the records vanish with the container").
			WithFix("mount a volume at the directory, for example: docker run -v /var/lib/btrlog:%s", dir)
	case slices.Contains(remoteKinds, kind):
		f = f.raised(Warning, "a server decides what a flush means, and nodes that share it fail together").
			WithFix(otherDisk)
	case kind == "btrfs" && m.has("nodatasum"): // the kernel also shows it for nodatacow
		f = f.raised(Warning, "without checksums, a mirror whose disk was away returns stale records").
			WithFix("mount -o remount,datasum %s, and remove nodatacow and nodatasum from /etc/fstab", m.Mountpoint)
	case kind == "zfs":
		f = f.raised(Unchecked, "a dataset with sync=disabled ignores every flush").
			WithFix("zfs set sync=standard %s", m.Source)
	}
	discard := Found(OK, "discard", "%s is mounted without synchronous discard", m.Mountpoint)
	if m.has("discard", "discard=sync") {
		discard = Found(Warning, "discard", "%s is mounted with discard; each deleted file can stall all appends",
			m.Mountpoint).WithFix("mount -o remount,nodiscard %s && systemctl enable --now fstrim.timer, "+
			"and remove the option from /etc/fstab", m.Mountpoint)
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
