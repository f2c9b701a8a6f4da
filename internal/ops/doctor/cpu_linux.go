package doctor

import (
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
)

// throttledPercent is the share of throttled periods from which a limit is worth a warning. The
// counters never reset, so a short burst, as in a recovery, must not warn for good.
const throttledPercent = 1

// cpuThrottling reports how often a CPU limit has paused the process. The limit may be on the
// process's own control group or on any above it. The function read returns a file's text.
func cpuThrottling(read func(path string) string) Finding {
	const check = "cpu_throttling"
	top, group, ok := cpuGroup(read("/proc/self/cgroup"), read("/proc/self/mountinfo"))
	if !ok {
		return Found(Note, check, "the process sees no control group, so a CPU limit would not show")
	}
	var worst throttling
	for ; ; group = path.Dir(group) {
		t := readThrottling(read, path.Join(top, group))
		if t.periods > 0 && (worst.periods == 0 || t.percent() > worst.percent()) {
			worst = t
		}
		if group == "/" {
			break
		}
	}
	if worst.periods == 0 {
		return Found(OK, check, "no visible CPU limit has applied to the process")
	}
	f := Found(OK, check, "the CPU limit of %s has paused its processes in %.1f%% of %d periods, for %v in all",
		worst.dir, worst.percent(), worst.periods, brief(worst.paused))
	f.Measured = map[string]int64{
		"periods": worst.periods, "throttled_periods": worst.throttled, "throttled_us": worst.paused.Microseconds(),
	}
	if worst.percent() >= throttledPercent {
		f = f.raised(Warning, "appends wait during each pause").
			WithFix("raise or remove the limit: resources.cpu in the Helm chart, CPUQuota in systemd, --cpus in Docker")
	}
	return f
}

// throttling holds the counters of one control group with a CPU limit.
type throttling struct {
	dir                string
	periods, throttled int64
	paused             time.Duration
}

func (t throttling) percent() float64 { return 100 * float64(t.throttled) / float64(t.periods) }

// readThrottling returns no periods for a group without a limit, even if it once had one.
func readThrottling(read func(string) string, dir string) throttling {
	t := throttling{dir: dir}
	if strings.HasPrefix(read(dir+"/cpu.max"), "max") || read(dir+"/cpu.cfs_quota_us") == "-1" {
		return t
	}
	for line := range strings.Lines(read(dir + "/cpu.stat")) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		n, _ := strconv.ParseInt(value, 10, 64) // the kernel writes only numbers
		switch key {
		case "nr_periods":
			t.periods = n
		case "nr_throttled":
			t.throttled = n
		case "throttled_usec": // version 2
			t.paused = time.Duration(n) * time.Microsecond
		case "throttled_time": // version 1
			t.paused = time.Duration(n)
		}
	}
	return t
}

// cpuGroup returns the mount point of the hierarchy with the CPU controller, and the absolute path
// of the process's group within that mount. On a host with both versions, the controller belongs to
// version 1 if that lists it.
func cpuGroup(groups, table string) (top, group string, ok bool) {
	hasCPU := func(list string) bool { return slices.Contains(strings.Split(list, ","), "cpu") }
	kind := "cgroup2"
	for line := range strings.Lines(groups) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(f) < 3:
		case hasCPU(f[1]):
			kind = "cgroup"
			group = f[2]
		case f[1] == "" && kind == "cgroup2":
			group = f[2]
		}
	}
	mounts, _ := mountinfo.GetMountsFromReader(strings.NewReader(table), mountinfo.FSTypeFilter(kind)) // or none
	for _, m := range mounts {
		if group == "" || kind == "cgroup" && !hasCPU(m.VFSOptions) {
			continue
		}
		// A container may have only its own part of the hierarchy mounted.
		if rest, below := strings.CutPrefix(group+"/", strings.TrimSuffix(m.Root, "/")+"/"); below {
			return m.Mountpoint, path.Clean("/" + rest), true
		}
	}
	return "", "", false
}
