package doctor

import (
	"slices"
	"testing"
)

func TestCPUThrottling(t *testing.T) {
	const groups, mounts = "/proc/self/cgroup", "/proc/self/mountinfo"
	const v2 = "46 36 0:42 / /cg rw - cgroup2 cgroup2 rw\n"
	const often, rarely = "nr_periods 1000\nnr_throttled 250\n", "nr_periods 1000\nnr_throttled 2\n"
	for name, c := range map[string]struct {
		files    map[string]string
		severity Severity
		text     string
	}{
		"version 2 in a container": {map[string]string{
			groups: "0::/", mounts: v2, "/cg/cpu.stat": often + "throttled_usec 3000000",
		}, Warning, "25.0% of 1000 periods, for 3s"},
		"a limit on the parent": {map[string]string{
			groups: "0::/a/b", mounts: v2, "/cg/a/b/cpu.stat": rarely, "/cg/a/cpu.stat": often,
		}, Warning, "of /cg/a has"},
		"version 1 beside version 2, mounted in part": {map[string]string{
			groups: "3:cpuset:/x\n2:cpu,cpuacct:/docker/c\n0::/y",
			mounts: v2 + "1 36 0:1 / /set rw - cgroup cgroup rw,cpuset\n" +
				"2 36 0:2 /docker/c /cpu rw - cgroup cgroup rw,cpu,cpuacct",
			"/cpu/cpu.stat": often + "throttled_time 3000000000",
		}, Warning, "for 3s"},
		"a short burst": {map[string]string{groups: "0::/", mounts: v2, "/cg/cpu.stat": rarely}, OK, "0.2%"},
		"a lifted limit": {map[string]string{
			groups: "0::/", mounts: v2, "/cg/cpu.stat": often, "/cg/cpu.max": "max 100000",
		}, OK, "no visible CPU limit"},
		"no groups": {nil, Note, "no control group"},
	} {
		t.Run(name, func(t *testing.T) {
			f := cpuThrottling(func(path string) string { return c.files[path] })
			expect(t, []Finding{f}, c.severity, "cpu_throttling", c.text)
		})
	}
	if !slices.ContainsFunc(Host{}.Examine(t.Context()), func(f Finding) bool { return f.Check == "cpu_throttling" }) {
		t.Error("an examination does not look for throttling")
	}
}
