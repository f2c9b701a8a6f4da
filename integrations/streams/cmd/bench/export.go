package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const recordBytes = 1000

func (b *bench) fill(log string, records int) {
	w := b.newLog(log)
	data := make([]byte, recordBytes)
	for i := range records {
		realdata.Fill(data, realdata.Kind(i%int(realdata.Kinds)), uint64(i))
		must(w.Append(b.ctx, data))
	}
	check(w.Close(b.ctx))
	cold := must(b.client.OpenArchiveReader(b.ctx, log))
	check(wait.Poll(b.ctx, "the archive", func() (bool, error) {
		tail, err := cold.Tail(b.ctx)
		return int(tail) == records, err
	}))
}

var peakLine = regexp.MustCompile(`VmHWM:\s*(\d+)`)

// measure returns a command's seconds and peak MiB. The kernel's own count would include this
// process.
func (b *bench) measure(cmd *exec.Cmd) (seconds, peak float64) {
	check(os.RemoveAll(b.Dir + "/lake"))
	cmd.Stdout = must(os.OpenFile(os.DevNull, os.O_WRONLY, 0))
	began := time.Now()
	p := must(process.Start(cmd))
	for tick := time.Tick(5 * time.Millisecond); !p.Exited(); <-tick {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid)) // it may just have ended
		if m := peakLine.FindSubmatch(status); m != nil {
			peak = must(strconv.ParseFloat(string(m[1]), 64)) / 1024
		}
	}
	check(p.Wait())
	check(cmd.Stdout.(io.Closer).Close())
	return time.Since(began).Seconds(), peak
}

// export compares with 'log cat' of an archived log, whose output is discarded.
func (b *bench) export() {
	shortRecords := *shortMB * 1e6 / recordBytes
	megabytes := float64(*shortMB * 10)
	fmt.Printf("filling %d MB of logs\n", *shortMB*11)
	b.fill("short", shortRecords)
	b.fill("long", 10*shortRecords)
	for _, format := range []string{"parquet", "jsonl"} {
		fmt.Println("measuring", format)
		var exports, scans, long, short []float64
		for range *rounds {
			scan, _ := b.measure(b.command("log cat long"))
			took, peak := b.measure(b.command("export long --to lake --format " + format))
			_, small := b.measure(b.command("export short --to lake --format " + format))
			exports = append(exports, megabytes/took)
			scans = append(scans, megabytes/scan)
			long = append(long, peak)
			short = append(short, small)
		}
		r := stats.Compare(exports, scans)
		b.rows.AtLeast(fmt.Sprintf("%s over a cold scan: %.0f and %.0f MB/s", format, r.A, r.B), r, 0.5, 0)
		r = stats.Compare(long, short)
		b.rows.AtMost(fmt.Sprintf("%s, memory for ten times the log: %.0f and %.0f MiB", format, r.A, r.B), r, 1.2, 0)
	}
}
