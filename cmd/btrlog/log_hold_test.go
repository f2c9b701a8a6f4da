package main_test

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestRenewingAHoldKeepsItsTimes(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	good(t, "1\n2\n3\n", onShared(t, "append", log)...)
	type hold struct {
		From       int
		Expiry     int `json:"expiry_ms"`
		StuckAfter int `json:"stuck_after_ms"`
	}
	const hour, day = 3_600_000, 86_400_000
	for _, step := range []struct {
		flags string
		want  hold
	}{
		{"--expiry 7d --stuck-after 1h", hold{1, 7 * day, hour}},
		{"--from 2", hold{2, 7 * day, hour}},
		{"", hold{2, 7 * day, hour}},
		{"--expiry never", hold{2, 0, hour}},
		{"--expiry 1d --stuck-after 0", hold{2, day, 0}},
	} {
		good(t, "", append(onShared(t, "hold", log, "audit"), strings.Fields(step.flags)...)...)
		var info struct{ Holds []hold }
		noError(t, json.Unmarshal([]byte(good(t, "", onShared(t, "info", "--json", log)...)), &info))
		if len(info.Holds) != 1 || info.Holds[0] != step.want {
			t.Errorf("after 'log hold %s', the holds are %+v; want %+v", step.flags, info.Holds, step.want)
		}
	}
	renewal := good(t, "", onShared(t, "hold", log, "audit", "--stuck-after", "1h")...)
	if !strings.Contains(renewal, "from LSN 2 on") || !strings.Contains(renewal, "stuck after 1h") {
		t.Errorf("a renewal must show the hold's LSN and times, so that a typo is seen: %q", renewal)
	}
	res := run(t, "", "export", "--nodes", sharedNodes(t), "--to", t.TempDir(), "--hold", "audit", log)
	if res.code != 0 || !strings.Contains(res.err, "will no longer expire") {
		t.Errorf("an export that drops its hold's expiry must say so: %+v", res)
	}
	good(t, "", onShared(t, "release", log, "audit")...)
}
