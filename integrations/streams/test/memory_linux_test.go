package test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/realdata"
)

// The peak comes from /proc, because the one that wait reports includes the parent's memory.
func TestManyLogsTakeLittleMoreMemoryThanTwo(t *testing.T) {
	n := startNodes(t)
	client := n.client(t)
	record := make([]byte, 500<<10)
	for i := range len(record) / 1024 {
		realdata.Fill(record[i<<10:][:1024], realdata.Kind(i%int(realdata.Kinds)), uint64(i))
	}
	var logs []string
	for i := range 40 {
		logs = append(logs, fmt.Sprint("log", i))
		add(t, client, logs[i], slices.Repeat([]string{string(record)}, 5)...)
	}
	peakMiB := func(format files.Format, logs []string) int {
		lake := fmt.Sprint(format, len(logs))
		p := process.MustStart(t, n.command(fmt.Sprintf("export --follow --batch 2MiB --batch-age 100ms "+
			"--format %s --to %s %s", format, lake, strings.Join(logs, " "))))
		defer p.Kill()
		lastFiles := fmt.Sprintf("%s/%s/*/%020d.%s", n.Dir, lake, 5, format)
		cluster.Must(t, p.Await(cluster.Patient(t), "the last file of each log", func() bool {
			return len(must(filepath.Glob(lastFiles))(t)) == len(logs)
		}))
		status := must(os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid)))(t)
		return must(strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1])))(t) >> 10
	}
	for _, format := range []files.Format{files.Parquet, files.JSONLines} {
		few := peakMiB(format, logs[:2])
		many := peakMiB(format, logs)
		t.Logf("%s: %d MiB for 2 logs, %d MiB for %d", format, few, many, len(logs))
		if many > 5*few {
			t.Errorf("%s: twenty times the logs take more than five times the memory", format)
		}
	}
}
